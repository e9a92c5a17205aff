"""etcd: three nodes with fsync, driven through grpcio with the transactions of its lock recipe."""

import asyncio
import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import aclosing
from importlib.metadata import version
from pathlib import Path

from bench.harness.process import program
from bench.harness.servers import (
    LOOPBACK,
    Place,
    Refused,
    Running,
    free_ports,
    servers,
    until_ready,
)
from bench.loads.closed_loop import Result, Shape
from bench.loads.waiters import Waiter
from bench.peers.base import NODES, PeerTally, probe_client
from bench.peers.etcd_api import CALL_TIMEOUT_S, Client, acquire_request, release_request
from bench.stats.gaps import Probe

CHANNELS_MAX = 16
"""HTTP/2 multiplexes requests, so further connections share channels, with as many in flight."""
ATTEMPT_TIMEOUT_S = 0.2
"""Around a fault: a follower holds a request for a dead leader for seconds, so try another node."""


class EtcdWaiter:
    """A client of etcd's lock service, which queues waiters by the revisions of their keys."""

    def __init__(self, address: str, name: str) -> None:
        self._client = Client(address)
        self._name = name.encode()
        self._lease = 0
        self._key = b""

    async def lock(self) -> None:
        if not self._lease:
            self._lease = await self._client.lease()
        self._key = await self._client.lock(self._name, self._lease)

    async def unlock(self) -> None:
        await self._client.unlock(self._key)

    async def close(self) -> None:
        await self._client.aclose()


class Etcd:
    name = "etcd"
    differs = "three nodes, fsync; one lease per client, not per lock; driven by grpcio in Python"
    recipe = "its lock service (v3lock), one channel per client"
    pinned = "3.5"
    version = ""
    warm_up_s = 1.0
    rehearsals = 0

    def missing(self) -> str | None:
        if (server := program("etcd")) is None:
            return "etcd is not installed (make etcd)"
        output = subprocess.check_output([server, "--version"], text=True)
        self.version = f"{output.split()[2]}, grpcio {version('grpcio')}"
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        ports = iter(free_ports(2 * NODES))
        clients, peers = ([f"{place.host}:{next(ports)}" for place in places] for _ in range(2))
        members = ",".join(f"n{i}=http://{peer}" for i, peer in enumerate(peers))
        commands = [
            [
                *places[i].prefix, program("etcd") or "etcd", "--name", f"n{i}",
                "--data-dir", str(folder / f"n{i}"), "--log-level", "error",
                "--listen-client-urls", f"http://{clients[i]}",
                "--advertise-client-urls", f"http://{clients[i]}",
                "--listen-peer-urls", f"http://{peers[i]}",
                "--initial-advertise-peer-urls", f"http://{peers[i]}",
                "--initial-cluster", members, "--initial-cluster-state", "new",
            ]
            for i in range(NODES)
        ]  # fmt: skip

        async def probe() -> None:
            async with aclosing(Client(clients[0])) as client:
                await client.lease()

        # Asked to stop, etcd's leader would spend seconds looking for a successor.
        with servers(commands, folder, end_by=signal.SIGKILL) as started:
            asyncio.run(until_ready(probe, self.name))
            yield Running(clients, started)

    async def measure(self, leader: str, shape: Shape, seconds: float) -> Result:
        connections, depth = shape
        tally, over, run = PeerTally(), asyncio.Event(), os.urandom(3).hex()
        clients = [Client(leader) for _ in range(min(connections, CHANNELS_MAX))]
        workers: list[asyncio.Task[None]] = []
        try:
            leased = [(client, await client.lease()) for client in clients]
            for i in range(connections * depth):
                worker = _work(*leased[i % len(leased)], f"bench:{run}:{i}".encode(), tally, over)
                workers.append(asyncio.create_task(worker))
            result = await tally.measure(seconds)
            over.set()
            await asyncio.wait(workers, timeout=CALL_TIMEOUT_S)
            return result
        finally:
            for task in workers:
                task.cancel()
            for client in clients:
                await client.aclose()

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:
        return [EtcdWaiter(leader, name) for _ in range(count)]

    async def role(self, address: str) -> bool | None:
        with contextlib.suppress(Refused):
            async with aclosing(Client(address)) as client:
                return await client.role()
        return None

    async def run_probe(self, running: Running, probe: Probe, clients: int) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(clients):
                group.create_task(_probe(running.addresses, probe))


async def _probe(addresses: list[str], probe: Probe) -> None:
    async def acquire(name: str) -> int:
        return await client.txn(acquire_request(name.encode(), lease), ATTEMPT_TIMEOUT_S)

    async def release(name: str, revision: int) -> None:
        await client.txn(release_request(name.encode(), revision), ATTEMPT_TIMEOUT_S)

    async with aclosing(Client(*addresses)) as client:
        lease = await client.lease()
        await probe_client(probe, f"gap:{os.urandom(4).hex()}:", acquire, release)


async def _work(
    client: Client, lease: int, key: bytes, tally: PeerTally, over: asyncio.Event
) -> None:
    """Acquire and release one key until the run is over."""
    acquire, revision = acquire_request(key, lease), 0
    while not over.is_set():
        began = time.perf_counter()
        try:
            after = await client.txn(release_request(key, revision) if revision else acquire)
        except Refused as why:
            tally.record(0.0, str(why))
            await asyncio.sleep(0.05)
        else:
            tally.record(time.perf_counter() - began)
            revision = 0 if revision else after
