"""etcd: three nodes with fsync, driven by several grpcio clients with the transactions of etcd's own lock recipe.

etcd multiplexes requests over one HTTP/2 connection, so many channels are no use to it:
connections beyond CHANNELS_MAX share channels, with as many requests in flight in all.
"""

import asyncio
import contextlib
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

from bench.gaps import Probe, Witness
from bench.peers.base import (
    LOOPBACK,
    PeerTally,
    Place,
    Running,
    Waiter,
    free_ports,
    result_of,
    servers,
    timed,
    until_ready,
)
from bench.peers.etcd_api import (
    CALL_TIMEOUT_S,
    Client,
    acquire_request,
    grpc_library,
    leads,
    outcome,
    release_request,
)
from bench.peers.etcd_calls import EtcdCaller, EtcdLeases
from bench.process import program

CHANNELS_MAX = 16
NODES = 3
ATTEMPT_TIMEOUT_S = 0.2
"""Of a client around a fault: a follower holds a request that went to a dead leader for seconds; another node is asked."""
RETRY_AFTER_S = 0.01
WORKERS = 4
PACE_S = 0.001


class EtcdWaiter:
    """A client of etcd's lock service: a key a waiter under its lease, in the order of their revisions."""

    def __init__(self, address: str, name: str) -> None:
        self._client = Client(address)
        self._name = name.encode()
        self._lease = 0
        self._key = b""

    async def lock(self) -> None:
        """See Waiter."""
        if not self._lease:
            self._lease = await self._client.lease()
        self._key = await self._client.lock(self._name, self._lease)

    async def unlock(self) -> None:
        """See Waiter."""
        await self._client.unlock(self._key)

    async def close(self) -> None:
        """See Waiter."""
        await self._client.channel.close()


