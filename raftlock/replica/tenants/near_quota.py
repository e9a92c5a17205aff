"""Finds the few principals that are nearest to their quotas, for the metrics and `top`.

It reads the counts in the background, a slice at a time. So it adds nothing to a request, and also
finds a principal that has been silent since a failover or since its quota was lowered.
"""

from collections.abc import Iterator
from heapq import nlargest

from raftlock.replica.access.quotas import Quotas
from raftlock.replica.tenants.usage import Usage
from raftlock_wire.quotas import NEAR_RATIO

NEAREST_MAX = 10
"""For each quota, however many principals are near it."""
REVIEW_SLICE = 1_000
"""A slice ends once it has passed this many principals."""
LOOKUP_WORK = 4
"""Looking up a quota counts as this many more."""
REVIEW_PAUSE_US = 2_000_000

type Nearest = list[tuple[float, str]]
"""(usage divided by the limit, principal), the highest first."""


class NearQuota:
    """The principals that had used NEAR_RATIO of a quota at its last review."""

    def __init__(self) -> None:
        self.by_quota: dict[str, Nearest] = {}
        self._reviewed: tuple[Usage, Quotas] | None = None
        self._slices: Iterator[bool] = iter(())
        self._next_us = 0

    def principals(self) -> set[str]:
        """Return those that are near any quota."""
        return {principal for nearest in self.by_quota.values() for _, principal in nearest}

    def review(self, usage: Usage, quotas: Quotas, now_us: int) -> None:
        """Review another slice of the principals, unless the last pass has just ended."""
        if self._reviewed != (usage, quotas) or now_us >= self._next_us:
            self._reviewed, self._slices = (usage, quotas), self._pass(usage, quotas)
            self._next_us = now_us + REVIEW_PAUSE_US
        if next(self._slices, False):
            self._next_us = now_us + REVIEW_PAUSE_US

    def _pass(self, usage: Usage, quotas: Quotas) -> Iterator[bool]:
        counted = {"locks": usage.locks, "waiters": usage.waiters, "sessions": usage.sessions}
        seen = 0
        for name, counts in counted.items():
            limits = [most for rule in quotas.rules if (most := rule.limits.get(name)) is not None]
            nearest: Nearest = []
            # Shards change between slices, so each is read only when its turn comes.
            for shard in filter(None, counts.shards if limits else ()):
                # Looking up a quota is slow, so skip those that even the lowest would not rank.
                lowest = min(limits) or 1
                bar = nearest[-1] if len(nearest) == NEAREST_MAX else (NEAR_RATIO, "")
                for principal in [p for p, count in shard.items() if (count / lowest, p) >= bar]:
                    limit = getattr(quotas.of(principal), name)
                    if limit is not None and (ratio := counts[principal] / (limit or 1)) >= bar[0]:
                        nearest.append((ratio, principal))
                    if (seen := seen + LOOKUP_WORK) >= REVIEW_SLICE:
                        seen = 0
                        yield True
                nearest = nlargest(NEAREST_MAX, nearest)
                if (seen := seen + len(shard)) >= REVIEW_SLICE:
                    seen = 0
                    yield True
            self.by_quota[name] = nearest
