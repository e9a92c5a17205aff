"""Refuses the requests that would take a principal over its quota, before they reach the log.

The leader checks everything that reaches it, so a quota is one limit for the whole cluster. Any node
checks the rate of the requests that it answers itself.
"""

from collections.abc import Callable, Sequence
from functools import partial

from raftlock.locks import LockTable
from raftlock.locks.operations import OPERATIONS, Route
from raftlock.replica.admission.connection import ClientConnection
from raftlock.replica.admission.key_writes import weigh
from raftlock.replica.apply import Applier
from raftlock.replica.tenants.allowance import Allowance, Demand
from raftlock.replica.tenants.quotas import UNLIMITED, Quotas
from raftlock.replica.tenants.usage import Usage
from raftlock_wire import requests as r
from raftlock_wire.answers import Answer, QuotaExceeded, RateLimited
from raftlock_wire.messages import ListBy
from raftlock_wire.quotas import LOCKS, RATE, SESSIONS, TTL, WAITERS

COUNT_PAUSE_US = 2_000
"""The least time between two slices of counting a table."""
_COUNTED = frozenset({
    r.Check, r.Get, r.Describe, r.AuditRead, r.Watch, r.ChangeMetadata,
    r.CompactKeys, r.ReadKeys, r.ReadLease, r.ListLeases,
})  # fmt: skip
"""Requests that count towards the rate, and towards nothing else."""

type Release = Callable[[], None]
"""Ends a reservation."""


class Enforcement:
    """The quotas of one node."""

    def __init__(self, applier: Applier) -> None:
        self._applier = applier
        self.rules: Quotas | None = None
        """None if the access file has none. Nothing is counted or checked then."""
        self._usage: Usage | None = None
        self.wake_us: int | None = None
        """When the next slice of the table is to be counted."""

    @property
    def limits_sessions(self) -> bool:
        """Return whether any principal has a quota of sessions."""
        return self.rules is not None and self.rules.limits_sessions

    def configure(self, quotas: Quotas | None) -> None:
        """Put quotas in force. What a principal already has is never taken from it."""
        self.rules = quotas
        if self._usage is not None and not (quotas and quotas.limits_usage):
            self._applier.deferred_free.add(self._usage.parts())
            self._usage = self._applier.table.ledger.meter = self.wake_us = None

    def tick(self, now_us: int) -> None:
        """Count another slice of the table, if some of it is not counted yet."""
        if self.rules is None or not self.rules.limits_usage or now_us < (self.wake_us or 0):
            return
        usage = self._current_usage()
        usage.count_slice(self._applier.table)
        self.wake_us = None if usage.is_complete else now_us + COUNT_PAUSE_US

    def _current_usage(self) -> Usage:
        """Return the counts, which start anew when a snapshot or a recovery replaces the table."""
        table, usage = self._applier.table, self._usage
        if usage is None or table.ledger.meter is not usage:
            if usage is not None:
                self._applier.deferred_free.add(usage.parts())
            table.ledger.meter = self._usage = usage = Usage(table)
            usage.count_slice(table)
        return usage

    def check_local(
        self, origin: ClientConnection, requests: Sequence[r.Request], now_us: int
    ) -> list[Answer]:
        """Return the refusals among the requests that this node answers without the leader."""
        refused, releases = self.check(origin, list(filter(_is_local, requests)), now_us)
        for release in releases:
            release()
        return _with_same_ids(refused, requests)

    def check(
        self, origin: ClientConnection, requests: Sequence[r.Request], now_us: int
    ) -> tuple[list[Answer], list[Release]]:
        """Return the refusals, and what must be called once the other requests are applied."""
        allowance = self._allowance(origin)
        if allowance.quota is UNLIMITED or not requests:
            return [], []
        admit = partial(self._admit, allowance, origin.principal, now_us)
        if isinstance(whole := admit(requests), Demand):
            return [], [partial(allowance.release, whole)]
        refused: list[Answer] = []
        releases: list[Release] = []
        for request in requests:
            if isinstance(outcome := admit((request,)), Demand):
                releases.append(partial(allowance.release, outcome))
            elif not (allowance.has_reserved(request) or _is_decided(self._applier.table, request)):
                refused.append(outcome)
        return _with_same_ids(refused, requests), releases

    def _allowance(self, origin: ClientConnection) -> Allowance:
        quotas, allowance = self.rules, origin.tenant.allowance
        assert quotas is not None
        if allowance is None:
            allowance = origin.tenant.allowance = Allowance(quotas, quotas.of(origin.principal))
        elif allowance.quotas is not quotas:
            allowance.quotas, allowance.quota = quotas, quotas.of(origin.principal)
        return allowance

    def _admit(
        self, allowance: Allowance, principal: str, now_us: int, requests: Sequence[r.Request]
    ) -> Demand | Answer:
        """Reserve what all these requests need, or return a refusal with the id of the first."""
        demand = _demand_of(requests, allowance, self._applier.table)
        allowance.reserve(demand)
        refusal = self._over_limit(allowance, principal, demand) or _over_rate(
            allowance, demand, now_us
        )
        if refusal is None:
            return demand
        allowance.release(demand)
        return refusal

    def _over_limit(self, allowance: Allowance, principal: str, demand: Demand) -> Answer | None:
        quota, request_id = allowance.quota, demand.requests[0].id
        if quota.ttl_ms is not None and demand.ttl_ms > quota.ttl_ms:
            return QuotaExceeded(id=request_id, final=False, quota=TTL, limit=quota.ttl_ms)
        if not quota.limits_usage:
            return None
        usage = self._current_usage()
        for name, limit, wanted, reserved, used in (
            (LOCKS, quota.locks, demand.locks, allowance.locks, usage.locks),
            (WAITERS, quota.waiters, demand.waiters, allowance.waiters, usage.waiters),
            (SESSIONS, quota.sessions, demand.sessions, allowance.sessions, usage.sessions),
        ):
            if wanted and limit is not None and used[principal] + reserved > limit:
                return QuotaExceeded(id=request_id, final=False, quota=name, limit=limit)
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
        if type(request) is r.Acquire or type(request) is r.AcquireClaims:
            acquires += 1
            if type(request) is r.AcquireClaims:
                further_names += len(request.claims) - 1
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
    if type(request) in _COUNTED:
        demand.counted += 1
    elif type(request) is r.OpenSession:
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
    return type(request) is r.OpenSession and request.nonce in table.sessions.by_nonce


def _is_local(request: r.Request) -> bool:
    return OPERATIONS[type(request)].route is Route.LOCAL or getattr(request, "stale", False)


def _with_same_ids(refused: list[Answer], requests: Sequence[r.Request]) -> list[Answer]:
    """Requests are removed from their frame by id, so two that share one are both refused."""
    by_id = {answer.id: answer for answer in refused}
    return [by_id[request.id] for request in requests if request.id in by_id] if refused else []
