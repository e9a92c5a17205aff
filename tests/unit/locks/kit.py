"""A table with a log of its own: each command is one entry, so that every index, token and time is known in a test.

Genesis is entry 1 and sets the token counter to 1,000; the next command is entry 2, and the first grant is token 1,001.
Commands may be given as wire tuples, and answers and events are returned as such.
"""

from collections.abc import Iterable
from typing import Any

from msgspec.structs import astuple

from raftlock.locks import VERSIONS, Applied, LockTable, Versions, listing, queries
from raftlock.locks.state_machine import Group
from raftlock_wire.answers import Forcing, Record
from raftlock_wire.messages import Op
from raftlock_wire.requests import Check, Request, from_fields

ID = 7
"""The id of every request."""
ADDRESS = "10.0.0.1:5000"
WALL_US = 5_000_000

type Answer = tuple[Any, ...]


def wall(index: int) -> int:
    """Return the wall time of an entry."""
    return WALL_US + index * 1_000


def forcing(token: int, index: int) -> Forcing:
    """Return what `Log.force` leaves of a grant of "ann" in the entry with this index."""
    return Forcing(
        token=token, owner="ann", principal="", address=ADDRESS, reason="stuck", wall_us=wall(index)
    )


def tuples(records: Iterable[Record]) -> list[Answer]:
    """Return the wire form of answers, events or listed locks."""
    return [astuple(record) for record in records]


def typed(groups: Iterable[Group]) -> list[Group]:
    """Return groups in which each wire tuple is replaced by its request."""
    return [
        (principal, address, *(r if isinstance(r, Request) else from_fields(r) for r in requests))
        for principal, address, *requests in groups
    ]


def check(table: LockTable, resource: str, token: int) -> Answer:
    """Return the answer to a check."""
    return astuple(queries.check(table, Check(ID, resource, token)))


def get(table: LockTable, resource: str) -> Answer | None:
    """Return what a get shows."""
    info = listing.get(table, resource)
    return None if info is None else astuple(info)


def renewal(table: LockTable, resource: str, token: int) -> Answer:
    """Return the answer to a renewal that is not logged."""
    return astuple(queries.renewal_answer(table, table.lookup(resource, token), resource, token))


def list_page(
    table: LockTable, by: int, what: str | int, cursor: str, limit: int
) -> tuple[list[Answer], str]:
    """Return one page of a list, and the cursor of the next."""
    page, cursor = listing.list_page(table, by, what, cursor, limit)
    return tuples(page), cursor


def reloaded(table: LockTable) -> LockTable:
    """Return the table that a node loads from a snapshot of this one."""
    loader = LockTable.loader()
    for chunk in iter(table.begin_snapshot().next_chunk, None):
        loader.feed(chunk)
    return loader.finish()


