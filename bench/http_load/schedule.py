"""The load, and when each of its requests is due. Nothing here depends on an answer."""

import math
import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

FULL_RATE, FULL_CALLERS = 66_667, 2_000_000
"""The load of which a run is a share."""
READS = 0.05
"""The share of operations that read a lock."""
ABANDONED, CONTENDED = 0.01, 0.02
"""The shares of acquires whose lease is left to expire, and that ask for one of HOT_NAMES."""
HOT_NAMES = tuple(f"job:{number}" for number in range(4))
HOLDS = 0.87, 0.97
"""The range of holds as shares of `hold_s`, so that one as long as the TTL needs no renewal."""
BURST_FACTOR, BURST_SHARE = 3, 0.1
"""The rate in a burst, and the share of the measured time that all bursts take."""
BURST_HOLD_S = 0.2
"""A burst's additional locks are held briefly, or their releases would be a second burst."""
FAULTS = {"gateway": 1 / 3, "leader": 2 / 3}
"""What can be killed, and at which share of the measured time."""
DOWN_S, RECOVERY_S = 3, 5
"""A killed process is restarted after the first, and the fault's phase lasts for both."""
WARM_UP, STEADY, BURST, FAULT = "warm-up", "steady", "burst", "fault"
_NAME_STEP, _NAMES = 387_420_489, 10**9
"""These are coprime, so multiples of the step are scattered and do not repeat."""


@dataclass(frozen=True)
class Load:
    """What to run. A warm-up of `hold_s` fills the lock table before the measured `seconds`."""

    rate: float = 200.0
    """Acquires, releases and reads per second. Renewals come on top."""
    seconds: int = 600
    ttl_s: float = 30.0
    hold_s: float = 30.0
    """If it exceeds the TTL, each caller renews all its locks in one request."""
    renewals_per_ttl: float = 3.0
    bursts: int = 3
    callers: int | None = None
    """By default, in proportion to the rate."""
    kill: tuple[str, ...] = ()
    """Some of FAULTS."""
    settings: Mapping[str, str] = field(default_factory=dict)

    @property
    def population(self) -> int:
        return self.callers or max(1, round(self.rate / FULL_RATE * FULL_CALLERS))

    @property
    def warm_up_s(self) -> int:
        return math.ceil(self.hold_s)

    @property
    def kills(self) -> dict[int, str]:
        """Return what is killed, by the second of the run."""
        return {self.warm_up_s + int(self.seconds * FAULTS[what]): what for what in self.kill}

    def phases(self) -> list[str]:
        """Return the phase of each second of the run."""
        phases = [WARM_UP] * self.warm_up_s + [STEADY] * self.seconds
        spans = []
        for number in range(self.bursts):
            length = math.ceil(self.seconds * BURST_SHARE / self.bursts)
            middle = self.warm_up_s + self.seconds * (number + 0.5) / self.bursts
            spans.append((BURST, int(middle - length / 2), length))
        spans += [(FAULT, second, DOWN_S + RECOVERY_S) for second in self.kills]
        for phase, first, length in spans:
            for second in range(first, min(first + length, len(phases))):
                phases[second] = phase
        return phases


class Arrival(NamedTuple):
    """An acquire, or a read if it has no name."""

    due_s: float
    caller: int = 0
    name: str = ""
    hold_s: float = math.inf
    """Infinite if the lease is left to expire."""


def arrivals(load: Load, seed: int = 0) -> Iterator[Arrival]:
    """Yield the acquires and reads as a Poisson process. The callers take turns."""
    rng, numbers = random.Random(seed), count()
    # With this hold a hot name is taken half of the time, and a refused acquire has no release.
    acquires = load.rate * (1 - READS) / (2 - ABANDONED - CONTENDED / 2)
    hot_hold_s = min(len(HOT_NAMES) / (acquires * CONTENDED), load.ttl_s / 2)
    rate = acquires + load.rate * READS
    for second, phase in enumerate(load.phases()):
        factor, due_s = BURST_FACTOR if phase == BURST else 1, float(second)
        while (due_s := due_s + rng.expovariate(rate * factor)) < second + 1:
            if rng.random() * rate > acquires:
                yield Arrival(due_s)
                continue
            number, kind = next(numbers), rng.random()
            name = f"order:{number * _NAME_STEP % _NAMES:09d}"
            if kind < CONTENDED:
                name, hold_s = rng.choice(HOT_NAMES), hot_hold_s
            elif kind < CONTENDED + ABANDONED:
                hold_s = math.inf
            elif rng.random() * factor > 1:
                hold_s = BURST_HOLD_S
            else:
                hold_s = load.hold_s * rng.uniform(*HOLDS)
            yield Arrival(due_s, number % load.population, name, hold_s)
