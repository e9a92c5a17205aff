"""A process that has loaded `raftlock server` and done nothing else. For each request it forks a node.

A fork runs the same command as a program would, from its arguments on. Its parent is the process of the tests, which asks
over the socket that it passes on.
"""

import gc
import json
import os
import socket
import sys

import raftlock.cli.commands.nodes.server
import raftlock.server.main  # noqa: F401  # what `raftlock server` loads when it is called
from raftlock.cli.main import main

REQUEST_SIZE_MAX = 1 << 16


def next_node(tests: socket.socket) -> list[str] | None:
    """Fork a node for each request. Return its arguments in the node; None here, when the tests have ended."""
    while True:
        request, fds, _, _ = socket.recv_fds(tests, REQUEST_SIZE_MAX, 1)
        if not request:
            return None
        told, tell = os.pipe()
        between = os.fork()
        if between == 0:
            node = os.fork()
            if node == 0:
                for number in (sys.stdout.fileno(), sys.stderr.fileno()):
                    os.dup2(fds[0], number)
                for number in (tests.detach(), told, tell, *fds):
                    os.close(number)
                arguments, environment = json.loads(request)
                os.environ.clear()
                os.environ.update(environment)
                return list(arguments)
            os.write(tell, b"%d" % node)
            os._exit(0)
        # From here on the node is a child of the tests.
        os.waitpid(between, 0)
        tests.send(os.read(told, 100))
        for number in (told, tell, *fds):
            os.close(number)


if __name__ == "__main__":
    # Nodes share this memory for as long as nothing is written to it.
    gc.freeze()
    of_node = next_node(socket.socket(fileno=int(sys.argv[1])))
    if of_node is not None:
        main(of_node, prog_name="raftlock")
