"""Refuses the requests that would take a principal over its quota, before they reach the log.

The leader checks everything that reaches it, so a quota is one limit for the whole cluster. Any node
checks the rate of the requests that it answers itself.
"""

from collections.abc import Callable, Sequence
from functools import partial

from raftlock.locks import LockTable
from raftlock.locks.operations import OPERATIONS
from raftlock.replica.access.quotas import UNLIMITED, Quotas
from raftlock.replica.apply.applier import Applier
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import Frame, Refused
from raftlock.replica.clients.key_writes import weigh
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.replica.tenants.allowance import Allowance, Demand
from raftlock.replica.tenants.near_quota import NearQuota
from raftlock.replica.tenants.tenants import Tenant, Tenants
from raftlock.replica.tenants.usage import Usage
from raftlock_wire import requests as r
from raftlock_wire.answers import Answer, QuotaExceeded, RateLimited
from raftlock_wire.messages import ListBy
from raftlock_wire.quotas import LOCKS, RATE, SESSIONS, TTL, WAITERS

COUNT_EVERY_US = 10_000
"""A slice of counting takes a few milliseconds, so this leaves most of the time to requests."""
REVIEW_EVERY_US = 100_000
OVER_QUOTA_WORK = 8
"""What a refusal costs a turn in addition, so that a flood of them uses up its sender's share."""
CANCELS_FACTOR = 2
"""Cancels of unknown keys may take a principal to this multiple of its quota of sessions."""
_ACQUIRES = (r.Acquire, r.AcquireClaims, r.AcquireKeyed)


