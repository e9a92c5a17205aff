"""A worker's sessions. They hold no lock: they only lend their slots, and carry the events of waiters."""

from collections.abc import Callable
from functools import partial

from raftlock.client.core.retry import Calls
from raftlock.client.core.session import Sessions, SessionView
from raftlock.client.errors import RaftlockError
from raftlock_wire.answers import Pushed

SESSION_TTL_MS = 10_000
"""How long the waiters of a worker that has died stay in their queues."""


class _Kept(Sessions):
    """A session without a local deadline, since no lock depends on it. Its waiters outlast an outage."""

    def tick(self, now_us: int) -> None:
        if (session := self.open) and not session.keeping and now_us >= session.next_keep_alive_us:
            self._keep_alive(session, now_us)

    def due_us(self) -> list[int]:
        session = self.open
        return [session.next_keep_alive_us] if session and not session.keeping else []

    def _resync(self, session: SessionView, count: int, _alive_us: int) -> None:
        session.seen = max(session.seen, count)
        for acquire in session.slots.acquires:
            acquire.resend(self._calls.now_us)


class SessionPool:
    """As many sessions as the concurrent acquires need. It stands in for a client's `Sessions`."""

    def __init__(
        self,
        calls: Calls,
        *,
        nonces: Callable[[], bytes],
        opened: Callable[[SessionView], None],
        refused: Callable[[RaftlockError], None],
    ) -> None:
        self._new = partial(
            _Kept, calls, nonces=nonces, ttl_ms=SESSION_TTL_MS, opened=opened, refused=refused
        )
        self._all: list[_Kept] = []

    def with_room(self, slots_max: int, now_us: int) -> SessionView | None:
        """Return a session that has a free slot, or None while one is being opened."""
        for kept in self._all:
            if (session := kept.open) is None:
                break
            if len(session.slots) < slots_max:
                return session
        else:
            self._all.append(kept := self._new())
        if kept.current is None:
            kept.start(now_us)
        return None

    @property
    def open_error(self) -> str:
        """Why the last attempt to open or attach a session was refused, or an empty string."""
        return next((kept.open_error for kept in self._all if kept.open_error), "")

    def connected(self, now_us: int) -> None:
        """Attach the sessions to a new connection."""
        for kept in self._all:
            kept.connected(now_us)

    def attach_again(self, session: SessionView) -> None:
        """Attach a session that a node does not know on this connection."""
        for kept in self._all:
            if kept.current is session:
                kept.attach_again(session)

    def cluster_gone(self) -> None:
        """End every session."""
        for kept in self._all:
            kept.cluster_gone()

    def event(self, event: Pushed, now_us: int) -> None:
        """Pass an event to the session that it concerns."""
        for kept in self._all:
            kept.event(event, now_us)

    def close(self) -> None:
        """Close the sessions, which withdraws their waiters."""
        for kept in self._all:
            kept.close()

    def tick(self, now_us: int) -> None:
        """Send the keep-alives that are due. A further session that is idle by then is closed instead."""
        for kept in self._all[1:]:
            session = kept.open
            if session and not session.slots and now_us >= session.next_keep_alive_us:
                kept.close()
        for kept in self._all:
            kept.tick(now_us)

    def due_us(self) -> list[int]:
        """Return the times at which `tick` has work."""
        return [due_us for kept in self._all for due_us in kept.due_us()]