class Log:
    """A table, and the log that it is fed with."""

    def __init__(
        self,
        *,
        logged_renewal_ttl_ms: int = 60_000,
        token: int = 1_000,
        version: int = max(VERSIONS),
        versions: Versions = VERSIONS,
    ) -> None:
        self.table = LockTable(versions)
        self.table.set_version(version)
        self.index = 0
        self.skipped_us = self._lingered_us = 0
        self.last = Applied()
        self.do(Op.GENESIS, token, logged_renewal_ttl_ms)

    def do(self, op: Op, *fields: Any, principal: str = "", address: str = ADDRESS) -> Answer:
        """Apply one command as one entry and return its answer."""
        request = (int(op), ID if op < Op.EXPIRE_LOCK else 0, *fields)
        return self.entry((principal, address, request))[0][0]

    def entry(self, *groups: Group) -> list[list[Answer]]:
        """Apply one entry of groups and return its answers."""
        self.index += 1
        stamp_us = self.skipped_us + self.index * 1_000
        wall_us = self.skipped_us + self._lingered_us + wall(self.index)
        self.last = self.table.apply(self.index, stamp_us, wall_us, typed(groups))
        return [tuples(answers) for answers in self.last.answers]

    def linger(self, us: int = 3_000_000) -> None:
        """Advance only the wall clock: by default, so far that every waiter gets an offer."""
        self._lingered_us += us

    def open(self, *, nonce: int = 0, ttl_ms: int = 10_000, principal: str = "") -> int:
        """Open a session and return its id: 1 is the first."""
        number = nonce or self.table.session_counter + 1
        answer = self.do(Op.OPEN_SESSION, number.to_bytes(16, "big"), ttl_ms, principal=principal)
        session: int = answer[3]
        return session

    def close(self, session: int) -> Answer:
        """Close a session."""
        return self.do(Op.CLOSE_SESSION, session)

    def acquire(
        self,
        session: int,
        resource: str,
        *,
        slot: int = 0,
        n: int = 1,
        owner: str = "ann",
        ttl_ms: int = 1_000,
        wait_ms: int = 0,
        metadata: dict[str, str] | None = None,
        principal: str = "",
    ) -> Answer:
        """Acquire with a lease of its own, or in the session with ttl_ms 0."""
        fields = (session, slot, n, resource, owner, ttl_ms, wait_ms, metadata)
        return self.do(Op.ACQUIRE, *fields, principal=principal)

    def claim(
        self,
        session: int,
        *claims: tuple[str, int, int],
        slot: int = 0,
        n: int = 1,
        owner: str = "ann",
        ttl_ms: int = 1_000,
        wait_ms: int = 0,
        holding: tuple[tuple[str, int], ...] = (),
    ) -> Answer:
        """Acquire claims, each (resource, weight, limit)."""
        fields = (session, slot, n, claims, owner, ttl_ms, wait_ms, None, holding)
        return self.do(Op.ACQUIRE_CLAIMS, *fields)

    def holders(self, resource: str) -> list[str]:
        """Return the owners of a resource's grants, oldest first."""
        return [grant.owner for grant in self.table.holders(resource)]

    def queue(self, session: int, resource: str, *, slot: int = 0, ttl_ms: int = 1_000) -> Answer:
        """Acquire and wait."""
        return self.acquire(session, resource, slot=slot, ttl_ms=ttl_ms, wait_ms=9_000)

    def cancel(self, session: int, *, slot: int = 0, n: int = 1) -> Answer:
        """Withdraw an acquire."""
        return self.do(Op.CANCEL, session, slot, n)

    def release(self, resource: str, token: int, *, principal: str = "") -> Answer:
        """Release a grant."""
        return self.do(Op.RELEASE, resource, token, principal=principal)

    def renew(self, resource: str, token: int) -> Answer:
        """Renew through the log."""
        return self.do(Op.LOGGED_RENEW, resource, token)

    def expire(self, resource: str, token: int, rev: int) -> Answer:
        """Expire a lease."""
        return self.do(Op.EXPIRE_LOCK, resource, token, rev)

    def force(self, resource: str, token: int, *, now: bool) -> Answer:
        """End a grant for an administrator."""
        return self.do(Op.FORCE_RELEASE, resource, token, "stuck", now)

    def sweep(self, session: int) -> Answer:
        """Hand over what an ended session left."""
        return self.do(Op.SWEEP_SESSION, session)

    @property
    def effects(self) -> dict[str, Any]:
        """Return what the last entry did beside its answers; grants as (resource, token, rev)."""
        grants = (*self.last.new_grants, *self.last.updated_grants)
        effects: dict[str, list[Any]] = {
            "granted": [(g.resource, g.token, g.rev) for g in grants],
            "ended": self.last.ended,
            "queued": self.last.queued,
            "dequeued": self.last.dequeued,
            "opened": self.last.sessions_opened,
            "sessions_ended": self.last.sessions_ended,
            "events": tuples(self.last.events),
        }
        return {name: value for name, value in effects.items() if value}

    @property
    def counts(self) -> tuple[int, int, int]:
        """Return how many locks, waiters and sessions the table counts."""
        return (self.table.lock_count, self.table.waiter_count, self.table.session_count)

    def token(self, resource: str) -> int:
        """Return the current token of a resource, 0 if it is free."""
        grant = self.table.lookup(resource)
        return 0 if grant is None else grant.token
