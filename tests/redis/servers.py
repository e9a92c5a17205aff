"""A real Redis, and raftlock with its Redis port, on free loopback ports."""

import asyncio
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.harness.process import DIE_WITH_PARENT
from tests.e2e.conftest import Cluster, free_ports
from tests.etcd.clusters import PATIENCE_S, eventually
from tests.tools import unavailable

HOST = "127.0.0.1"


def wait_until_listening(port: int) -> None:
    def connects() -> bool:
        with socket.create_connection((HOST, port), timeout=PATIENCE_S):
            return True

    eventually(connects, f"port {port}")


@contextmanager
def real_redis(folder: Path, *options: str) -> Iterator[tuple[int, subprocess.Popen[bytes]]]:
    """Run redis-server for the block, and yield its port and its process."""
    program = shutil.which("redis-server") or unavailable("redis-server is not installed")
    (port,) = free_ports(1)
    folder.mkdir(exist_ok=True)
    command = [program, "--bind", HOST, "--port", str(port), "--save", "", "--logfile", "log"]
    with subprocess.Popen([*DIE_WITH_PARENT, *command, *options], cwd=folder) as process:
        try:
            wait_until_listening(port)
            yield port, process
        finally:
            process.kill()


def add_redis_ports(cluster: Cluster) -> dict[int, int]:
    """Give each node a Redis port, and return the ports by node id."""
    ports = dict(zip(cluster.ids, free_ports(len(cluster.ids)), strict=True))
    for node_id, port in ports.items():
        cluster.environment[node_id]["RAFTLOCK_REDIS_ADDRESS"] = f"{HOST}:{port}"
    return ports


def log_of(folder: Path) -> str:
    return "".join(path.read_text() for path in folder.rglob("node-*.log"))


@contextmanager
def raftlock(folder: Path, nodes: int = 1) -> Iterator[tuple[dict[int, int], Cluster]]:
    """Run a cluster for the block, and yield its Redis ports and the cluster."""
    cluster = Cluster(folder)
    cluster.ids = cluster.ids[:nodes]
    ports = add_redis_ports(cluster)
    try:
        cluster.start_all()
        asyncio.run(cluster.leader())
        for port in ports.values():
            wait_until_listening(port)
        yield ports, cluster
    finally:
        cluster.stop_all()
    assert "Traceback" not in log_of(folder)
