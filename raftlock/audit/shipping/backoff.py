"""Retry delays for the shipper."""

import random

BACKOFF_FIRST_S = 0.5
BACKOFF_MAX_S = 15.0


class Backoff:
    """Exponential backoff with full jitter."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self.failures = 0

    def next_s(self) -> float:
        """Count a failure and return the wait."""
        limit = min(BACKOFF_MAX_S, BACKOFF_FIRST_S * 2 ** min(self.failures, 16))
        self.failures += 1
        return self._rng.uniform(0, limit)

    def reset(self) -> None:
        """Forget the failures after a success."""
        self.failures = 0
