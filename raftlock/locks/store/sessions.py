"""All sessions, by id and by nonce."""

from collections.abc import Iterator
from typing import Any

from raftlock.locks.model import (
    ClaimContent,
    ClaimGrant,
    ClaimWaiter,
    Content,
    Grant,
    Outcome,
    Waiter,
)
from raftlock.locks.store.ledger import Ledger
from raftlock.locks.store.nonces import Nonces
from raftlock.locks.store.session import Session
from raftlock.locks.store.size import (
    REMEMBERED_SIZE,
    SLOT_SIZE,
    claims_size,
    extra_size,
    remembered_size,
    text_size,
)
from raftlock_wire.status import Status

SESSION_BUCKETS = 256
_HELD, _DEADLOCK = Status.HELD, Status.DEADLOCK
_WITH_CLAIMS = (ClaimGrant, ClaimWaiter, ClaimContent)


def outcome(
    n: int, status: Status, of: Grant | Waiter | Content | None, detail: tuple[Any, ...] = ()
) -> Outcome:
    """Return what a slot is to remember, with its size."""
    size = SLOT_SIZE if of is None else SLOT_SIZE + extra_size(of.resource, of.owner, of.metadata)
    if isinstance(of, _WITH_CLAIMS):
        size += claims_size(of.claims, REMEMBERED_SIZE)
    if status is _HELD:
        size += text_size(detail[0])
    elif status is _DEADLOCK:
        size += remembered_size(resource + owner + other for resource, owner, other, _ in detail)
    return Outcome(n, status, of, detail, size)


class Sessions:
    """Commands get a session from `to_change` or `live`, which tell the observers first."""

    __slots__ = ("_ledger", "buckets", "by_nonce", "end_count", "ending")

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.buckets: list[dict[int, Session]] = [{} for _ in range(SESSION_BUCKETS)]
        self.by_nonce: Nonces[int] = Nonces()
        """The ids of the sessions that have not ended."""
        self.ending: dict[int, None] = {}
        """Ended sessions that still have locks or waiters, oldest first."""
        self.end_count = 0
        """How many were added to `ending` by `end`. It is not part of the replicated state."""

    def __iter__(self) -> Iterator[Session]:
        """Iterate over the sessions, ended ones included. They may change in between."""
        for bucket in self.buckets:
            yield from list(bucket.values())

    def get(self, session_id: int) -> Session | None:
        """Return a session for reading. An ended one stays until it is swept."""
        return self.buckets[session_id % SESSION_BUCKETS].get(session_id)

    def to_change(self, session_id: int) -> Session | None:
        """Return a session for changing, ended or not."""
        session = self.buckets[session_id % SESSION_BUCKETS].get(session_id)
        if session is not None:
            for observer in self._ledger.observers:
                observer.before_session(session_id, session)
        return session

    def live(self, session_id: int) -> Session | None:
        """Return a session for changing, unless it has ended."""
        session = self.to_change(session_id)
        return None if session is None or session.ended else session

    def add(self, session: Session) -> None:
        """Add a new session."""
        for observer in self._ledger.observers:
            observer.before_session(session.session_id, None)
        self.buckets[session.session_id % SESSION_BUCKETS][session.session_id] = session
        self.by_nonce[session.nonce] = session.session_id
        self._ledger.size += session.size
        if self._ledger.meter is not None:
            self._ledger.meter.session(session, 1)

    def record(self, session: Session, slot: int, outcome: Outcome) -> None:
        """Set what a slot remembers."""
        before = session.slots.get(slot)
        session.slots[slot] = outcome
        if growth := outcome.size - (0 if before is None else before.size):
            session.size += growth
            self._ledger.size += growth

    def end(self, session: Session) -> None:
        """Mark a session as ended."""
        session.ended = True
        del self.by_nonce[session.nonce]
        self.ending[session.session_id] = None
        self.end_count += 1
        if self._ledger.meter is not None:
            self._ledger.meter.session(session, -1)

    def forget_if_swept(self, session: Session) -> None:
        """Remove an ended session if it has no locks or waiters left."""
        if not session.locks and not session.waiting:
            del self.ending[session.session_id]
            del self.buckets[session.session_id % SESSION_BUCKETS][session.session_id]
            self._ledger.size -= session.size
