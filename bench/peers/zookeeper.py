"""ZooKeeper: three servers with fsync. A lock is an ephemeral node that a pipelining client creates and deletes.

That is less than kazoo's Lock recipe does (sequential nodes, children, watches: several round trips a lock), to
ZooKeeper's advantage. kazoo is the client where a lock is waited for, around faults, and for batches of leases.
"""

import asyncio
import contextlib
import importlib
import logging
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any, cast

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
from bench.peers.calls import Refused, callers
from bench.peers.zookeeper_calls import ZooKeeperLeases, answer, disconnect
from bench.peers.zookeeper_session import SESSION_S, NodeSlot, Session

JAR = Path("/usr/share/java/zookeeper.jar")
"""Where Debian's package has it."""
JAVA_OPTIONS = (
    "-Xmx2g",
    "-Dzookeeper.extendedTypesEnabled=true",
    "-Dznode.container.checkIntervalMs=1000",
    "-Dznode.container.maxPerMinute=60000",
)
"""Nodes with a ttl are off by default, and are looked for once a minute. One deletion a millisecond is the fastest pace that
it has: without any, a mass expiry fills its queue until clients lose their connections."""
CLIENTS_MAX = 8
"""Of kazoo's, each of which has threads of its own: more waiters share them."""
NODES = 3
FAILOVER_SESSION_S = 2.0
"""Of a client around a fault: kazoo leaves a server that says nothing after two thirds of it."""
RETRY_AFTER_S = 0.01
WORKERS = 4
PACE_S = 0.001
MODE = b"srvr"


class ZooKeeperWaiter:
    """A client with kazoo's Lock recipe, whose calls block: in a thread of a pool."""

    def __init__(self, client: Any, path: str, pool: ThreadPoolExecutor, *, owns: bool) -> None:
        self._client = client
        self._lock = client.Lock(path)
        self._pool = pool
        self._owns = owns

    async def lock(self) -> None:
        """See Waiter."""
        await asyncio.get_running_loop().run_in_executor(self._pool, self._lock.acquire)

    async def unlock(self) -> None:
        """See Waiter."""
        await asyncio.get_running_loop().run_in_executor(self._pool, self._lock.release)

    async def close(self) -> None:
        """See Waiter."""
        if self._owns:
            await disconnect(self._client)


