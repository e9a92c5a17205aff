"""Samples the node's counters every ten seconds, so that the charts show what happened before the page was opened."""

import asyncio
import time
from collections import deque
from typing import NamedTuple

from msgspec.structs import asdict

from raftlock.gateways.http.ports import HttpHost
from raftlock.replica.replica import Replica
from raftlock.telemetry.counters import Counters
from raftlock.telemetry.histogram import Histogram
from raftlock_wire.answers import Period, ShardPeriod
from raftlock_wire.limits import ACTIVITY_PERIOD_S, ACTIVITY_PERIODS_MAX

STARTING_S = 0.5
"""How often to look whether the node has a cluster, and something to count."""
GRANTS_PER_ENTRY_MAX = 1 << 16
"""More than a log entry can grant. Bootstrap and recovery raise the token counter by far more, without a grant."""


class Sample(NamedTuple):
    """One period on this node. Values from the lock table are None unless it was current."""

    end_s: float
    """On the monotonic clock."""
    applied_index: int
    grants_per_s: float | None
    locks: int | None
    waiters: int | None
    sync_p99_us: int | None
    led: Period | None
    """None unless this node was the leader."""


class _Totals(NamedTuple):
    at_s: float
    applied_index: int
    token: int | None
    renewals: int
    refusals: int
    expiries: int
    requests: list[int]
    syncs: list[int]


class Sampler:
    """The latest periods of one node."""

    def __init__(self, node: HttpHost) -> None:
        self._node = node
        self.samples: deque[Sample] = deque(maxlen=ACTIVITY_PERIODS_MAX)
        self._last: _Totals | None = None
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Sample now, and then once in each period."""
        replica, disk = self._node.replica, self._node.runner
        if replica and replica.counters and disk and (self._last or replica.table.initialised):
            self._sample(replica, replica.counters, disk.syncs)
        after_s = ACTIVITY_PERIOD_S if self._last else STARTING_S
        self._timer = asyncio.get_running_loop().call_later(after_s, self.start)

    def stop(self) -> None:
        """Stop sampling."""
        if self._timer is not None:
            self._timer.cancel()

    def _sample(self, replica: Replica, counters: Counters, syncs: Histogram) -> None:
        last, now = self._last, _totals(replica, counters, syncs)
        self._last = now
        if last is None:
            return
        led, table, grants_per_s = None, replica.table, _grants_per_s(last, now)
        if replica.serving:
            requests = counters.log_requests.since(last.requests)
            led = Period(
                renewals=now.renewals - last.renewals,
                refusals=now.refusals - last.refusals,
                expiries=now.expiries - last.expiries,
                p50_us=requests.quantile(0.5),
                p99_us=requests.quantile(0.99),
                full=str(replica.status.report().get("full", "")),
            )
            if replica.placement is not None:
                grants = None if grants_per_s is None else round(grants_per_s * ACTIVITY_PERIOD_S)
                led = ShardPeriod(
                    **asdict(led), grants=grants, locks=table.lock_count, waiters=table.waiter_count
                )
            counters.activity.append(led)
        else:
            counters.activity.clear()
        is_current = now.token is not None
        self.samples.append(
            Sample(
                end_s=now.at_s,
                applied_index=now.applied_index,
                grants_per_s=grants_per_s,
                locks=table.lock_count if is_current else None,
                waiters=table.waiter_count if is_current else None,
                sync_p99_us=syncs.since(last.syncs).quantile(0.99),
                led=led,
            )
        )


def _totals(replica: Replica, counters: Counters, syncs: Histogram) -> _Totals:
    now_s, answered = time.monotonic(), counters.by_operation()
    # A node that is catching up applies the grants of many periods in one.
    is_current = replica.serving or now_s - replica.applier.fresh_us / 1e6 < ACTIVITY_PERIOD_S / 5
    return _Totals(
        at_s=now_s,
        applied_index=replica.applied_index,
        token=replica.table.token if is_current else None,
        renewals=int(answered.get(("renew", "ok"), 0)),
        refusals=int(sum(answered.get((op, "held"), 0) for op in ("acquire", "acquire_claims"))),
        expiries=counters.expiries["lock"],
        requests=[*counters.log_requests.counts],
        syncs=[*syncs.counts],
    )


def _grants_per_s(last: _Totals, now: _Totals) -> float | None:
    """Count grants by their fencing tokens, which every node knows, whichever was the leader."""
    if last.token is None or now.token is None:
        return None
    grants = now.token - last.token
    if grants > (now.applied_index - last.applied_index) * GRANTS_PER_ENTRY_MAX:
        return None
    return grants / (now.at_s - last.at_s)
