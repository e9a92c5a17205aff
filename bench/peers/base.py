"""What a driver provides, and the logic that all drivers share."""

import asyncio
import time
from array import array
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from itertools import count
from pathlib import Path
from typing import Protocol, runtime_checkable

from bench.harness.servers import LOOPBACK, Place, Refused, Running
from bench.loads.closed_loop import WARM_UP_S, Result, Shape, result_of
from bench.loads.waiters import Waiter
from bench.stats.gaps import Probe
from raftlock.loadgen.load import Tally

NODES = 3
PROBE_WORKERS = 4
PROBE_PACE_S = 0.001
RETRY_AFTER_S = 0.01


class Peer(Protocol):
    """A system under test: raftlock, or one to compare it with."""

    name: str
    version: str
    """The versions of the server and its client library; set by `missing`."""
    pinned: str
    """The required prefix of the server's version."""
    differs: str
    """What the same workload guarantees on this system."""
    recipe: str
    """How its clients wait for a lock."""
    warm_up_s: float
    """How long it needs load before it reaches its full speed."""
    rehearsals: int
    """How many unmeasured runs it needs of a workload that the warm-up does not cover."""

    def missing(self) -> str | None:
        """Say what is not installed and how to get it, or return None."""

    def running(
        self, folder: Path, places: Sequence[Place] = LOOPBACK
    ) -> AbstractContextManager[Running]:
        """Run the servers with their data in `folder`. Raise RuntimeError if they do not start."""

    async def measure(self, leader: str, shape: Shape, seconds: float) -> Result:
        """Run a closed loop of acquires and releases."""

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:
        """Connect clients that will contend for the named lock."""


@runtime_checkable
class Replicated(Peer, Protocol):
    """A system that survives the loss of a node."""

    async def role(self, address: str) -> bool | None:
        """Return whether a node leads; None if it does not answer or knows no leader."""

    async def run_probe(self, running: Running, probe: Probe, clients: int) -> None:
        """Acquire and release until the probe is over, recording each client's grants."""


class PeerTally(Tally):
    """A tally for drivers that learn of one operation at a time."""

    def __init__(self) -> None:
        super().__init__(statuses=Counter())

    def record(self, latency_s: float, error: str | None = None) -> None:
        if error is None:
            self.operations += 1
            self.latencies.append(latency_s)
        else:
            self.statuses[error] += 1

    async def measure(self, seconds: float) -> Result:
        """Let the running load warm up, then count for `seconds`. Errors count from the start."""
        await asyncio.sleep(WARM_UP_S)
        self.operations, self.latencies = 0, array("d")
        began = time.perf_counter()
        await asyncio.sleep(seconds)
        return result_of(self, time.perf_counter() - began)


async def probe_client[Grant](
    probe: Probe,
    prefix: str,
    acquire: Callable[[str], Awaitable[Grant]],
    release: Callable[[str, Grant], Awaitable[object]],
) -> None:
    """Run one client of a probe. `acquire` and `release` may raise Refused."""
    trace, numbers = probe.trace(), count()

    async def work() -> None:
        while not probe.over.is_set():
            # A new name for each attempt: an unanswered one may have taken the last name.
            name = f"{prefix}{next(numbers)}"
            try:
                grant = await acquire(name)
                trace.granted_at.append(time.monotonic())
                await release(name, grant)
            except Refused:
                probe.refused += 1
                await asyncio.sleep(RETRY_AFTER_S)
            await asyncio.sleep(PROBE_PACE_S)

    async with asyncio.TaskGroup() as group:
        for _ in range(PROBE_WORKERS):
            group.create_task(work())
