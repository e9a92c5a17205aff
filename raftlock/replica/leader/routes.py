"""Where a leader sends each session's events: to the connection that last used it (R6).

Routes are hints, and are kept in memory only.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from raftlock.replica.admission.connection import ClientConnection


class Routes:
    """A two-way map between sessions and connections."""

    def __init__(self) -> None:
        self.clear()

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
                self._remove(session, before)
            self._origins[session] = origin
            self._sessions[origin].add(session)

    def end(self, session: int) -> None:
        """Forget a session that is over."""
        origin = self._origins.pop(session, None)
        if origin is not None:
            self._remove(session, origin)

    def _remove(self, session: int, origin: ClientConnection) -> None:
        self._sessions[origin].remove(session)
        if not self._sessions[origin]:
            del self._sessions[origin]

    def forget(self, origin: ClientConnection) -> int:
        """Forget the routes to a connection that is gone, and return how many they were."""
        sessions = self._sessions.pop(origin, ())
        for session in sessions:
            del self._origins[session]
        return len(sessions)

    def parts(self) -> list[Any]:
        """Return the contents for DeferredFree. Call `clear` before they are freed."""
        return [self._origins, self._sessions]

    def clear(self) -> None:
        """Forget all routes, without touching what `parts` returned."""
        self._origins: dict[int, ClientConnection] = {}
        self._sessions: defaultdict[ClientConnection, set[int]] = defaultdict(set)
