"""Two kinds of cluster that speak etcd's API, behind one interface. Nodes are numbered from 1."""

import asyncio
import contextlib
import json
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Self

from bench.harness.process import DIE_WITH_PARENT, program
from tests.e2e.conftest import Cluster, free_ports
from tests.tools import unavailable

PATIENCE_S = 60


def installed(name: str) -> str:
    """Return the path of `etcd` or `etcdctl`. Without it, the test is skipped or fails."""
    return program(name) or unavailable(f"{name} is not installed (make etcd)")


def eventually[T](probe: Callable[[], T | None], what: str) -> T:
    """Repeat a probe until it returns something true. An OSError counts as not yet."""
    until = time.monotonic() + PATIENCE_S
    while time.monotonic() < until:
        with contextlib.suppress(OSError):
            if found := probe():
                return found
        time.sleep(0.02)
    raise TimeoutError(f"waited in vain for {what}")


class EtcdApiCluster:
    """A cluster on free loopback ports. As a context manager, it runs for the block."""

    name: str

    def __init__(self, folder: Path, nodes: int) -> None:
        self.folder = folder
        self.ids = tuple(range(1, nodes + 1))
        self._ports = dict(zip(self.ids, free_ports(nodes), strict=True))

    def __enter__(self) -> Self:
        try:
            self._start_all()
            self.leader()
            for node_id in self.ids:
                self.wait_until_serving(node_id)
        except BaseException:
            self._stop_all()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._stop_all()

    @property
    def endpoints(self) -> list[str]:
        """Return HOST:PORT of each node's etcd API."""
        return [self.endpoint(node_id) for node_id in self.ids]

    def endpoint(self, node_id: int) -> str:
        return f"127.0.0.1:{self._ports[node_id]}"

    def log(self) -> str:
        """Return what all nodes have logged."""
        return "".join(path.read_text() for path in sorted(self.folder.glob("node-*.log")))

    def wait_until_serving(self, node_id: int) -> None:
        def connects() -> bool:
            with socket.create_connection(("127.0.0.1", self._ports[node_id]), timeout=5):
                return True

        eventually(connects, f"the etcd API of node {node_id}")

    def start(self, node_id: int) -> None:
        """Start a node that is down, without waiting for it."""
        raise NotImplementedError

    def kill(self, node_id: int) -> None:
        """kill -9 a node."""
        raise NotImplementedError

    def leader(self, *, other_than: int = 0) -> int:
        """Wait until a node leads, and return its id. Async tests call it in a thread."""
        raise NotImplementedError

    def _start_all(self) -> None:
        raise NotImplementedError

    def _stop_all(self) -> None:
        raise NotImplementedError


class RealEtcd(EtcdApiCluster):
    name = "etcd"

    def __init__(self, folder: Path, nodes: int = 3) -> None:
        super().__init__(folder, nodes)
        self._program = installed("etcd")
        ports = zip(self.ids, free_ports(nodes), strict=True)
        self._peers = {node_id: f"http://127.0.0.1:{port}" for node_id, port in ports}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, node_id: int) -> None:
        client, peer = f"http://{self.endpoint(node_id)}", self._peers[node_id]
        command = [
            *DIE_WITH_PARENT, self._program, "--name", f"n{node_id}", "--log-level", "error",
            "--data-dir", str(self.folder / f"node-{node_id}"),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", ",".join(f"n{i}={url}" for i, url in self._peers.items()),
        ]  # fmt: skip
        with (self.folder / f"node-{node_id}.log").open("ab") as log:
            # etcd also takes settings from the environment.
            self._processes[node_id] = subprocess.Popen(command, stdout=log, stderr=log, env={})

    def kill(self, node_id: int) -> None:
        self._processes[node_id].kill()
        self._processes[node_id].wait()

    def leader(self, *, other_than: int = 0) -> int:
        others = [node_id for node_id in self.ids if node_id != other_than]
        return eventually(lambda: next(filter(self._leads, others), None), "a leader")

    def _leads(self, node_id: int) -> bool:
        url = f"http://{self.endpoint(node_id)}/v3/maintenance/status"
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(OSError), direct.open(url, b"{}", timeout=1) as answer:
            status = json.load(answer)
            return status.get("leader") == status["header"]["member_id"]
        return False

    def _start_all(self) -> None:
        for node_id in self.ids:
            self.start(node_id)

    def _stop_all(self) -> None:
        for node_id in self._processes:
            self.kill(node_id)


class Raftlock(EtcdApiCluster):
    """Three nodes with gateways. `native` has their other ports and their settings."""

    name = "raftlock"

    def __init__(self, folder: Path, native: Cluster | None = None) -> None:
        super().__init__(folder, 3)
        self.native = native or Cluster(folder)
        for node_id in self.ids:
            self.native.environment[node_id]["RAFTLOCK_ETCD_ADDRESS"] = self.endpoint(node_id)

    def start(self, node_id: int) -> None:
        self.native.start(node_id)

    def kill(self, node_id: int) -> None:
        self.native.kill(node_id)

    def leader(self, *, other_than: int = 0) -> int:
        return asyncio.run(self.native.leader(other_than=other_than))

    def _start_all(self) -> None:
        self.native.start_all()

    def _stop_all(self) -> None:
        self.native.stop_all()
