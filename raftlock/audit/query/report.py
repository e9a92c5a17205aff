"""Aggregates rows into a usage report: hot locks, long holds and waits, expiries and denials.

Memory is bounded by the open grants and waits, plus tables of limited size. When a table overflows,
its least used names are dropped and the report says so.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import datetime
from operator import itemgetter
from typing import Any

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
_WAITER = ("resource", "session", "slot", "n")
_waiter = itemgetter(*_WAITER)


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


@dataclass(frozen=True, slots=True, order=True)
class Interval:
    """A long hold or wait."""

    ms: float
    resource: str
    owner: str
    since: str
    end: str


class BoundedTable[Value]:
    """A bounded `defaultdict` that drops the entries of least weight."""

    def __init__(
        self, make: Callable[[], Value], weight: Callable[[Value], float], *, size_max: int
    ) -> None:
        self._make, self._weight, self._size_max = make, weight, size_max
        self._values: dict[Any, Value] = {}
        self.cut = False
        """Whether entries were dropped, so that the remaining counts may be too low."""

    def __getitem__(self, name: Any) -> Value:
        """Return the value of a name, creating it if needed."""
        found = self._values.get(name)
        if found is None:
            if len(self._values) >= 2 * self._size_max:
                self._values = dict(self.top(self._size_max))
                self.cut = True
            found = self._values[name] = self._make()
        return found

    def top(
        self, count: int, by: Callable[[Value], float] | None = None
    ) -> list[tuple[Any, Value]]:
        """Return the `count` entries of greatest weight, omitting those of weight 0."""
        key = by or self._weight
        found = heapq.nlargest(count, self._values.items(), key=lambda item: key(item[1]))
        return [(name, value) for name, value in found if key(value) > 0]

    def __len__(self) -> int:
        return len(self._values)


@dataclass(slots=True)
class Timeline:
    """Counts over time in at most BINS_MAX bins, whose width doubles as needed."""

    start: float = 0.0
    width_s: float = 1.0
    bins: list[Counter[str]] = field(default_factory=list)

    def add(self, seconds: float, what: str) -> None:
        """Count an event. Times must not decrease."""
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
        self.bins[number][what] += 1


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
        self.uses: BoundedTable[LockUsage] = BoundedTable(
            LockUsage, lambda use: use.weight, size_max=names_max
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
        self.hold_times: Counter[int] = Counter()
        """A histogram, keyed by the bit length of the duration in milliseconds."""
        self.wait_times: Counter[int] = Counter()
        self.timeline = Timeline()
        self._open: dict[str, dict[int, tuple[str, str]]] = {}
        """By resource and token: each holder's owner and start. An exclusive grant replaces those
        with no recorded end.
        """
        self._waiting: dict[tuple[str, int, int, int], tuple[str, str]] = {}
        """By resource and acquire: the waiter's owner and start."""

    def add(self, rows: Iterable[Row]) -> None:
        """Consume rows in log order."""
        for row in rows:
            self.rows += 1
            self.first = self.first or row["time"]
            self.last = row["time"]
            operation, status = row["operation"], row["status"]
            self.operations[operation, status] += 1
            handler = _HANDLERS.get(operation)
            if handler is not None:
                handler(self, row)
            if operation == COUNTED:
                who = row.get("principal") or ""
                self.denied[operation, status, who, row["address"]][0] += row["count"]
            elif status in DENIED:
                who = row.get("owner") or row.get("principal") or ""
                host = (row.get("address") or "").rpartition(":")[0]
                self.denied[operation, status, who, host][0] += 1

    def finish(self) -> None:
        """Count unfinished holds and waits up to the last record, so that leaked locks show up."""
        held = [(resource, token) for resource, tokens in self._open.items() for token in tokens]
        self.still_held = len(held)
        for resource, token in held:
            self._ended({"resource": resource, "token": token, "time": self.last}, OPEN)
        for key in list(self._waiting):
            self._waited({**dict(zip(_WAITER, key, strict=True)), "time": self.last}, OPEN)

    def _count_event(self, row: Row, what: str) -> None:
        self.timeline.add(datetime.fromisoformat(row["time"]).timestamp(), what)

    def _acquire(self, row: Row) -> None:
        status = row["status"]
        if status == "OK" and not row.get("repeated"):
            self._begin(row)
        elif status == "HELD":
            self.uses[row["resource"]].refused += 1
            self._count_event(row, "refused")
        elif status == "QUEUED":
            key = _waiter(row)
            if key not in self._waiting:
                self._waiting[key] = row["owner"], row["time"]
                self.uses[row["resource"]].queued += 1
                self._count_event(row, "queued")

    def _begin(self, row: Row) -> None:
        holder = {row["token"]: (row.get("owner", ""), row["time"])}
        if "shared" in row or "limit" in row:
            self._open.setdefault(row["resource"], {}).update(holder)
        else:
            self._open[row["resource"]] = holder
        self.uses[row["resource"]].granted += 1
        self._count_event(row, "granted")

    def _offer(self, row: Row) -> None:
        self._waited(row, "offered")
        # The time until the offer is accepted counts as part of the hold.
        self._begin(row)

    def _waited(self, row: Row, end: str) -> None:
        waiting = self._waiting.pop(_waiter(row), None)
        if waiting is None:
            return
        resource, (owner, since) = row["resource"], waiting
        ms = _ms(since, row["time"])
        use = self.uses[resource]
        use.waited_ms += ms
        use.waited_max_ms = max(use.waited_max_ms, ms)
        if end != OPEN:
            self.wait_times[_power(ms)] += 1
        _keep(self.waits, Interval(ms, resource, owner, since, end))

    def _ended(self, row: Row, end: str) -> None:
        resource = row["resource"]
        holders = self._open.get(resource, {})
        holder = holders.pop(row["token"], None)
        if not holders or not ("shared" in row or "limit" in row or end == OPEN):
            self._open.pop(resource, None)
        if holder is None:
            return
        owner, since = holder
        ms = _ms(since, row["time"])
        use = self.uses[resource]
        use.held_ms += ms
        use.held_max_ms = max(use.held_max_ms, ms)
        if end != OPEN:
            self.hold_times[_power(ms)] += 1
        _keep(self.holds, Interval(ms, resource, owner, since, end))

    def _release(self, row: Row) -> None:
        if row["status"] == "OK":
            self._ended(row, "released")

    def _expire(self, row: Row) -> None:
        self._ended(row, "expired")
        self.uses[row["resource"]].expired += 1
        self.expired_owners[row.get("owner", "")][0] += 1
        self._count_event(row, "expired")

    def _force(self, row: Row) -> None:
        if row["status"] == "OK":
            self.forced_count += 1
            owner, _ = self._open.get(row["resource"], {}).get(row["token"], ("", ""))
            # From state machine version 6, the row has its own owner, which takes precedence.
            self.forced.append({"owner": owner, **row})
            del self.forced[:-FORCED_MAX]
            self._count_event(row, "forced")


_HANDLERS: dict[str, Callable[[Tally, Row], None]] = {
    "acquire": Tally._acquire,
    "offer": Tally._offer,
    "release": Tally._release,
    "expire": Tally._expire,
    "end": lambda tally, row: tally._ended(row, row.get("reason", "")),
    "timeout": lambda tally, row: tally._waited(row, "its wait was over"),
    "wait_end": lambda tally, row: tally._waited(row, row.get("reason", "")),
    "force_release": Tally._force,
}


def _ms(since: str, until: str) -> float:
    delta = datetime.fromisoformat(until) - datetime.fromisoformat(since)
    return delta.total_seconds() * 1_000


def _power(ms: float) -> int:
    """Return a duration's histogram bucket: the least n with ms < 2**n."""
    return max(0, int(ms).bit_length())


def _keep(longest: list[Interval], one: Interval) -> None:
    if len(longest) < LONGEST:
        heapq.heappush(longest, one)
    elif one > longest[0]:
        heapq.heapreplace(longest, one)
