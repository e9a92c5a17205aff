"""Memory, CPU time and failover of a cluster that has many clients."""

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from bench.harness.cluster import STALL
from bench.harness.logs import FAILOVER_EVENTS, following, logged
from bench.harness.process import anonymous, cpu_s, statuses
from bench.harness.timeouts import within
from bench.interfaces.stage import Target
from bench.report.results import BenchError
from raftlock.client import AsyncClient, RaftlockError
from raftlock.client.net.connection import fetch_status

PROBE_EVERY_S = 0.01
QUIET_S, QUIET_SHARE = 0.5, 0.1
"""A cluster is quiet when no node has used that share of a core for that long."""
SERVICE_TIMEOUT_S = 60.0

type Result = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Nodes:
    """A cluster's nodes, the leader first."""

    target: Target
    endpoints: list[str]
    pids: list[int]
    term: int

    @classmethod
    async def of(cls, target: Target) -> Nodes:
        found = {one: await fetch_status(one, tls=target.tls) for one in target.cluster.endpoints}
        order = sorted(found, key=lambda one: found[one].role != "leader")
        return cls(target, order, [found[one].pid for one in order], found[order[0]].term)

    def memory(self) -> list[int]:
        return list(map(anonymous, self.pids))

    def grown(self, before: list[int], count: int) -> list[int]:
        """Return by how many bytes each node has grown for each of `count` clients."""
        return [
            round((now - then) / count) for now, then in zip(self.memory(), before, strict=True)
        ]

    async def cpu_s(self, during: Awaitable[object]) -> list[float]:
        """Return the CPU time that each node uses meanwhile."""
        before = list(map(cpu_s, self.pids))
        await during
        return [cpu_s(pid) - then for pid, then in zip(self.pids, before, strict=True)]

    async def until_quiet(self, timeout_s: float = 3.0) -> None:
        """Wait for the work after a start or a fill, such as a snapshot, to be over."""
        for _ in range(round(timeout_s / QUIET_S)):
            if max(await self.cpu_s(asyncio.sleep(QUIET_S))) < QUIET_S * QUIET_SHARE:
                return

    async def keep_alive_cost(
        self, answered: Callable[[], int], idle_s: list[float], seconds: float
    ) -> Result:
        """Measure the keep-alives under way, less the `idle_s` that the nodes take as long without."""
        before = answered()
        used_s = await self.cpu_s(asyncio.sleep(seconds))
        count = answered() - before
        if not count:
            raise BenchError("no keep-alive was answered: increase --seconds")
        if (await fetch_status(self.endpoints[0], tls=self.target.tls)).term != self.term:
            raise BenchError("the leader changed during a measurement: the machine is overloaded")
        net_s = [max(0.0, used - idle) for used, idle in zip(used_s, idle_s, strict=True)]
        return {
            "keep_alives_per_second": round(count / seconds),
            "keep_alive_us": [round(one / count * 1e6, 1) for one in net_s],
        }

    def longest_stall_ms(self, endpoints: list[str]) -> int:
        return round(max(self.target.cluster.metrics(one)[STALL] for one in endpoints) * 1e3)


@contextlib.asynccontextmanager
async def failover(nodes: Nodes) -> AsyncIterator[Result]:
    """Kill the leader, and run the block once there is service again.

    One more client takes locks throughout. The result is complete after the block.
    """
    survivors = nodes.endpoints[1:]
    result: Result = {"stall_before_ms": nodes.longest_stall_ms(nodes.endpoints)}
    granted_at: list[float] = []
    errors: list[str] = []

    async def probe(client: AsyncClient) -> None:
        while True:
            try:
                async with client.lock(f"probe:{len(granted_at)}:{len(errors)}"):
                    granted_at.append(time.monotonic())
            except RaftlockError as error:
                errors.append(str(error))
            await asyncio.sleep(PROBE_EVERY_S)

    async def grants(count: int) -> None:
        wanted = len(granted_at) + count
        async with within(SERVICE_TIMEOUT_S, "a grant"):
            while len(granted_at) < wanted:  # noqa: ASYNC110
                await asyncio.sleep(PROBE_EVERY_S)

    async with AsyncClient(nodes.endpoints) as client:
        probing = asyncio.create_task(probe(client))
        try:
            await grants(1)
            killed_at = time.time()
            os.kill(nodes.pids[0], signal.SIGKILL)
            # The first may have been granted before the kill.
            await grants(2)
            yield result
            await grants(1)
        finally:
            probing.cancel()
    term = max(status.term for status in (await statuses(survivors)).values())
    result |= {
        "gap_ms": round(max(later - earlier for earlier, later in pairwise(granted_at)) * 1e3),
        "said": following(logged(nodes.target.cluster.folder, FAILOVER_EVENTS), killed_at, 60),
        "probe_errors": errors,
        "elections": term - nodes.term,
        "longest_stall_ms": nodes.longest_stall_ms(survivors),
    }
