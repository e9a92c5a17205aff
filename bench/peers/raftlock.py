"""raftlock itself, as one of the systems that are compared: three nodes as a user runs them, with audit and metrics."""

import asyncio
import contextlib
import random
import sys
from collections.abc import Iterator, Sequence
from importlib.metadata import version
from pathlib import Path
from typing import Any

from bench.gaps import Probe
from bench.peers.base import (
    LEASE_MS,
    LOOPBACK,
    Place,
    Running,
    Waiter,
    free_ports,
    servers,
    until_ready,
)
from bench.promises import Load, Seen, lost
from bench.throughput import measure
from raftlock.client import AsyncClient, Lock, Unavailable
from raftlock.client.async_client import fetch_status
from raftlock.client.load import find_leader
from raftlock.server.bootstrap import BootstrapError, bootstrap

NODES = 3
WAIT_S = 60.0
STATUS_TIMEOUT_S = 1.0


class RaftlockWaiter:
    """An `AsyncClient` that wants one lock."""

    _held: Lock

    def __init__(self, address: str, name: str) -> None:
        self._client = AsyncClient([address])
        self._client.start()
        self._name = name

    async def lock(self) -> None:
        """See Waiter."""
        held = await self._client.acquire(self._name, ttl=LEASE_MS / 1_000, wait=WAIT_S)
        if held is None:
            raise TimeoutError(f"{self._name} was not free within {WAIT_S:g} s")
        self._held = held

    async def unlock(self) -> None:
        """See Waiter."""
        await self._held.release()

    async def close(self) -> None:
        """See Waiter."""
        await self._client.close()


class Raftlock:
    """Three raftlock nodes."""

    name = "raftlock"
    differs = "three nodes, fsync on a majority before each answer; fencing tokens, fair queues; audit and metrics on"
    recipe = "a fair queue at the leader"
    warm_up_s = 1.0
    rehearsals = 0

    def __init__(self) -> None:
        self.version = self.pinned = version("raftlock")
        self.seen = Seen()

    def missing(self) -> str | None:
        """See Peer: it is here."""
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        """Run three nodes on free ports. What the clients saw of an earlier cluster is forgotten."""
        self.seen = Seen()
        ports = iter(free_ports(3 * NODES))
        client, peer, http = ([f"{place.host}:{next(ports)}" for place in places] for _ in range(3))
        commands = [
            [
                *places[i].prefix, sys.executable, "-m", "raftlock.cli.main", "server",
                "--node-id", str(i + 1), "--data-dir", str(folder / f"node-{i + 1}"),
                "--client", client[i], "--peer", peer[i], "--http", http[i],
                "--insecure",  # a place may be a network namespace of the benchmark's own
            ]
            for i in range(NODES)
        ]  # fmt: skip

        async def begin() -> None:
            members = {i + 1: address for i, address in enumerate(peer)}
            try:
                await asyncio.to_thread(bootstrap, members, wait_s=0.5)
            except BootstrapError as error:
                raise ConnectionError(str(error)) from error

        with servers(commands, folder) as started:
            asyncio.run(until_ready(begin, self.name))
            asyncio.run(find_leader(client))
            yield Running(client, started)

    async def measure(
        self, leader: str, *, connections: int, depth: int, seconds: float
    ) -> dict[str, Any]:
        """Drive the leader as `bench throughput` does."""
        return await measure(leader, connections=connections, depth=depth, seconds=seconds)

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:
        """See Queued."""
        return [RaftlockWaiter(leader, name) for _ in range(count)]

    async def roles(self, running: Running) -> list[bool | None]:
        """See Replicated."""

        async def ask(address: str) -> bool | None:
            try:
                status = await fetch_status(address, timeout=STATUS_TIMEOUT_S)
            except OSError, TimeoutError, Unavailable:
                return None
            return status.role == "leader" if status.healthy else None

        return list(await asyncio.gather(*(ask(address) for address in running.addresses)))

    async def acquire_all_the_time(self, running: Running, probe: Probe, clients: int) -> None:
        """See Replicated. Every promise is checked meanwhile."""
        await Load(probe, self.seen).run(running.addresses, clients, random.Random())

    async def broken(self, running: Running) -> list[str]:
        """Return what was promised and not kept, looking for all that was to be kept."""
        missing = await lost(running.addresses, self.seen.kept)
        return [*self.seen.violations, *(f"acknowledged and lost: {name}" for name in missing)]

    async def account(self, running: Running) -> dict[str, int]:
        """Return what was looked at, and the last term: more than the faults, and there were elections without one."""
        status = await fetch_status(await find_leader(running.addresses))
        return {"answers": self.seen.answers, "kept": len(self.seen.kept), "term": status.term}
