"""Simulated time: the event queue, the random streams and the trace of a run.

The seed alone determines the order of all events.
"""

import hashlib
import heapq
import random
from collections.abc import Callable

from tests.verification.sim.situations import Situations

RECENT_MAX = 2_000


class World:
    """The clock and the event queue of one simulated run. Times are microseconds since its start."""

    def __init__(self, seed: int, *, keep_all: bool = False) -> None:
        """With `keep_all`, keep the whole trace instead of only its last lines."""
        self.seed = seed
        self.rng = self.stream("world")
        self.now_us = 0
        self.events = 0
        self.situations = Situations()
        self.saw = self.situations.saw
        self._queue: list[tuple[int, int, Callable[[], object]]] = []
        self._sequence = 0
        self._trace = hashlib.blake2b(digest_size=16)
        self._keep_all = keep_all
        self.recent: list[str] = []

    def stream(self, name: str) -> random.Random:
        """Return an independent random stream for one component.

        One component's draws do not affect another's, so a run with a fault removed stays close to
        the original, which shrinking relies on. The seed is a string, and does not depend on
        PYTHONHASHSEED.
        """
        return random.Random(f"{self.seed}/{name}")

    def at(self, time_us: int, action: Callable[[], object]) -> None:
        """Schedule `action` at `time_us`, or now if that has passed."""
        self._sequence += 1
        now_us = self.now_us
        at_us = time_us if time_us > now_us else now_us
        heapq.heappush(self._queue, (at_us, self._sequence, action))

    def after(self, delay_us: int, action: Callable[[], object]) -> None:
        """Schedule `action` after `delay_us`."""
        self.at(self.now_us + delay_us, action)

    def run(self, until_us: int) -> None:
        """Run all events up to `until_us`."""
        queue = self._queue
        pop = heapq.heappop
        while queue and queue[0][0] <= until_us:
            self.now_us, _, action = pop(queue)
            self.events += 1
            action()
        self.now_us = until_us

    def run_until(self, reached: Callable[[], bool], *, limit_us: int, step_us: int) -> bool:
        """Run until `reached`, polled every `step_us`, is true.

        Return False if `limit_us` passes first.
        """
        end_us = self.now_us + limit_us
        while not reached():
            if self.now_us >= end_us:
                return False
            self.run(min(end_us, self.now_us + step_us))
        return True

    def note(self, text: str) -> None:
        """Add a line to the trace, which is hashed to check determinism and shown after a failure."""
        line = f"{self.now_us / 1e6:.6f} {text}"
        self._trace.update(line.encode())
        self.recent.append(line)
        if len(self.recent) > RECENT_MAX and not self._keep_all:
            del self.recent[: RECENT_MAX // 2]

    def trace_hash(self) -> str:
        """Return a hash of the trace and of the number of events."""
        whole = self._trace.copy()
        whole.update(str(self.events).encode())
        return whole.hexdigest()
