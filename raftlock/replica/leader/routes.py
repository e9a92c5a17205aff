"""Where a leader sends each session's events: to the connection that last used it (R6).

Routes are hints, and are kept in memory only.
"""

from collections.abc import Iterator

from raftlock.replica.admission.connection import ClientConnection


class Routes:
    """A two-way map between sessions and connections."""

    def __init__(self) -> None:
        self._origins: dict[int, ClientConnection] = {}

    def __iter__(self) -> Iterator[int]:
        """Yield the sessions that have a route."""
        return iter(self._origins)

    def of(self, session: int) -> ClientConnection | None:
        """Return the connection for a session's events, or None if none is known."""
        return self._origins.get(session)

    def lead(self, session: int, origin: ClientConnection) -> None:
        """Send the events of a live session to this connection from now on."""
        before = self._origins.get(session)
        if before is not origin:
            if before is not None:
                before.routed.discard(session)
            self._origins[session] = origin
            origin.routed.add(session)

    def end(self, session: int) -> None:
        """Forget a session that is over."""
        origin = self._origins.pop(session, None)
        if origin is not None:
            origin.routed.discard(session)

    def forget(self, origin: ClientConnection) -> None:
        """Forget the routes to a connection that is gone."""
        for session in origin.routed:
            del self._origins[session]
        origin.routed.clear()

    def clear(self) -> None:
        """Forget all routes, after a loss of leadership."""
        for origin in self._origins.values():
            origin.routed.clear()
        self._origins.clear()
