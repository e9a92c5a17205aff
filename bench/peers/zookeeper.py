"""ZooKeeper: three servers with fsync. In the closed loop a lock is one ephemeral node.

That is less work than kazoo's Lock recipe (sequential nodes and watches), which favours ZooKeeper.
kazoo itself is the client for contention and failover.
"""

import asyncio
import contextlib
import logging
import os
import re
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import version
from pathlib import Path
from typing import Any

from kazoo.client import KazooClient  # type: ignore[import-untyped]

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
from bench.peers.zookeeper_session import SESSION_S, NodeSlot, Session
from bench.stats.gaps import Probe
from raftlock.client.arguments import host_and_port

JAR = Path("/usr/share/java/zookeeper.jar")
"""From Debian's package."""
JAVA = ("java", "-Xmx2g", "-cp", str(JAR))
SETTINGS = (
    "tickTime=500",
    "initLimit=20",
    "syncLimit=10",
    "maxClientCnxns=0",
    "admin.enableServer=false",
    "4lw.commands.whitelist=srvr",
)
CLIENTS_MAX = 8
"""Each kazoo client has its own threads, so further waiters share clients."""
OPENING_AT_ONCE = 32
"""Below a JVM's listen backlog of 50."""
FAILOVER_SESSION_S = 2.0
"""kazoo abandons a silent server after two thirds of the session timeout."""


class ZooKeeperWaiter:
    """A client of kazoo's Lock recipe, whose blocking calls run in a thread pool."""

    def __init__(self, client: Any, path: str, pool: ThreadPoolExecutor, *, owns: bool) -> None:
        self._client = client
        self._lock = client.Lock(path)
        self._pool = pool
        self._owns = owns

    async def lock(self) -> None:
        await asyncio.get_running_loop().run_in_executor(self._pool, self._lock.acquire)

    async def unlock(self) -> None:
        await asyncio.get_running_loop().run_in_executor(self._pool, self._lock.release)

    async def close(self) -> None:
        if self._owns:
            await _disconnect(self._client)


class ZooKeeper:
    name = "zookeeper"
    differs = "three nodes, fsync; one ephemeral node per lock, no queue; a pipelining client"
    recipe = f"kazoo's Lock, {CLIENTS_MAX} clients, one thread per waiter"
    pinned = "3.8"
    version = ""
    warm_up_s = 60.0
    """Three JIT compilers share the cores with the load: on two, the rate rises for about 45 s."""
    rehearsals = 3

    def missing(self) -> str | None:
        if shutil.which("java") is None or not JAR.exists():
            return f"java or {JAR} is not installed (Debian: zookeeper)"
        command = [*JAVA, "org.apache.zookeeper.version.VersionInfoMain"]
        output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        found = re.search(r"version ([\d.]+)", output)
        self.version = f"{found[1] if found else 'unknown'}, kazoo {version('kazoo')}"
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        ports = iter(free_ports(3 * NODES))
        members = [
            f"server.{i}={place.host}:{next(ports)}:{next(ports)}"
            for i, place in enumerate(places, 1)
        ]
        addresses, commands = [], []
        for i, (place, port) in enumerate(zip(places, ports, strict=True), 1):
            home, config = folder / f"n{i}", folder / f"n{i}.cfg"
            home.mkdir()
            (home / "myid").write_text(f"{i}\n")
            own = (f"dataDir={home}", f"clientPort={port}", f"clientPortAddress={place.host}")
            config.write_text("\n".join([*SETTINGS, *own, *members, ""]))
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            commands.append([*place.prefix, *JAVA, main, str(config)])
            addresses.append(f"{place.host}:{port}")

        async def probe() -> None:
            async with sessions(addresses):
                pass

        with servers(commands, folder, end_by=signal.SIGKILL) as processes:
            asyncio.run(until_ready(probe, self.name))
            yield Running(addresses, processes)

    async def measure(self, leader: str, shape: Shape, seconds: float) -> Result:
        connections, depth = shape
        tally, run = PeerTally(), os.urandom(3).hex()
        async with sessions([leader] * connections) as opened:
            slots = [NodeSlot(s, f"/bench-{run}-{n}", tally) for n, s in enumerate(opened * depth)]
            for slot in slots:
                slot.send()
            try:
                return await tally.measure(seconds)
            finally:
                for slot in slots:
                    slot.running = False

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:
        clients = [await _connect(leader) for _ in range(min(count, CLIENTS_MAX))]
        pool, path = ThreadPoolExecutor(count, "waiter"), f"/contended/{name}"
        return [
            ZooKeeperWaiter(clients[i % len(clients)], path, pool, owns=i < len(clients))
            for i in range(count)
        ]

    async def role(self, address: str) -> bool | None:
        try:
            async with asyncio.timeout(1.0):
                return leads(await srvr(address))
        except OSError, TimeoutError:
            return None

    async def run_probe(self, running: Running, probe: Probe, clients: int) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(clients):
                group.create_task(_probe(running.addresses, probe))


async def srvr(address: str) -> bytes:
    """Return a server's report on itself."""
    reader, writer = await asyncio.open_connection(*host_and_port(address))
    with contextlib.closing(writer):
        writer.write(b"srvr")
        return await reader.read()


def leads(report: bytes) -> bool | None:
    """Return whether a server leads, from its answer to `srvr`; None if it is not serving."""
    mode = re.search(rb"^Mode: (\w+)", report, re.MULTILINE)
    return mode[1] == b"leader" if mode else None


@contextlib.asynccontextmanager
async def sessions(addresses: Sequence[str]) -> AsyncIterator[list[Session]]:
    """Yield a session for each address. If one cannot be opened, close the others and raise."""
    room = asyncio.Semaphore(OPENING_AT_ONCE)

    async def connect(address: str) -> Session:
        async with room:
            return await Session.connect(address)

    tried = await asyncio.gather(*map(connect, addresses), return_exceptions=True)
    opened = [one for one in tried if isinstance(one, Session)]
    try:
        for one in tried:
            if isinstance(one, BaseException):
                raise one
        yield opened
    finally:
        await asyncio.gather(*(session.close() for session in opened))


async def _connect(addresses: str, session_s: float = SESSION_S) -> Any:
    # kazoo logs every failed attempt to connect; failures that matter are counted as errors.
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    # By default it backs off for up to a minute.
    retry = {"max_tries": -1, "delay": 0.02, "backoff": 2, "max_delay": 0.5}
    client = KazooClient(addresses, timeout=session_s, connection_retry=retry)
    await asyncio.to_thread(client.start)
    return client


async def _disconnect(client: Any) -> None:
    await asyncio.to_thread(client.stop)
    client.close()


async def _awaited(result: Any) -> None:
    """Wait for a kazoo result, which is set in another thread. Raise Refused if it failed."""
    loop, done = asyncio.get_running_loop(), asyncio.Event()
    result.rawlink(lambda _: loop.is_closed() or loop.call_soon_threadsafe(done.set))
    await done.wait()
    if result.exception is not None:
        raise Refused(type(result.exception).__name__)


async def _probe(addresses: list[str], probe: Probe) -> None:
    client = await _connect(",".join(addresses), FAILOVER_SESSION_S)
    try:
        await probe_client(
            probe,
            f"/gap-{os.urandom(4).hex()}-",
            lambda path: _awaited(client.create_async(path, b"bench", ephemeral=True)),
            lambda path, _: _awaited(client.delete_async(path)),
        )
    finally:
        await _disconnect(client)
