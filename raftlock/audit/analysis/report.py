"""Aggregates rows into a usage report: hot locks, long holds and waits, expiries and denials.

Memory is bounded by the open grants and waits, plus tables of limited size. When a table overflows,
its least used names are dropped and the report says so.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter, itemgetter
from typing import Any, NamedTuple

from raftlock.audit.query.rows import Row

NAMES_MAX = 20_000
"""Names left in a table after pruning, which happens at twice this size."""
LONGEST = 20
FORCED_MAX = 100
BINS_MAX = 240
DENIED = frozenset({"FORBIDDEN", "QUOTA_EXCEEDED", "BAD_REQUEST", "OVERLOADED", "SESSION_EXPIRED"})
COUNTED = "refusals"
"""The operation of rows that summarise many refused requests, which are not logged individually."""
OPEN = "not over yet"
SERIES = ("granted", "refused", "queued", "expired", "forced")
_waiter = itemgetter("resource", "session", "slot", "n")
_kind = itemgetter("operation", "status")

type _Start = tuple[str, str, datetime]
"""The owner of a hold or a wait, and when it began: as text, and parsed."""


@dataclass(slots=True)
class LockUsage:
    """How one lock was used."""

    granted: int = 0
    refused: int = 0
    queued: int = 0
    expired: int = 0
    held_ms: float = 0.0
    """Includes an unfinished hold, up to the last record."""
    held_max_ms: float = 0.0
    waited_ms: float = 0.0
    """Includes waits of every outcome, and unfinished ones up to the last record."""
    waited_max_ms: float = 0.0

    @property
    def weight(self) -> int:
        """Return the number of acquires, by which locks are ranked."""
        return self.granted + self.refused + self.queued


class Interval(NamedTuple):
    """A long hold or wait."""

    ms: float
    resource: str
    owner: str
    since: str
    end: str


class BoundedTable[Value](dict[Any, Value]):
    """A bounded `defaultdict` that drops the entries of least weight."""

    def __init__(
        self, make: Callable[[], Value], weight: Callable[[Value], float], *, size_max: int
    ) -> None:
        self._make, self._weight, self._size_max = make, weight, size_max
        self.cut = False
        """Whether entries were dropped, so that the remaining counts may be too low."""

    def __missing__(self, name: Any) -> Value:
        if len(self) >= 2 * self._size_max:
            kept = self.top(self._size_max)
            self.clear()
            self.update(kept)
            self.cut = True
        value = self[name] = self._make()
        return value

    def top(
        self, count: int, by: Callable[[Value], float] | None = None
    ) -> list[tuple[Any, Value]]:
        """Return the `count` entries of greatest weight, omitting those of weight 0."""
        weighted = zip(map(by or self._weight, self.values()), self.items(), strict=True)
        found = sorted(weighted, key=itemgetter(0), reverse=True)[:count]
        return [item for weight, item in found if weight > 0]


@dataclass(slots=True)
class Timeline:
    """Counts over time in at most BINS_MAX bins, whose width doubles as needed."""

    start: float = 0.0
    width_s: float = 1.0
    bins: list[Counter[str]] = field(default_factory=list)

    def add(self, seconds: float, what: str, count: int = 1) -> None:
        """Count events. Times must not decrease."""
        if not self.bins:
            self.start = seconds // self.width_s * self.width_s
        number = int((seconds - self.start) / self.width_s)
        while number >= BINS_MAX:
            pairs = zip(self.bins[::2], [*self.bins[1::2], Counter()], strict=False)
            self.bins = [a + b for a, b in pairs]
            self.width_s *= 2
            number = int((seconds - self.start) / self.width_s)
        while len(self.bins) <= number:
            self.bins.append(Counter())
        self.bins[number][what] += count


class Tally:
    """Accumulates the report from rows."""

    def __init__(self, *, names_max: int = NAMES_MAX) -> None:
        self.rows = 0
        self.first = self.last = ""
        """Times of the first and the last row."""
        self.still_held = 0
        """Grants that began but did not end in these rows. Set by `finish`."""
        self.operations: Counter[tuple[str, str]] = Counter()
        """By (operation, status)."""
        self.shards: Counter[int] = Counter()
        """Rows by shard. Empty for an unsharded cluster."""
        self.uses: BoundedTable[LockUsage] = BoundedTable(
            LockUsage, attrgetter("weight"), size_max=names_max
        )
        self.expired_owners: BoundedTable[list[int]] = BoundedTable(
            lambda: [0], lambda n: n[0], size_max=names_max
        )
        self.denied: BoundedTable[list[int]] = BoundedTable(
            lambda: [0], lambda n: n[0], size_max=names_max
        )
        """By (operation, status, owner or principal, address without its port)."""
        self.forced: list[Row] = []
        self.forced_count = 0
        self.holds: list[Interval] = []
        self.waits: list[Interval] = []
        self.hold_times: dict[int, int] = defaultdict(int)
        """A histogram, keyed by the least n for which the duration is under 2**n milliseconds."""
        self.wait_times: dict[int, int] = defaultdict(int)
        self.timeline = Timeline()
        self._now = datetime.min
        """`last`, parsed."""
        self._events: dict[str, int] = defaultdict(int)
        """What happened at that time and is not in the timeline yet."""
        self._open: dict[str, dict[int, _Start]] = {}
        """By resource and token: each holder's owner and start. An exclusive grant replaces those
        with no recorded end.
        """
        self._waiting: dict[tuple[str, int, int, int], _Start] = {}
        """By resource and acquire: the waiter's owner and start."""

    def add(self, rows: Sequence[Row]) -> None:
        """Consume rows by time. Holds and waits are paired by resource, which has one shard."""
        if rows and "shard" in rows[0]:
            self.shards.update(row["shard"] for row in rows)
        self.rows += len(rows)
        self.operations.update(map(_kind, rows))
        for row in rows:
            if row["time"] != self.last:
                self._advance(row["time"])
            handler = _HANDLERS.get(row["operation"])
            if handler is not None:
                handler(self, row)
            if row["status"] in DENIED and row["operation"] != COUNTED:
                who = row.get("owner") or row.get("principal") or ""
                host = (row.get("address") or "").rpartition(":")[0]
                self.denied[*_kind(row), who, host][0] += 1
        self._count_events()

    def finish(self) -> None:
        """Count unfinished holds and waits up to the last record, so that leaked locks show up."""
        held = [(resource, token) for resource, tokens in self._open.items() for token in tokens]
        self.still_held = len(held)
        for resource, token in held:
            self._ended({"resource": resource, "token": token}, OPEN)
        for waiter in list(self._waiting):
            self._waited(waiter, OPEN)

    def _advance(self, time: str) -> None:
        self._count_events()
        self.first = self.first or time
        self.last, self._now = time, datetime.fromisoformat(time)

    def _count_events(self) -> None:
        for what, count in self._events.items():
            self.timeline.add(self._now.timestamp(), what, count)
        self._events.clear()

    def _acquire(self, row: Row) -> None:
        status = row["status"]
        if status == "OK" and "repeated" not in row:
            self._begin(row)
        elif status == "HELD":
            self.uses[row["resource"]].refused += 1
            self._events["refused"] += 1
        elif status == "QUEUED":
            key = _waiter(row)
            if key not in self._waiting:
                self._waiting[key] = row["owner"], self.last, self._now
                self.uses[row["resource"]].queued += 1
                self._events["queued"] += 1

    def _begin(self, row: Row) -> None:
        resource = row["resource"]
        holder = {row["token"]: (row.get("owner", ""), self.last, self._now)}
        if "shared" in row or "limit" in row:
            self._open.setdefault(resource, {}).update(holder)
        else:
            self._open[resource] = holder
        self.uses[resource].granted += 1
        self._events["granted"] += 1

    def _served(self, row: Row) -> None:
        self._waited(_waiter(row), "granted" if row["operation"] == "grant" else "offered")
        # The time until an offer is accepted counts as part of the hold.
        self._begin(row)

    def _waited(self, waiter: tuple[str, int, int, int], end: str) -> None:
        waiting = self._waiting.pop(waiter, None)
        if waiting is None:
            return
        resource, (owner, since, began) = waiter[0], waiting
        ms = (self._now - began).total_seconds() * 1_000
        use = self.uses[resource]
        use.waited_ms += ms
        use.waited_max_ms = max(use.waited_max_ms, ms)
        _count((ms, resource, owner, since, end), self.wait_times, self.waits)

    def _ended(self, row: Row, end: str) -> None:
        resource = row["resource"]
        holders = self._open.get(resource)
        if holders is None:
            return
        holder = holders.pop(row["token"], None)
        if not holders or not ("shared" in row or "limit" in row or end == OPEN):
            del self._open[resource]
        if holder is None:
            return
        owner, since, began = holder
        ms = (self._now - began).total_seconds() * 1_000
        use = self.uses[resource]
        use.held_ms += ms
        if ms > use.held_max_ms:
            use.held_max_ms = ms
        _count((ms, resource, owner, since, end), self.hold_times, self.holds)

    def _release(self, row: Row) -> None:
        if row["status"] == "OK":
            self._ended(row, "released")

    def _refusals(self, row: Row) -> None:
        self.denied[*_kind(row), row.get("principal") or "", row["address"]][0] += row["count"]

    def _expire(self, row: Row) -> None:
        self._ended(row, "expired")
        self.uses[row["resource"]].expired += 1
        self.expired_owners[row.get("owner", "")][0] += 1
        self._events["expired"] += 1

    def _force(self, row: Row) -> None:
        if row["status"] == "OK":
            self.forced_count += 1
            owner, *_ = self._open.get(row["resource"], {}).get(row["token"], ("",))
            # From state machine version 6, the row has its own owner, which takes precedence.
            self.forced.append({"owner": owner, **row})
            del self.forced[:-FORCED_MAX]
            self._events["forced"] += 1


_HANDLERS: dict[str, Callable[[Tally, Row], None]] = {
    "acquire": Tally._acquire,
    "grant": Tally._served,
    "offer": Tally._served,
    "release": Tally._release,
    "expire": Tally._expire,
    "end": lambda tally, row: tally._ended(row, row.get("reason", "")),
    "timeout": lambda tally, row: tally._waited(_waiter(row), "its wait was over"),
    "wait_end": lambda tally, row: tally._waited(_waiter(row), row.get("reason", "")),
    "force_release": Tally._force,
    COUNTED: Tally._refusals,
}


def _count(
    interval: tuple[float, str, str, str, str], histogram: dict[int, int], longest: list[Interval]
) -> None:
    """Add the fields of an `Interval` to a histogram if it is over, and to a heap if it is long."""
    if interval[-1] != OPEN:
        histogram[int(interval[0]).bit_length()] += 1
    if len(longest) < LONGEST:
        heapq.heappush(longest, Interval(*interval))
    elif interval > longest[0]:
        heapq.heapreplace(longest, Interval(*interval))
