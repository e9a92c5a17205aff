"""The most contended locks: the longest queues now, and the names whose acquires were lately refused or queued."""

import time
from collections import Counter, OrderedDict, deque
from collections.abc import Sequence
from typing import NamedTuple

from raftlock.gateways.cluster.router import together
from raftlock.gateways.core.errors import NotServed
from raftlock.gateways.web.views.audit_budget import AuditBudget, wall_us
from raftlock.gateways.web.visit import Visit
from raftlock_wire.answers import Details, LockSummary
from raftlock_wire.limits import ACTIVITY_PERIOD_S, LONGEST_QUEUES_MAX

SHOWN = LONGEST_QUEUES_MAX
RECENT_S = 60
READ_EVERY_S = 1.0
CONFLICTS_KEPT_MAX = 2_000
PREFIXES_MAX = 4
"""Of the prefixes that a visitor may read, those whose acquires are counted."""
READS_PER_REFRESH_MAX = 3
BACKLOG_READS_MAX = 20
"""A backlog that would take more reads than this is skipped."""
TAILS_KEPT_MAX = 16
FIRST_ENTRIES = 200
"""How far back a node begins that has not been running for RECENT_S."""


class Contended(NamedTuple):
    """One row."""

    lock: LockSummary
    shard: int
    conflicts: int | None
    """Its recent acquires that were refused or had to wait. None outside the shard in view."""


class Ranking(NamedTuple):
    """The most contended locks that a visitor may read."""

    rows: list[Contended]
    is_sample: bool
    has_conflicts: bool
    """False without an audit log."""
    is_of_set: bool
    """Whether it has the queues of the other shards too."""
    left_out: list[int]
    """Those of them that did not report their queues."""


class _Tail:
    """Follows the acquires of one prefix in the audit log, and skips what it cannot keep up with."""

    def __init__(self, index: int) -> None:
        self.place = (index, 0)
        self.read_s = 0.0
        self.is_behind = True
        self.skipped_s = -float(RECENT_S)
        self.conflicts: deque[tuple[float, str]] = deque(maxlen=CONFLICTS_KEPT_MAX)


class Contention:
    """Ranks locks for all open pages."""

    def __init__(self, budget: AuditBudget) -> None:
        self._budget = budget
        self._tails: OrderedDict[tuple[str, str], _Tail] = OrderedDict()
        """By cluster ID and prefix."""

    async def top(self, visit: Visit, details: Details, others: Sequence[Visit]) -> Ranking:
        """Return the locks with the longest queues, here and in the `others`, and then with the most conflicts here."""
        conflicts: Counter[str] = Counter()
        has_audit = visit.has_audit
        is_sample = details.sampled or len(visit.readable) > PREFIXES_MAX
        for prefix in visit.readable[:PREFIXES_MAX] if has_audit else ():
            tail = await self._follow(visit, prefix, details)
            since_s = time.monotonic() - RECENT_S
            # A union, not a sum: the prefixes may overlap.
            conflicts |= Counter(name for at_s, name in tail.conflicts if at_s > since_s)
            is_sample |= tail.is_behind or tail.skipped_s > since_s
            is_sample |= (
                len(tail.conflicts) == CONFLICTS_KEPT_MAX and tail.conflicts[0][0] > since_s
            )
        locks = {lock.resource: lock for lock in details.summaries}
        if polled := [name for name, _ in conflicts.most_common(SHOWN) if name not in locks]:
            more = await visit.details([name for name in polled if visit.may_read(name)])
            locks |= {lock.resource: lock for lock in more.summaries} if more else {}
            is_sample |= more is None
        rows = [Contended(lock, visit.shard, conflicts[name]) for name, lock in locks.items()]
        left_out = [one.shard for one in others if not one.status]
        queued = [one for one in others if one.status.get("waiters")]
        answers = await together([one.details() for one in queued])
        for one, answer in zip(queued, answers, strict=True):
            if answer is None:
                left_out.append(one.shard)
            else:
                rows += [Contended(lock, one.shard, None) for lock in answer.summaries]
                is_sample |= answer.sampled
        rows.sort(key=lambda row: (-row.lock.waiters, -(row.conflicts or 0), row.lock.resource))
        return Ranking(rows[:SHOWN], is_sample, has_audit, bool(others), sorted(left_out))

    async def _follow(self, visit: Visit, prefix: str, details: Details) -> _Tail:
        async with self._budget.lock:
            now_s = time.monotonic()
            key = (visit.status["cluster_id"], prefix)
            tail = self._tails.pop(key, None)
            if tail is None or tail.read_s < now_s - RECENT_S:
                tail = _Tail(_recent_index(visit, details))
            self._tails[key] = tail
            if len(self._tails) > TAILS_KEPT_MAX:
                self._tails.popitem(last=False)
            tail.is_behind |= tail.read_s < now_s - READ_EVERY_S
            for _ in range(READS_PER_REFRESH_MAX):
                if tail.is_behind and self._budget.allows:
                    tail.read_s = now_s
                    await self._read(visit, prefix, tail)
        return tail

    async def _read(self, visit: Visit, prefix: str, tail: _Tail) -> None:
        try:
            page = await self._budget.read(
                visit, tail.place, prefix=prefix or None, operation="acquire"
            )
        except NotServed:
            # The rest of the overview must not depend on the audit log.
            tail.skipped_s = tail.read_s
            return
        for row in page.rows:
            if row["status"] in ("HELD", "QUEUED") and not row.get("repeated"):
                age_s = (visit.now_us - wall_us(row["time"])) / 1e6
                tail.conflicts.append((tail.read_s - age_s, row["resource"]))
        entries = max(1, page.next_index - tail.place[0])
        tail.place, tail.is_behind = (page.next_index, page.next_position), not page.complete
        if tail.is_behind and page.applied_index - page.next_index > BACKLOG_READS_MAX * entries:
            tail.place, tail.is_behind = (page.applied_index, 0), False
            tail.skipped_s = tail.read_s


def _recent_index(visit: Visit, details: Details) -> int:
    periods = RECENT_S // ACTIVITY_PERIOD_S
    if len(details.samples) >= periods and (sample := details.samples[-periods]):
        return sample.applied_index + 1
    return max(1, int(visit.status["applied_index"]) - FIRST_ENTRIES)
