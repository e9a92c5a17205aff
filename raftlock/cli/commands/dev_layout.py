"""Reserves the data directory and checks the ports for `raftlock dev`."""

import contextlib
import errno
import json
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path

from raftlock.cli.common import fail

HOST = "127.0.0.1"
NOTE = "dev.json"
"""Records the node count and base port. Addresses are stored in the Raft log, so they cannot
change.
"""
LINE_SIZE_MAX = 4_096


@contextlib.contextmanager
def claim(data: Path, nodes: int, base_port: int, ports: Sequence[int]) -> Iterator[None]:
    """Lock the data directory. Exit if it is in use, has another layout, or a port is taken."""
    # Imported here because Windows, where the client commands work, has no fcntl.
    import fcntl

    with (data / NOTE).open("a+") as note:
        try:
            fcntl.flock(note, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            fail(
                f"{data} is in use by another `raftlock dev`; choose another directory with --data"
            )
        note.seek(0)
        wanted = {"nodes": nodes, "base_port": base_port}
        try:
            made_for = json.loads(note.read() or "null")
        except ValueError:
            # A power failure may have left the file incomplete.
            fail(f"{data / NOTE} is damaged; delete it if the data was created with the same --nodes and --base-port")  # fmt: skip
        if made_for not in (None, wanted):
            flags = f"--nodes {made_for['nodes']} --base-port {made_for['base_port']}"
            fail(f"{data} was created by `raftlock dev {flags}`; use the same options, or choose another directory with --data")  # fmt: skip
        check_ports(ports)
        if made_for is None:
            json.dump(wanted, note)
            note.flush()
        yield


def check_ports(ports: Sequence[int]) -> None:
    """Exit unless every port is free."""
    for port in ports:
        try:
            socket.create_server((HOST, port)).close()
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                fail(f"{HOST}:{port}: {error.strerror}")
            fail(
                f"{HOST}:{port} is in use (by another cluster?); choose other ports and a separate data directory: "
                "raftlock dev --base-port 17401 --data .raftlock-17401"
            )


def last_line(log: Path) -> str:
    """Return the last message in a node's log, which says why it exited."""
    with log.open("rb") as file:
        file.seek(0, 2)
        file.seek(max(0, file.tell() - LINE_SIZE_MAX))
        lines = file.read().decode(errors="replace").strip().splitlines()
    if not lines:
        return f"{log} is empty"
    try:
        return str(json.loads(lines[-1])["why"])
    except ValueError, KeyError, TypeError:
        return lines[-1]
