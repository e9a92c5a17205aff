"""A principal's token buckets, and what its unapplied requests have reserved of its quota."""

import math
from collections import Counter
from collections.abc import Hashable, Sequence

from raftlock.locks import LockTable
from raftlock.locks.granting import can_grant, fits
from raftlock.locks.store.holders import NO_LIMIT, Load
from raftlock.replica.access.quotas import Quota, Quotas
from raftlock_wire.requests import Acquire, AcquireClaims, AcquireKeyed, Claim, OpenSession, Request


class TokenBucket:
    """Allows a rate, in bursts of up to one second's worth."""

    __slots__ = ("_spent", "_updated_us")

    def __init__(self) -> None:
        self._spent = 0.0
        self._updated_us = 0

    def wait_ms(self, count: int, per_second: int, now_us: int) -> int:
        """Return how long it is until `count` tokens can be taken, or 0 if they can now."""
        refilled = (now_us - self._updated_us) * per_second / 1e6
        # A reload may have lowered the rate below what was spent.
        self._spent, self._updated_us = min(max(0.0, self._spent - refilled), per_second), now_us
        return max(0, math.ceil((self._spent + count - per_second) * 1e3 / per_second))

    def take(self, count: int) -> None:
        """Take tokens that `wait_ms` has just found."""
        self._spent += count


class Demand:
    """What some requests of one principal can add to its usage."""

    __slots__ = ("claims", "counted", "locks", "opens", "requests", "sessions", "ttl_ms", "waiters")

    def __init__(self, requests: Sequence[Request]) -> None:
        self.requests = requests
        self.locks = self.waiters = self.sessions = 0
        self.ttl_ms = 0
        """The longest TTL that they ask for."""
        self.counted = self.opens = 0
        """How many of them count towards the rate of requests, and towards that of new sessions."""
        self.claims: list[Claim] = []
        """Those of the acquires that are willing to wait, if waiters are limited."""


def retry_key(request: Request) -> Hashable:
    """Return what a request has in common with its retries (R1), or None if it has no key."""
    if isinstance(request, Acquire | AcquireClaims):
        return request.session, request.slot, request.n
    if type(request) is AcquireKeyed:
        return request.nonce, request.slot, request.n
    return request.nonce if type(request) is OpenSession else None


class Allowance:
    """The state that enforces one principal's quota on one node."""

    def __init__(self, quotas: Quotas, quota: Quota) -> None:
        self.quotas = quotas
        """The rules from which `quota` was taken."""
        self.quota = quota
        self.requests = TokenBucket()
        self.opens = TokenBucket()
        """New sessions have a bucket of their own. An HTTP acquire may need one, and would
        otherwise count twice."""
        self.locks = self.waiters = self.sessions = 0
        """Reserved by requests that are admitted and not applied yet."""
        self._loads: dict[str, Load] = {}
        """The `claims` of these requests, summed by resource."""
        self._unindexed: dict[Demand, None] = {}
        self._keys: Counter[Hashable] = Counter()
        """The keys of the other reservations. They are indexed only once a request is over quota."""

    def claim(self, demand: Demand, claims: tuple[Claim, ...], table: LockTable) -> None:
        """Add an acquire that is willing to wait. It is a waiter if it seems that it must."""
        waits = not can_grant(table, claims)
        for claim in claims:
            ahead = self._loads.get(claim.resource)
            if ahead is None:
                ahead = self._loads[claim.resource] = Load(0, NO_LIMIT)
            elif not waits:
                held = table.grants.load(claim.resource)
                waits = not fits(claim, Load(held.weight + ahead.weight, ahead.limit))
            ahead.weight += claim.weight
            ahead.limit = min(ahead.limit, claim.limit or NO_LIMIT)
        demand.claims += claims
        demand.waiters += waits

    def reserve(self, demand: Demand) -> None:
        """Count a demand as used, until `release`."""
        self.locks += demand.locks
        self.waiters += demand.waiters
        self.sessions += demand.sessions
        self._unindexed[demand] = None

    def release(self, demand: Demand) -> None:
        """End a reservation: its requests were refused or given up, or the table shows them."""
        self.locks -= demand.locks
        self.waiters -= demand.waiters
        self.sessions -= demand.sessions
        for claim in demand.claims:
            ahead = self._loads[claim.resource]
            ahead.weight -= claim.weight
            if not ahead.weight:
                del self._loads[claim.resource]
        if demand in self._unindexed:
            del self._unindexed[demand]
            return
        for key in map(retry_key, demand.requests):
            self._keys[key] -= 1
            if not self._keys[key]:
                del self._keys[key]

    def has_reserved(self, request: Request) -> bool:
        """Return whether an earlier attempt of a request is admitted and not applied yet."""
        for demand in self._unindexed:
            self._keys.update(map(retry_key, demand.requests))
        self._unindexed.clear()
        key = retry_key(request)
        return key is not None and key in self._keys