class Etcd:
    """Three etcd nodes."""

    name = "etcd"
    differs = "three nodes, fsync; a lease a client, not a lock; driven by grpcio in Python"
    recipe = "its lock service (v3lock), a channel a client"
    pinned = "3.5"
    warm_up_s = 1.0
    rehearsals = 0

    def __init__(self) -> None:
        self.version = ""
        self._server = program("etcd") or ""

    def missing(self) -> str | None:
        """Look for the server and the client library."""
        if not self._server:
            return "etcd is not there (make etcd)"
        try:
            grpc_version = version("grpcio")
        except PackageNotFoundError:
            return "grpcio is not installed (PyPI: grpcio)"
        said = subprocess.run(
            [self._server, "--version"], capture_output=True, text=True, check=True
        ).stdout
        self.version = f"{said.split()[2]}, grpcio {grpc_version}"
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        """Run three nodes on free ports."""
        ports = free_ports(2 * NODES)
        hosts = [place.host for place in places]
        clients = [f"{host}:{port}" for host, port in zip(hosts, ports[:NODES], strict=True)]
        peers = [f"{host}:{port}" for host, port in zip(hosts, ports[NODES:], strict=True)]
        everyone = ",".join(f"n{i}=http://{peer}" for i, peer in enumerate(peers))
        commands = [
            [
                *places[i].prefix, self._server, "--name", f"n{i}", "--data-dir", str(folder / f"n{i}"), "--log-level", "error",
                "--listen-client-urls", f"http://{clients[i]}",
                "--advertise-client-urls", f"http://{clients[i]}",
                "--listen-peer-urls", f"http://{peers[i]}",
                "--initial-advertise-peer-urls", f"http://{peers[i]}",
                "--initial-cluster", everyone, "--initial-cluster-state", "new",
            ]
            for i in range(NODES)
        ]  # fmt: skip

        async def probe() -> None:
            client = Client(clients[0])
            try:
                await client.lease()
            except grpc_library().aio.AioRpcError as error:
                raise ConnectionError(error.code().name) from error
            finally:
                await client.channel.close()

        with servers(commands, folder) as started:
            asyncio.run(until_ready(probe, self.name))
            yield Running(clients, started)

    async def measure(
        self, leader: str, *, connections: int, depth: int, seconds: float
    ) -> dict[str, Any]:
        """Keep connections x depth transactions in flight, spread over the channels."""
        tally = PeerTally()
        count = min(connections, CHANNELS_MAX)
        clients = [Client(leader) for _ in range(count)]
        workers: list[asyncio.Task[None]] = []
        over = asyncio.Event()
        try:
            leases = [await client.lease() for client in clients]
            run = os.urandom(3).hex()
            for i in range(connections * depth):
                key = f"bench:{run}:{i}".encode()
                worker = _work(clients[i % count], key, leases[i % count], tally, over)
                workers.append(asyncio.create_task(worker))
            took = await timed(tally, seconds)
            result = result_of(tally, took)
            over.set()
            await asyncio.wait(workers, timeout=CALL_TIMEOUT_S)
            return result
        finally:
            for task in workers:
                task.cancel()
            for client in clients:
                await client.channel.close()

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:
        """See Queued."""
        return [EtcdWaiter(leader, name) for _ in range(count)]

    async def caller(self, address: str) -> EtcdCaller:
        """See Called."""
        return await EtcdCaller.connect(address)

    async def leases(self, address: str) -> EtcdLeases:
        """See Leasing."""
        return EtcdLeases(Client(address))

    async def roles(self, running: Running) -> list[bool | None]:
        """See Replicated."""

        async def ask(address: str) -> bool | None:
            client = Client(address)
            try:
                return leads(await client.status(b"", timeout=1.0))
            except grpc_library().aio.AioRpcError:
                return None
            finally:
                await client.channel.close()

        return list(await asyncio.gather(*(ask(address) for address in running.addresses)))

    async def acquire_all_the_time(self, running: Running, probe: Probe, clients: int) -> None:
        """See Replicated."""
        opened = [Client(*running.addresses) for _ in range(clients)]
        run = os.urandom(3).hex()
        try:
            async with asyncio.TaskGroup() as group:
                for i, client in enumerate(opened):
                    lease, witness = await client.lease(), probe.witness()
                    for worker in range(WORKERS):
                        prefix = f"gap:{run}:{i}:{worker}:"
                        group.create_task(_acquire_on(client, prefix, lease, probe, witness))
        finally:
            for client in opened:
                await client.channel.close()


async def _acquire_on(
    client: Client, prefix: str, lease: int, probe: Probe, witness: Witness
) -> None:
    """Acquire and release one key after the other, whatever happens, and note the grants."""
    refusal = grpc_library().aio.AioRpcError
    taken = 0
    while not probe.over.is_set():
        taken += 1
        key = f"{prefix}{taken}".encode()
        try:
            # A new name an attempt: one that had no answer may hold the one before.
            granted, revision = outcome(
                await client.txn(acquire_request(key, lease), timeout=ATTEMPT_TIMEOUT_S)
            )
            if granted:
                witness.granted_at.append(time.monotonic())
                await client.txn(release_request(key, revision), timeout=ATTEMPT_TIMEOUT_S)
        except refusal:
            probe.refused += 1
            await asyncio.sleep(RETRY_AFTER_S)
        await asyncio.sleep(PACE_S)


async def _work(
    client: Client, key: bytes, lease: int, tally: PeerTally, over: asyncio.Event
) -> None:
    """Acquire and release one key until it is over."""
    refusal = grpc_library().aio.AioRpcError
    acquire = acquire_request(key, lease)
    revision = 0
    while not over.is_set():
        began = time.perf_counter()
        request = release_request(key, revision) if revision else acquire
        try:
            succeeded, after = outcome(await client.txn(request, timeout=CALL_TIMEOUT_S))
        except refusal as error:
            tally.failed(error.code().name)
            await asyncio.sleep(0.05)
            continue
        if succeeded:
            tally.operations += 1
            tally.latencies.append(time.perf_counter() - began)
        else:
            tally.failed("not succeeded")
        revision = 0 if revision or not succeeded else after
