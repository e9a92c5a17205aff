"""How many locks, waiters and sessions each principal has in this node's table.

Every node counts, so a new leader knows them at once. The counts are not replicated state: apply
updates them and never reads them. A table that was loaded from a snapshot is counted a slice at a time.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from raftlock.locks import LockTable
from raftlock.locks.model import ClaimGrant, Grant, KeyLease, Waiter
from raftlock.locks.store import claimed, keyed, sessions
from raftlock.locks.store.encoding import decode_all
from raftlock.locks.store.grants import number_of
from raftlock.locks.store.session import Session

SHARDS = 1_024
"""One dict with millions of principals would stall the event loop whenever it grows."""
COUNT_SLICE = 2_000
"""A slice ends after the part of the table that reaches this many records."""


class Counts:
    """A number for each principal. Only those above zero take memory."""

    __slots__ = ("shards",)

    def __init__(self) -> None:
        self.shards: list[dict[str, int]] = [{} for _ in range(SHARDS)]

    def __getitem__(self, principal: str) -> int:
        return self.shards[hash(principal) % SHARDS].get(principal, 0)

    def add(self, principal: str, change: int) -> None:
        """Change a principal's number."""
        shard = self.shards[hash(principal) % SHARDS]
        if count := shard.get(principal, 0) + change:
            shard[principal] = count
        else:
            shard.pop(principal, None)


class Usage:
    """The counts of one table. Until `is_complete`, they lack some of what it had at the start."""

    def __init__(self, table: LockTable) -> None:
        self.locks = Counts()
        """Names that are held or waited for."""
        self.waiters = Counts()
        self.sessions = Counts()
        """Open sessions, keyed outcomes, and leases of the key space."""
        grants = table.grants
        self._old_token = table.token
        """Later grants are counted when they are made, wherever they are stored."""
        # The parts of the table that are still to be counted. Changes to them are ignored.
        self._session_buckets = _filled(table.sessions.buckets)
        self._leases = set(grants.key_leases)
        self._pages = set(grants.claimed.pages)
        self._buckets = _filled(grants.buckets)
        self._keyed = {page.number: page for page in table.keyed.pages}

    @property
    def is_complete(self) -> bool:
        """Return whether the whole table has been counted."""
        return not (
            self._session_buckets or self._keyed or self._leases or self._pages or self._buckets
        )

    def parts(self) -> list[Any]:
        """Return the large containers, to be freed a slice at a time."""
        return [*self.locks.shards, *self.waiters.shards, *self.sessions.shards]

    # Changes, which the table's stores report

    def grant(self, grant: Grant, change: int) -> None:
        """Count a grant that is added (1) or removed (-1)."""
        is_new = grant.token > self._old_token
        if type(grant) is Grant:
            if is_new or not self._buckets or number_of(grant.resource) not in self._buckets:
                self.locks.add(grant.principal, change)
        elif type(grant) is KeyLease:
            if grant.token not in self._leases:
                self.sessions.add(grant.principal, change)
        elif is_new or grant.token // claimed.PAGE_TOKENS not in self._pages:
            self.locks.add(grant.principal, change * len(grant.claims))

    def waiter(self, waiter: Waiter, change: int) -> None:
        """Count a waiter that is added (1) or removed (-1)."""
        if waiter.session % sessions.SESSION_BUCKETS not in self._session_buckets:
            self.waiters.add(waiter.principal, change)
            self.locks.add(waiter.principal, change * len(waiter.claims))

    def session(self, session: Session, change: int) -> None:
        """Count a session that is opened (1) or has ended (-1)."""
        if session.session_id % sessions.SESSION_BUCKETS not in self._session_buckets:
            self.sessions.add(session.principal, change)

    def keyed(self, page: int, stored: Iterable[bytes], change: int) -> None:
        """Count keyed outcomes that are put on a page (1), or leave it (-1)."""
        if page not in self._keyed:
            for outcome in map(keyed.decode, stored):
                self.sessions.add(outcome.principal, change)

    # What the table had at the start

    def count_slice(self, table: LockTable) -> None:
        """Count some more of the table."""
        left = COUNT_SLICE
        while left > 0 and not self.is_complete:
            left -= self._count_part(table) or 1

    def _count_part(self, table: LockTable) -> int:
        """Count one part, and return how many records it had."""
        grants = table.grants
        if self._session_buckets:
            return self._count_sessions(
                table.sessions.buckets[self._session_buckets.pop()].values()
            )
        if self._keyed:
            number, outcomes = self._keyed.popitem()
            if number >= table.keyed.first:
                self.keyed(number, outcomes.stored.values(), 1)
            return len(outcomes.stored)
        if self._leases:
            if lease := grants.key_leases.get(self._leases.pop()):
                self.grant(lease, 1)
            return 1
        if self._pages:
            page: dict[int, ClaimGrant] = grants.claimed.pages.get(self._pages.pop(), {})
            for grant in page.values():
                if grant.token <= self._old_token:
                    self.grant(grant, 1)
            return len(page)
        bucket = grants.buckets[self._buckets.pop()]
        plain = decode_all(bucket, list(bucket.values()))
        old = Counter([grant.principal for grant in plain if grant.token <= self._old_token])
        for principal, count in old.items():
            self.locks.add(principal, count)
        return len(bucket)

    def _count_sessions(self, bucket: Iterable[Session]) -> int:
        records = 0
        for session in bucket:
            if not session.ended:
                self.session(session, 1)
            for slot in session.waiting:
                self.waiter(session.waiter(slot), 1)
            records += 1 + len(session.waiting)
        return records


def _filled(buckets: Iterable[dict[Any, Any]]) -> set[int]:
    return {number for number, bucket in enumerate(buckets) if bucket}