class ZooKeeper:
    """Three ZooKeeper servers."""

    name = "zookeeper"
    differs = "three nodes, fsync; an ephemeral node a lock, without a queue; driven by a pipelining client"
    recipe = f"kazoo's Lock, {CLIENTS_MAX} clients, a thread a waiter"
    pinned = "3.8"
    warm_up_s = 60.0
    """Three JVMs compile on the cores that they serve with. On two cores their rate rises for about 45 s."""
    rehearsals = 3
    """Writes do not warm its reads: those were twice as fast in their third run as in their first."""

    def __init__(self) -> None:
        self.version = ""

    def missing(self) -> str | None:
        """Look for Java, the server and the client library."""
        if shutil.which("java") is None or not JAR.exists():
            return f"java or {JAR} is not there (Debian: zookeeper)"
        try:
            self.version = f"{_server_version()}, kazoo {version('kazoo')}"
        except PackageNotFoundError:
            return "kazoo is not installed (PyPI: kazoo)"
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        """Run three servers on free ports."""
        ports = free_ports(3 * NODES)
        clients, peers, elections = ports[:NODES], ports[NODES : 2 * NODES], ports[2 * NODES :]
        addresses = [f"{place.host}:{port}" for place, port in zip(places, clients, strict=True)]
        everyone = [
            f"server.{i + 1}={place.host}:{peers[i]}:{elections[i]}"
            for i, place in enumerate(places)
        ]
        commands = []
        for i in range(NODES):
            home = folder / f"n{i}"
            home.mkdir()
            (home / "myid").write_text(f"{i + 1}\n")
            lines = [
                "tickTime=500", "initLimit=20", "syncLimit=10", f"dataDir={home}", "maxClientCnxns=0",
                f"clientPort={clients[i]}", f"clientPortAddress={places[i].host}", "admin.enableServer=false",
                "4lw.commands.whitelist=srvr",
                *everyone,
            ]  # fmt: skip
            config = folder / f"n{i}.cfg"
            config.write_text("\n".join(lines) + "\n")
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            java = ["java", *JAVA_OPTIONS, "-cp", str(JAR), main, str(config)]
            commands.append([*places[i].prefix, *java])

        async def probe() -> None:
            try:
                async with callers(self, addresses, NODES):
                    pass
            except Refused as why:
                raise ConnectionError(str(why)) from why

        with servers(commands, folder) as processes:
            asyncio.run(until_ready(probe, self.name))
            yield Running(addresses, processes)

    @staticmethod
    def _client(addresses: str, session_s: float = SESSION_S) -> Any:
        # It logs each attempt to connect while the servers start; what fails later is counted as an error.
        logging.getLogger("kazoo").setLevel(logging.CRITICAL)
        # Else a client that lost its server pauses for up to a minute before the next attempt.
        again = {"max_tries": -1, "delay": 0.02, "backoff": 2, "max_delay": 0.5}
        library = importlib.import_module("kazoo.client")
        return library.KazooClient(addresses, timeout=session_s, connection_retry=again)

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:
        """See Queued."""
        clients = [self._client(leader) for _ in range(min(count, CLIENTS_MAX))]
        await asyncio.gather(*(asyncio.to_thread(client.start) for client in clients))
        pool = ThreadPoolExecutor(count, "waiter")
        return [
            ZooKeeperWaiter(
                clients[i % len(clients)], f"/contended/{name}", pool, owns=i < len(clients)
            )
            for i in range(count)
        ]

    async def caller(self, address: str) -> Session:
        """See Called."""
        return await Session.connect(address)

    async def leases(self, address: str) -> ZooKeeperLeases:
        """See Leasing."""
        return await ZooKeeperLeases.connect(self._client(address))

    async def roles(self, running: Running) -> list[bool | None]:
        """See Replicated."""

        async def ask(address: str) -> bool | None:
            host, _, port = address.rpartition(":")
            try:
                async with asyncio.timeout(1.0):
                    reader, writer = await asyncio.open_connection(host, int(port))
                    writer.write(MODE)
                    said = await reader.read()
                    writer.close()
            except OSError, TimeoutError:
                return None
            return leads(said)

        return list(await asyncio.gather(*(ask(address) for address in running.addresses)))

    async def acquire_all_the_time(self, running: Running, probe: Probe, clients: int) -> None:
        """See Replicated."""
        everywhere = ",".join(running.addresses)
        opened = [self._client(everywhere, FAILOVER_SESSION_S) for _ in range(clients)]
        root = f"/gap-{os.urandom(3).hex()}"
        try:
            await asyncio.gather(*(asyncio.to_thread(client.start) for client in opened))
            opened[0].create(root)
            async with asyncio.TaskGroup() as group:
                for i, client in enumerate(opened):
                    witness = probe.witness()
                    for worker in range(WORKERS):
                        prefix = f"{root}/{i}-{worker}-"
                        group.create_task(_acquire_on(client, prefix, probe, witness))
        finally:
            for client in opened:
                await disconnect(client)

    async def measure(
        self, leader: str, *, connections: int, depth: int, seconds: float
    ) -> dict[str, Any]:
        """Keep so many requests in flight on each connection."""
        tally, run = PeerTally(), os.urandom(3).hex()
        async with callers(self, [leader], connections) as opened:
            slots = [
                NodeSlot(session, f"bench-{run}-{number}", tally)
                for number, session in enumerate(cast("list[Session]", opened) * depth)
            ]
            for slot in slots:
                slot.next()
            try:
                return result_of(tally, await timed(tally, seconds))
            finally:
                for slot in slots:
                    slot.running = False


def _server_version() -> str:
    """Return the number in "Apache ZooKeeper, version 3.8.0-…"."""
    command = ["java", "-cp", str(JAR), "org.apache.zookeeper.version.VersionInfoMain"]
    said = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    found = re.search(r"version ([\d.]+)", said)
    return found[1] if found else "unknown"


def leads(said: bytes) -> bool | None:
    """Return what a server's answer to `srvr` says of it; None if it does not serve."""
    for line in said.decode(errors="replace").splitlines():
        if line.startswith("Mode: "):
            return line == "Mode: leader"
    return None


async def _acquire_on(client: Any, prefix: str, probe: Probe, witness: Witness) -> None:
    """Create and delete one node after the other, whatever happens, and note the creations."""
    taken = 0
    while not probe.over.is_set():
        taken += 1
        # A new name an attempt: one that had no answer may be there.
        path = f"{prefix}{taken}"
        try:
            await answer(client.create_async(path, b"bench", ephemeral=True))
            witness.granted_at.append(time.monotonic())
            await answer(client.delete_async(path))
        except Refused:
            probe.refused += 1
            await asyncio.sleep(RETRY_AFTER_S)
        await asyncio.sleep(PACE_S)
