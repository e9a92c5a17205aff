"""Samples the node's counters every ten seconds, so that the web page's charts show what happened before it was opened."""

from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import asdict

from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.replica.status import ReplicaView, out_of_space
from raftlock.telemetry.counters import Counters
from raftlock.telemetry.histogram import DURATION_US, Histogram
from raftlock_wire import quotas
from raftlock_wire.answers import Period, Sample, ShardPeriod
from raftlock_wire.limits import ACTIVITY_PERIOD_S, ACTIVITY_PERIODS_MAX
from raftlock_wire.status import Status

PERIOD_US = ACTIVITY_PERIOD_S * 1_000_000
GRANTS_PER_ENTRY_MAX = 1 << 16
"""More than a log entry can grant. Bootstrap and recovery raise the token counter by far more, without a grant."""


class _Totals(NamedTuple):
    at_us: int
    applied_index: int
    token: int | None
    """None unless the table is current."""
    renewals: int
    refusals: int
    expiries: int
    requests: list[int]
    syncs: list[int]


class Sampler:
    """The latest periods of one node. There are none without metrics."""

    def __init__(self, scheduler: Scheduler, replica: ReplicaView) -> None:
        self._replica = replica
        self.samples: deque[Sample | None] = deque(maxlen=ACTIVITY_PERIODS_MAX)
        """None for a period in which the node stood still."""
        self.syncs = Histogram(DURATION_US)
        """The durations of log writes. The server puts its own here, since a replica has no clock."""
        self._last: _Totals | None = None
        self._task = scheduler.task(self._run, Stage.BACKGROUND)

    def _run(self, now_us: int) -> None:
        counters, last = self._replica.counters, self._last
        if counters is None:
            return
        if last is None and not self._replica.applier.table.initialised:
            self._task.retry()
            return
        self._task.wake_at(now_us + PERIOD_US, PERIOD_US // 10)
        self._last = now = self._totals(counters, now_us)
        if last is not None:
            missed = int((now_us - last.at_us) / PERIOD_US - 0.75)
            self.samples += [None] * min(missed, ACTIVITY_PERIODS_MAX)
            self.samples.append(self._sample(counters, last, now))

    def _sample(self, counters: Counters, last: _Totals, now: _Totals) -> Sample:
        replica, grants = self._replica, _grants(last, now)
        led, table = None, replica.applier.table
        if replica.leadership.serving:
            requests = counters.log_requests.since(last.requests)
            led = in_members = Period(
                renewals=now.renewals - last.renewals,
                refusals=now.refusals - last.refusals,
                expiries=now.expiries - last.expiries,
                p50_us=requests.quantile(0.5),
                p99_us=requests.quantile(0.99),
                full=out_of_space(replica),
            )
            if replica.placement is not None:
                in_members = ShardPeriod(
                    **asdict(led), grants=grants, locks=table.lock_count, waiters=table.waiter_count
                )
            counters.activity.append(in_members)
        else:
            counters.activity.clear()
        return Sample(
            applied_index=now.applied_index,
            grants=grants,
            locks=None if now.token is None else table.lock_count,
            waiters=None if now.token is None else table.waiter_count,
            sync_p99_us=self.syncs.since(last.syncs).quantile(0.99),
            led=led,
        )

    def _totals(self, counters: Counters, now_us: int) -> _Totals:
        applier, answered = self._replica.applier, counters.by_operation()
        return _Totals(
            at_us=now_us,
            applied_index=applier.applied_index,
            token=applier.table.token if self._is_current(now_us) else None,
            renewals=int(answered.get(("renew", "ok"), 0)),
            refusals=_refusals(counters, answered),
            expiries=counters.expiries["lock"] + counters.expiries["session_lock"],
            requests=[*counters.log_requests.counts],
            syncs=[*self.syncs.counts],
        )

    def _is_current(self, now_us: int) -> bool:
        """Return False while the node catches up, and so applies the grants of many periods in one."""
        is_fresh = self._replica.applier.fresh_us > max(0, now_us - PERIOD_US / 5)
        return self._replica.leadership.serving or is_fresh


def _refusals(counters: Counters, answered: Mapping[tuple[str, ...], float]) -> int:
    """Count the requests that got no lock: it was held, the wait failed, or a quota was reached."""
    logged = sum(
        answered.get((op, "held"), 0) + answered.get((op, "quota_exceeded"), 0)
        for op in ("acquire", "acquire_claims")
    )
    waits = counters.waits[Status.TIMEOUT].count + counters.waits[Status.DEADLOCK].count
    return int(logged) + waits + sum(counters.refusals[name] for name in quotas.NAMES)


def _grants(last: _Totals, now: _Totals) -> int | None:
    """Count the grants of one period by their fencing tokens, which every node knows, whichever was the leader."""
    if last.token is None or now.token is None:
        return None
    grants = now.token - last.token
    if grants > (now.applied_index - last.applied_index) * GRANTS_PER_ENTRY_MAX:
        return None
    return round(grants * PERIOD_US / (now.at_us - last.at_us))
