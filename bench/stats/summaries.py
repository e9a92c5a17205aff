"""Percentiles, confidence intervals, fairness and FIFO order."""

import itertools
import math
import statistics
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from hdrh.histogram import HdrHistogram

LATENCY_US_MAX = 600_000_000
SIGNIFICANT_DIGITS = 3
STUDENT_T = {1: 12.706, 2: 4.303, 3: 3.182, 4: 2.776, 5: 2.571, 7: 2.365, 9: 2.262, 19: 2.093}
"""Two-sided 95% values by degrees of freedom. In between, the next lower entry errs on the wide side."""


def latency_summary(seconds: Iterable[float]) -> dict[str, float]:
    """Return the count, and the mean, percentiles (three digits) and exact maximum in milliseconds."""
    histogram = HdrHistogram(1, LATENCY_US_MAX, SIGNIFICANT_DIGITS)
    total = 0.0
    number = 0
    longest = 0.0
    for value in seconds:
        number += 1
        total += value
        longest = max(longest, value)
        histogram.record_value(min(LATENCY_US_MAX, max(1, round(value * 1e6))))
    if not number:
        return dict.fromkeys(
            ("p50_ms", "p90_ms", "p99_ms", "p99_9_ms", "mean_ms", "max_ms"), 0.0
        ) | {"count": 0}
    # A histogram bucket may end above the true maximum.
    longest_ms = round(longest * 1e3, 3)
    percentiles = {"p50_ms": 50.0, "p90_ms": 90.0, "p99_ms": 99.0, "p99_9_ms": 99.9}
    return {
        "count": number,
        "mean_ms": round(total / number * 1e3, 3),
        **{
            name: min(longest_ms, histogram.get_value_at_percentile(of) / 1e3)
            for name, of in percentiles.items()
        },
        "max_ms": longest_ms,
    }


def mean_ratio(ratios: Sequence[float]) -> tuple[float, float | None, float | None]:
    """Return the geometric mean of independent ratios and its 95% interval (None for one ratio)."""
    logs = [math.log(ratio) for ratio in ratios]
    mean = math.exp(statistics.fmean(logs))
    if len(logs) == 1:
        return round(mean, 3), None, None
    t = STUDENT_T[max(freedom for freedom in STUDENT_T if freedom < len(logs))]
    spread = math.exp(t * statistics.stdev(logs) / math.sqrt(len(logs)))
    return round(mean, 3), round(mean / spread, 3), round(mean * spread, 3)


def median_interval(values: Sequence[float]) -> tuple[float, float]:
    """Return a distribution-free 95% interval for the median (sign test). Needs six values."""
    size, ordered = len(values), sorted(values)
    tails = itertools.accumulate(math.comb(size, below) / 2**size for below in range(size))
    rank = sum(tail <= 0.025 for tail in tails)
    if not rank:
        raise ValueError(f"an interval of a median needs 6 values or more, not {size}")
    return ordered[rank - 1], ordered[-rank]


def jain(shares: Sequence[float]) -> float:
    """Return Jain's fairness index: 1 if all shares are equal, 1/n if one client has everything."""
    squares = sum(share * share for share in shares)
    return sum(shares) ** 2 / (len(shares) * squares) if squares else 1.0


class Served(NamedTuple):
    """An acquire that waited and was granted. Times are in seconds on the client's clock."""

    token: int
    sent_at: float
    queued_at: float
    """When the client learned that it was in the queue."""


def overtaken(served: Iterable[Served]) -> int:
    """Count FIFO violations: acquires granted after one that was sent when they were already queued.

    Requests that are in flight together are concurrent, and may be granted in any order.
    """
    count = 0
    latest_sent = -math.inf
    for one in sorted(served):
        count += one.queued_at < latest_sent
        latest_sent = max(latest_sent, one.sent_at)
    return count
