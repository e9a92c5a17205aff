"""Real clusters for the tests: three server processes on free loopback ports, ended by pid."""

import asyncio
import contextlib
import fcntl
import os
import signal
import socket
import ssl
import tempfile
import time
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import pytest

from raftlock.admin.bootstrap import bootstrap
from raftlock.client import Client, NodeStatus, Unavailable
from raftlock.client.async_client import fetch_status
from tests.e2e.processes import Process, start


def free_ports(count: int) -> list[int]:
    """Return ports that nothing listens on.

    Below those that the kernel hands out to callers: one of them could be taken before the node that it is meant for
    listens.
    """
    found: list[int] = []
    while len(found) < count:
        port = next(_PORTS)
        with contextlib.suppress(OSError), socket.socket() as sock:
            sock.bind(("127.0.0.1", port))
            found.append(port)
    return found


def adjacent_free_ports(count: int) -> int:
    """Return the first of `count` free ports in a row, as `raftlock init` needs them."""
    while True:
        ports = free_ports(count)
        if ports == list(range(ports[0], ports[0] + count)):
            return ports[0]


def _ports() -> Iterator[int]:
    """Go round a range that no other process of tests on this machine has, as long as this one lives."""
    folder = Path(tempfile.gettempdir())
    for first in PORTS:
        with (
            contextlib.suppress(OSError),
            (folder / f"raftlock-test-ports-{first}").open("w") as claim,
        ):
            fcntl.flock(claim, fcntl.LOCK_EX | fcntl.LOCK_NB)
            while True:
                yield from range(first, first + PORTS.step)
    raise RuntimeError(f"{len(PORTS)} processes of tests have all the ports")


PORTS = range(10_000, 20_000, 400)
_PORTS = _ports()

ELECTION_MS = (1_500, 2_000)
"""Longer than a busy machine keeps a node waiting, so that there are no elections but those that a test makes. A leader
that is killed is replaced at once all the same: its links are closed."""


