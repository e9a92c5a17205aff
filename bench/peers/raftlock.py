"""raftlock as one of the compared systems: three nodes with the audit log and metrics on."""

import asyncio
import contextlib
import random
import sys
from collections.abc import Iterator, Sequence
from importlib.metadata import version
from pathlib import Path

from bench.harness.servers import (
    LOOPBACK,
    Place,
    Refused,
    Running,
    free_ports,
    servers,
    until_ready,
)
from bench.loads.checked import Load, Observations, lost
from bench.loads.closed_loop import Result, Shape, measure
from bench.loads.waiters import Waiter
from bench.peers.base import NODES
from bench.stats.gaps import Probe
from raftlock.admin.bootstrap import BootstrapError, bootstrap
from raftlock.client import AsyncClient, Lock, Unavailable
from raftlock.client.net.connection import fetch_status
from raftlock.loadgen.load import LEASE_TTL_MS, find_leader

WAIT_S = 60.0
STATUS_TIMEOUT_S = 1.0


@contextlib.contextmanager
def nodes(
    folder: Path, places: Sequence[Place], *, gateways: bool = False, redis: bool = False
) -> Iterator[Running]:
    """Run a new cluster. With `gateways`, its addresses are those of etcd's API."""
    ports = iter(free_ports(5 * NODES))
    client, peer, http, etcd, resp = (
        [f"{place.host}:{next(ports)}" for place in places] for _ in range(5)
    )
    commands = [
        [
            *places[i].prefix, sys.executable, "-m", "raftlock.cli.main", "server",
            "--node-id", str(i + 1), "--data-dir", str(folder / f"node-{i + 1}"),
            "--client", client[i], "--peer", peer[i], "--http", http[i],
            *(("--etcd", etcd[i]) if gateways else ()),
            *(("--redis", resp[i]) if redis else ()),
            "--insecure",  # in its own network namespace a node is not on loopback
        ]
        for i in range(NODES)
    ]  # fmt: skip

    async def begin() -> None:
        members = {i + 1: address for i, address in enumerate(peer)}
        try:
            await asyncio.to_thread(bootstrap, members, wait_s=0.5)
        except BootstrapError as error:
            raise Refused(str(error)) from error

    with servers(commands, folder) as started:
        asyncio.run(until_ready(begin, Raftlock.name))
        asyncio.run(find_leader(client))
        yield Running(etcd if gateways else client, started, http, resp if redis else ())


class RaftlockWaiter:
    _held: Lock

    def __init__(self, address: str, name: str) -> None:
        self._client = AsyncClient([address])
        self._client.start()
        self._name = name

    async def lock(self) -> None:
        held = await self._client.acquire(self._name, ttl=LEASE_TTL_MS / 1_000, wait=WAIT_S)
        if held is None:
            raise TimeoutError(f"{self._name} was not free within {WAIT_S:g} s")
        self._held = held

    async def unlock(self) -> None:
        await self._held.release()

    async def close(self) -> None:
        await self._client.close()


class Raftlock:
    name = "raftlock"
    differs = "three nodes, fsync on a quorum before each answer; fencing tokens, fair queues; audit log and metrics on"
    recipe = "a FIFO queue on the leader"
    warm_up_s = 1.0
    rehearsals = 0

    def __init__(self) -> None:
        self.version = self.pinned = version("raftlock")
        self.seen = Observations()

    def missing(self) -> str | None:
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        """Run a new cluster, forgetting what clients observed on the previous one."""
        self.seen = Observations()
        with nodes(folder, places) as running:
            yield running

    async def measure(self, leader: str, shape: Shape, seconds: float) -> Result:
        return await measure(leader, shape, seconds)

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:
        return [RaftlockWaiter(leader, name) for _ in range(count)]

    async def role(self, address: str) -> bool | None:
        try:
            status = await fetch_status(address, timeout=STATUS_TIMEOUT_S)
        except OSError, TimeoutError, Unavailable:
            return None
        return status.role == "leader" if status.healthy else None

    async def run_probe(self, running: Running, probe: Probe, clients: int) -> None:
        await Load(probe, self.seen).run(running.addresses, clients, random.Random())

    async def violations(self, running: Running) -> list[str]:
        """Return the probe's safety violations, after checking that all kept locks are still held."""
        missing = await lost(running.addresses, self.seen.kept)
        return [*self.seen.violations, *(f"acknowledged and lost: {name}" for name in missing)]

    async def coverage(self, running: Running) -> dict[str, int]:
        """Return how much was checked, and the term: any excess over the faults is extra elections."""
        status = await fetch_status(await find_leader(running.addresses))
        return {"answers": self.seen.answers, "kept": len(self.seen.kept), "term": status.term}
