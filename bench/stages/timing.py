"""CPU time by stage."""

import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

LEADER, FOLLOWER = "leader", "follower"


class Stopwatch:
    """The fastest time per operation of each stage, over the laps so far."""

    def __init__(self) -> None:
        self.least_us: dict[tuple[str, str], float] = {}
        """By node and stage."""
        self._lap_ns: Counter[tuple[str, str]] = Counter()

    @contextmanager
    def __call__(self, node: str, stage: str) -> Iterator[None]:
        """Add the block's CPU time to the current lap."""
        began = time.thread_time_ns()
        yield
        self._lap_ns[node, stage] += time.thread_time_ns() - began

    def end_lap(self, operations: int) -> None:
        for key, took_ns in self._lap_ns.items():
            each_us = took_ns / 1e3 / operations
            self.least_us[key] = min(each_us, self.least_us.get(key, each_us))
        self._lap_ns.clear()
