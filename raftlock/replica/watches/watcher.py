"""The state of one open watch."""

from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.watches.changes import Place
from raftlock_wire.requests import Watch

UNSYNCED: Place = (0, 0)
"""The cursor of a watcher that does not have the holders yet."""


class Watcher:
    """A watch gets the holders or replays the history, and then follows its feed."""

    __slots__ = (
        "cursor",
        "offset",
        "opened_us",
        "origin",
        "request",
        "reset",
        "scanned",
        "sender",
        "unacknowledged",
    )

    def __init__(self, origin: ClientConnection, request: Watch, opened_us: int) -> None:
        self.origin = origin
        self.sender = origin.sender_of(request.id)
        self.request = request
        self.opened_us = opened_us
        self.cursor = UNSYNCED
        """It has been sent every change before this place."""
        self.reset = ""
        """Why its next changes are the holders, or "" if it continues."""
        self.offset: int | None = None
        """The number of its next change in its feed. None while it follows none."""
        self.scanned: tuple[str, int] | None = None
        """While it gets the holders: the resource and the token of the last one."""
        self.unacknowledged = False

    def matches(self, resource: str) -> bool:
        """Return whether it watches a resource."""
        name = self.request.name
        return resource.startswith(name) if self.request.prefix else resource == name
