"""What a log at debug level says of a frame: which requests came from where, and which way they go."""

from typing import Any

from raftlock.replica.admission.connection import Origin
from raftlock.replica.effects import Notice

TRACED_MAX = 16
"""A frame's line names so many of its requests."""


def way_of(origin: Origin, requests: tuple[Any, ...], *, goes: str) -> Notice:
    """Return the line: a connection has the same id on the follower and on the leader."""
    ids = ",".join(str(request[1]) for request in requests[:TRACED_MAX])
    came = "client" if origin.local else f"node-{origin.node}"
    return Notice("request", {"conn": origin.conn_id, "ids": ids, "came": came, "goes": goes})
