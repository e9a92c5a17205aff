"""A histogram of integers, cheap enough for the hot path: it takes no lock and reads no clock."""

from bisect import bisect_left
from collections.abc import Sequence

DURATION_US = (
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000,
)  # fmt: skip
"""Bucket bounds for durations, from a fast fsync to the longest wait for a leader."""
LOCK_US = tuple(
    ms * 1_000
    for ms in (1, 5, 25, 100, 250, 1_000, 2_500, 10_000, 30_000, 60_000, 300_000, 900_000, 3_600_000, 21_600_000, 86_400_000)
)  # fmt: skip
"""Bucket bounds for holds and waits, from one commit to a day."""
COUNT = (1, 2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 16_384)
SIZE = tuple(64 << (2 * step) for step in range(9))
"""Bucket bounds for sizes, from 64 B to 4 MiB."""


class Histogram:
    """Counts of observations per bucket, with their number and sum."""

    __slots__ = ("bounds", "count", "counts", "total")

    def __init__(self, bounds: Sequence[int]) -> None:
        self.bounds = tuple(bounds)
        self.counts = [0] * (len(bounds) + 1)
        """The count of each bucket, not cumulative. The last is for values above all bounds."""
        self.count = 0
        self.total = 0

    def observe(self, value: int) -> None:
        """Count one observation."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.count += 1
        self.total += value

    def observe_ages(self, starts: list[int], now: int) -> None:
        """Count `now - start` for each start. It sorts them, to take one step per bucket, not per value."""
        starts.sort()
        left = len(starts)
        self.count += left
        self.total += now * left - sum(starts)
        while left:
            bucket = bisect_left(self.bounds, now - starts[left - 1])
            is_last = bucket == len(self.bounds)
            older = 0 if is_last else bisect_left(starts, now - self.bounds[bucket])
            self.counts[bucket] += left - older
            left = older

    def since(self, earlier_counts: Sequence[int]) -> Histogram:
        """Return the observations since `counts` was copied, without their sum."""
        recent = Histogram(self.bounds)
        recent.counts = [now - then for now, then in zip(self.counts, earlier_counts, strict=True)]
        recent.count = sum(recent.counts)
        return recent

    def quantile(self, share: float) -> int | None:
        """Estimate a quantile as Prometheus does, linearly within its bucket. None if it is empty."""
        rank, low = share * self.count, 0
        for high, count in zip(self.bounds, self.counts, strict=False):
            if count and rank <= count:
                return round(low + (high - low) * rank / count)
            rank, low = rank - count, high
        return low if self.count else None

    def cumulative(self, unit: float) -> list[tuple[str, float]]:
        """Return Prometheus buckets: (bound times `unit`, cumulative count), ending with +Inf."""
        found: list[tuple[str, float]] = []
        seen = 0
        for bound, count in zip(self.bounds, self.counts, strict=False):
            seen += count
            found.append((f"{bound * unit:.10g}", seen))
        return [*found, ("+Inf", seen + self.counts[-1])]