class Enforcement:
    """The quotas of one node."""

    def __init__(
        self, scheduler: Scheduler, applier: Applier, clock: LeaseClock, tenants: Tenants
    ) -> None:
        self._applier = applier
        self._clock = clock
        self._tenants = tenants
        self.rules: Quotas | None = None
        """None if the access file has none. Nothing is counted or checked then."""
        self._usage: Usage | None = None
        self.near = NearQuota()
        self._task = scheduler.task(self._count, Stage.BACKGROUND, every_us=REVIEW_EVERY_US)

    @property
    def limits_sessions(self) -> bool:
        """Return whether any principal has a quota of sessions."""
        return self.rules is not None and self.rules.limits_sessions

    def configure(self, quotas: Quotas | None) -> None:
        """Put quotas in force. What a principal already has is never taken from it."""
        self.rules = quotas
        self._task.wake()
        if self._usage is not None and not (quotas and quotas.limits_usage):
            self._applier.deferred_free.add(self._usage.parts())
            self._usage = self._applier.table.ledger.meter = None
            self.near = NearQuota()

    def _count(self, now_us: int) -> None:
        """Count another slice of the table, or else compare some counts with their quotas."""
        if self.rules is None or not self.rules.limits_usage:
            return
        usage = self._current_usage()
        usage.count_slice(self._applier.table)
        if usage.is_complete:
            self.near.review(usage, self.rules, now_us)
        else:
            self._task.wake_at(now_us + COUNT_EVERY_US)

    def _current_usage(self) -> Usage:
        """Return the counts, which start anew when a snapshot or a recovery replaces the table."""
        table, usage = self._applier.table, self._usage
        if usage is None or table.ledger.meter is not usage:
            if usage is not None:
                self._applier.deferred_free.add(usage.parts())
            table.ledger.meter = self._usage = usage = Usage(table)
            usage.count_slice(table)
        return usage

    def check(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse what exceeds a quota, and give the frame the reservations of the rest."""
        if self.rules is None:
            return []
        refused: Refused = []
        releases: list[Callable[[], None]] = []
        frame.reservations = releases
        for sender, requests in origin.by_sender(frame.requests):
            if not origin.is_link:
                refused += self._admit(origin.tenant, sender.principal, requests, releases)
            elif sender is not origin.sender:
                tenant = self._tenants.of(sender.principal)
                refused += self._admit(tenant, sender.principal, requests, releases)
        frame.extra_work += OVER_QUOTA_WORK * len(refused)
        return refused

    def _admit(
        self,
        tenant: Tenant,
        principal: str,
        requests: Sequence[r.Request],
        releases: list[Callable[[], None]],
    ) -> Refused:
        allowance, table = self._allowance(tenant, principal), self._applier.table
        if allowance.quota is UNLIMITED:
            return []
        demand, now_us = _demand_of(requests, allowance, table), self._clock.read_us or 0
        if not (demand.counted or demand.opens or demand.ttl_ms):
            return []
        # Nearly always they fit as a whole. If not, each request is decided by itself.
        if self._reserve(allowance, principal, demand, now_us) is None:
            releases.append(partial(allowance.release, demand))
            return []
        refused: Refused = []
        for request in requests:
            demand = _demand_of((request,), allowance, table)
            refusal = self._reserve(allowance, principal, demand, now_us)
            if refusal is None:
                releases.append(partial(allowance.release, demand))
            elif not (allowance.has_reserved(request) or _is_decided(table, request)):
                refused.append((request, refusal))
        return refused

    def _allowance(self, tenant: Tenant, principal: str) -> Allowance:
        quotas, allowance = self.rules, tenant.allowance
        assert quotas is not None
        if allowance is None:
            allowance = tenant.allowance = Allowance(quotas, quotas.of(principal))
        elif allowance.quotas is not quotas:
            allowance.quotas, allowance.quota = quotas, quotas.of(principal)
        return allowance

    def _reserve(
        self, allowance: Allowance, principal: str, demand: Demand, now_us: int
    ) -> Answer | None:
        """Reserve a demand, or return a refusal with the id of its first request."""
        allowance.reserve(demand)
        refusal: Answer | None
        if exceeded := self._exceeded(allowance, principal, demand):
            name, limit = exceeded
            refusal = QuotaExceeded(id=demand.requests[0].id, final=False, quota=name, limit=limit)
        else:
            refusal = _over_rate(allowance, demand, now_us)
        if refusal is not None:
            allowance.release(demand)
        return refusal

    def _exceeded(
        self, reserved: Allowance, principal: str, demand: Demand
    ) -> tuple[str, int] | None:
        """Return the name and the value of a limit that a reserved demand exceeds."""
        locks, waiters, sessions, ttl_ms, _ = reserved.quota
        if ttl_ms is not None and demand.ttl_ms > ttl_ms:
            return TTL, ttl_ms
        usage = self._current_usage
        if demand.locks and locks is not None and usage().locks[principal] + reserved.locks > locks:
            return LOCKS, locks
        if (
            demand.waiters
            and waiters is not None
            and usage().waiters[principal] + reserved.waiters > waiters
        ):
            return WAITERS, waiters
        if demand.sessions and sessions is not None:
            only_cancels = all(type(request) is r.CancelKeyed for request in demand.requests)
            most = sessions * CANCELS_FACTOR if only_cancels else sessions
            if usage().sessions[principal] + reserved.sessions > most:
                return SESSIONS, sessions
        return None


def _over_rate(allowance: Allowance, demand: Demand, now_us: int) -> Answer | None:
    """Take a demand's tokens, or return its refusal."""
    rate = allowance.quota.requests_per_second
    if rate is None:
        return None
    wait_ms = allowance.requests.wait_ms(demand.counted, rate, now_us) if demand.counted else 0
    if demand.opens:
        wait_ms = max(wait_ms, allowance.opens.wait_ms(demand.opens, rate, now_us))
    if wait_ms:
        request_id = demand.requests[0].id
        return RateLimited(id=request_id, retry_after_ms=wait_ms, reason=RATE, limit=rate)
    allowance.requests.take(demand.counted)
    allowance.opens.take(demand.opens)
    return None


def _demand_of(requests: Sequence[r.Request], allowance: Allowance, table: LockTable) -> Demand:
    """Return what requests ask of a quota. Those that keep or free a lock ask for nothing."""
    demand, limits_waiters = Demand(requests), allowance.quota.waiters is not None
    acquires = further_names = longest_ms = 0
    for request in requests:
        if isinstance(request, _ACQUIRES):
            acquires += 1
            if type(request) is not r.Acquire:
                further_names += len(request.claims) - 1
                if type(request) is r.AcquireKeyed:
                    demand.sessions += request.nonce not in table.sessions.by_nonce
            ttl_ms = request.ttl_ms or _session_ttl_ms(table, request.session)
            if request.wait_ms and limits_waiters:
                allowance.claim(demand, request.claims, table)
        elif type(request) is r.Release:
            continue
        else:
            ttl_ms = _add_other(demand, request, table)
        if ttl_ms > longest_ms:
            longest_ms = ttl_ms
    demand.locks, demand.ttl_ms = acquires + further_names, longest_ms
    demand.counted += acquires
    return demand


def _add_other(demand: Demand, request: r.Request, table: LockTable) -> int:
    """Add a request that is not an acquire, and return the TTL that it asks for."""
    if OPERATIONS[type(request)].rated:
        demand.counted += 1
    elif type(request) is r.OpenSession or _cancels_unknown_key(table, request):
        demand.sessions += 1
        demand.opens += 1
    elif type(request) is r.GrantLease:
        demand.sessions += 1
        demand.opens += 1
        return request.ttl_ms
    elif type(request) is r.ChangeTtl:
        # A holder whose TTL is older than the quota may keep it, or shorten it by any amount.
        grant = table.lookup(request.resource, request.token)
        if grant is not None and grant.token == request.token and request.ttl_ms > grant.ttl_ms:
            return request.ttl_ms
    elif type(request) is r.List:
        # A client that has missed an event must list its session, or it loses its locks (L9).
        demand.counted += request.by != ListBy.SESSION
    elif type(request) is r.WriteKeys:
        # A write without a put is how etcd's clients unlock.
        _, has_put = weigh(request.operation)
        demand.counted += has_put
    return 0


def _cancels_unknown_key(table: LockTable, request: r.Request) -> bool:
    """Return whether a cancel frees nothing, and takes room to record its key."""
    return type(request) is r.CancelKeyed and not (
        request.nonce in table.sessions.by_nonce or request.nonce in table.keyed.by_nonce
    )


def _session_ttl_ms(table: LockTable, session_id: int) -> int:
    session = table.session(session_id)
    return session.ttl_ms if session is not None else 0


def _is_decided(table: LockTable, request: r.Request) -> bool:
    """Return whether apply would only report an earlier outcome, which a refusal must not hide."""
    if isinstance(request, r.Acquire | r.AcquireClaims):
        session = table.session(request.session)
        if session is None or session.ended:
            return True
        last = session.slots.get(request.slot)
        return last is not None and request.n <= last.n
    if type(request) is r.AcquireKeyed:
        session = table.session(table.sessions.by_nonce.get(request.nonce, 0))
        return request.slot in session.slots if session else request.nonce in table.keyed.by_nonce
    return type(request) is r.OpenSession and request.nonce in table.sessions.by_nonce
