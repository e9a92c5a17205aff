"""Where a leader sends each session's events: to the connection that last used it (R6).

Routes are hints, and are kept in memory only.
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import chain
from typing import Any

from raftlock.replica.clients.connection import ClientConnection

BUCKETS, RUN_BITS = 64, 12
"""Runs of consecutive sessions take turns among the dicts, so that no two dicts grow at once."""


class Routes:
    """A two-way map between sessions and connections."""

    def __init__(self) -> None:
        self.clear()

    def __iter__(self) -> Iterator[int]:
        """Yield the sessions that have a route."""
        return chain.from_iterable(self._origins)

    def of(self, session: int) -> ClientConnection | None:
        """Return the connection for a session's events, or None if none is known."""
        return self._bucket(session).get(session)

    def lead(self, session: int, origin: ClientConnection) -> None:
        """Send the events of a live session to this connection from now on."""
        bucket = self._bucket(session)
        before = bucket.get(session)
        if before is not origin:
            if before is not None:
                self._remove(session, before)
            bucket[session] = origin
            self._sessions[origin].add(session)

    def end(self, session: int) -> None:
        """Forget a session that is over."""
        origin = self._bucket(session).pop(session, None)
        if origin is not None:
            self._remove(session, origin)

    def _bucket(self, session: int) -> dict[int, ClientConnection]:
        return self._origins[(session >> RUN_BITS) % BUCKETS]

    def _remove(self, session: int, origin: ClientConnection) -> None:
        self._sessions[origin].remove(session)
        if not self._sessions[origin]:
            del self._sessions[origin]

    def forget(self, origin: ClientConnection) -> int:
        """Forget the routes to a connection that is gone, and return how many they were."""
        sessions = self._sessions.pop(origin, ())
        for session in sessions:
            del self._bucket(session)[session]
        return len(sessions)

    def parts(self) -> list[Any]:
        """Return the contents for DeferredFree. Call `clear` before they are freed."""
        return [*self._origins, self._sessions]

    def clear(self) -> None:
        """Forget all routes, without touching what `parts` returned."""
        self._origins: list[dict[int, ClientConnection]] = [{} for _ in range(BUCKETS)]
        self._sessions: defaultdict[ClientConnection, set[int]] = defaultdict(set)
