"""A gateway's worker: `python -m raftlock.server.gateway ORDER`.

The supervisor writes a line to stdin whenever its state changes. If stdin closes, the supervisor is gone, and the worker
exits at once, so that its clients move elsewhere and a successor can open the ports.
"""

import os
import sys
import threading
from queue import SimpleQueue


def _follow(lines: SimpleQueue[bytes]) -> None:
    # Not sys.stdin: the interpreter aborts at exit if a thread is still reading that.
    for line in os.fdopen(0, "rb", closefd=False):
        lines.put(line)
    os._exit(0)


if __name__ == "__main__":
    states: SimpleQueue[bytes] = SimpleQueue()
    # A thread, so that even a hung event loop ends. It starts before the imports, which take a while.
    threading.Thread(target=_follow, args=(states,), daemon=True).start()

    from raftlock.server.gateway.worker import main

    sys.exit(main(sys.argv[1], states))