class Cluster:
    """Three nodes as processes of their own."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        ports = free_ports(15)
        self.ids: tuple[int, ...] = (1, 2, 3)
        """The members, or those that are asked who leads."""
        self._ports = {i: ports[3 * (i - 1) : 3 * i] for i in range(1, 6)}
        self.processes: dict[int, Process] = {}
        self.environment: dict[int, dict[str, str]] = {i: {} for i in self._ports}
        """What a node gets besides this process's own environment."""
        self.tls: ssl.SSLContext | None = None
        """How the nodes are spoken to."""
        self.segment_size = 4 << 20
        self.starter = start
        self._redis: dict[int, str] = {}

    @property
    def endpoints(self) -> list[str]:
        """Return the client addresses."""
        return [f"127.0.0.1:{self._ports[i][0]}" for i in self.ids]

    def endpoint(self, node_id: int) -> str:
        """Return one client address."""
        return f"127.0.0.1:{self._ports[node_id][0]}"

    def peer(self, node_id: int) -> str:
        """Return one peer address."""
        return f"127.0.0.1:{self._ports[node_id][1]}"

    def http(self, node_id: int) -> str:
        """Return the root of a node's HTTP."""
        return f"http://127.0.0.1:{self._ports[node_id][2]}"

    def serve_redis(self) -> None:
        """Give each node that starts from now on a Redis port."""
        for node_id, port in zip(self._ports, free_ports(len(self._ports)), strict=True):
            self._redis[node_id] = f"127.0.0.1:{port}"
            self.environment[node_id]["RAFTLOCK_REDIS_ADDRESS"] = self._redis[node_id]

    def redis(self, node_id: int) -> str:
        """Return the address of a node's Redis port, which is open once /readyz returns 200."""
        return self._redis[node_id]

    def place(self, node_id: int, ports: list[int]) -> None:
        """Give a node that is down these client, peer and HTTP ports."""
        self._ports[node_id] = ports

    def move(self, node_id: int, *, to: int) -> None:
        """Give a node that is down the addresses of one that was never started."""
        self.place(node_id, self._ports.pop(to))

    def start(self, node_id: int) -> None:
        """Start a node."""
        client, peer, http = self._ports[node_id]
        with (self.folder / f"node-{node_id}.log").open("ab") as log:
            self.processes[node_id] = self.starter(
                [
                    "server",
                    "--node-id", str(node_id),
                    "--data-dir", str(self.folder / f"node-{node_id}"),
                    "--client", f"127.0.0.1:{client}",
                    "--peer", f"127.0.0.1:{peer}",
                    "--http", f"127.0.0.1:{http}",
                    "--segment-size", str(self.segment_size),
                    "--election-min-ms", str(ELECTION_MS[0]),
                    "--election-max-ms", str(ELECTION_MS[1]),
                ],
                log=log,
                environment={**os.environ, **self.environment[node_id]},
            )  # fmt: skip

    def start_all(self) -> None:
        """Start and bootstrap all nodes."""
        for node_id in self.ids:
            self.start(node_id)
        peers = {i: f"127.0.0.1:{self._ports[i][1]}" for i in self.ids}
        bootstrap(peers, wait_s=60, tls=self.tls)

    def signal(self, node_id: int, number: int) -> None:
        """Send a node a signal."""
        os.kill(self.processes[node_id].pid, number)

    def kill(self, node_id: int) -> None:
        """kill -9 a node."""
        self.processes[node_id].kill()
        self.processes[node_id].wait()

    def stop_all(self) -> None:
        """End every node."""
        for process in self.processes.values():
            if process.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    process.send_signal(signal.SIGCONT)
                process.kill()
            process.wait()

    def status(self, node_id: int) -> NodeStatus | None:
        """Ask a node how it is."""
        try:
            return asyncio.run(fetch_status(self.endpoint(node_id), timeout=1.0, tls=self.tls))
        except OSError, TimeoutError, Unavailable:
            return None

    def get(self, node_id: int, path: str) -> tuple[int, str]:
        """Return the status and the body of a node's answer to an HTTP GET."""
        with contextlib.closing(HTTPConnection("127.0.0.1", self._ports[node_id][2])) as http:
            http.request("GET", path)
            answer = http.getresponse()
            return answer.status, answer.read().decode()

    async def leader(self, *, other_than: int = 0) -> int:
        """Wait until a node leads and return its id."""
        until = time.monotonic() + 60
        while time.monotonic() < until:
            for node_id in self.ids:
                if node_id == other_than:
                    continue
                with contextlib.suppress(OSError, TimeoutError, Unavailable):
                    status = await fetch_status(self.endpoint(node_id), timeout=1.0, tls=self.tls)
                    if status.role == "leader" and status.healthy:
                        return node_id
            await asyncio.sleep(0.02)
        raise TimeoutError("no leader")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes that serve."""
    running = Cluster(tmp_path)
    try:
        running.start_all()
        yield running
    finally:
        running.stop_all()


@pytest.fixture(scope="module")
def steady(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes for a whole module: nothing in it may harm them."""
    running = Cluster(tmp_path_factory.mktemp("steady"))
    try:
        running.start_all()
        asyncio.run(running.leader())
        yield running
        assert {i: p.poll() for i, p in running.processes.items()} == {1: None, 2: None, 3: None}
        assert "Traceback" not in "".join(
            (running.folder / f"node-{i}.log").read_text() for i in running.ids
        )
    finally:
        running.stop_all()


@pytest.fixture
def empty(steady: Cluster) -> Iterator[Cluster]:
    """The module's cluster, with no lock in it: a test may leave any behind, and must not harm a node."""
    yield steady
    with Client(steady.endpoints) as client:
        for lock in client.list():
            client.force_release(lock.resource, lock.token, reason="the test is over", now=True)
