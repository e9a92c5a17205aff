"""A temporary three-node cluster on loopback, run by `raftlock dev`."""

import contextlib
import json
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import urllib.request
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import product
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from bench.harness.logs import LEADERSHIP_EVENTS, Event, logged
from bench.harness.process import DIE_WITH_PARENT
from bench.report.results import BenchError
from raftlock.cli.commands.cluster.dev.layout import PORTS_PER_SHARD

NODES = 3
PORTS = tuple(first + node for first in (0, 10, 20, 30) for node in range(NODES))
"""Offsets from the base port: client, peer, HTTP and etcd listeners."""
ETCD_GATEWAYS = "BENCH_ETCD_GATEWAYS"
"""A cluster with this among its settings has etcd gateways."""
STOP_TIMEOUT_S = 20.0
STALL = "raftlock_loop_longest_stall_seconds"


class NotStarted(BenchError):
    """A cluster exited before it was ready."""


@dataclass(frozen=True, slots=True)
class LocalCluster:
    """The ports and data directory of a running cluster."""

    base_port: int
    folder: Path

    @property
    def endpoints(self) -> list[str]:
        """Return the client addresses."""
        return [f"127.0.0.1:{self.base_port + i}" for i in range(NODES)]

    def shard(self, number: int) -> LocalCluster:
        """Return a shard of the set whose first shard this is."""
        return LocalCluster(self.base_port + number * PORTS_PER_SHARD, self.folder)

    @staticmethod
    def http_address(endpoint: str) -> str:
        """Return the HTTP address of the node with this client address."""
        return f"127.0.0.1:{int(endpoint.rpartition(':')[2]) + 20}"

    @staticmethod
    def etcd_address(endpoint: str) -> str:
        """Return the address of that node's etcd gateway, if it has one."""
        return f"127.0.0.1:{int(endpoint.rpartition(':')[2]) + 30}"

    @staticmethod
    def metrics(endpoint: str) -> dict[str, float]:
        """Scrape the node with this client address. Each metric is summed over its labels."""
        address = LocalCluster.http_address(endpoint)
        with urllib.request.urlopen(f"http://{address}/metrics", timeout=10) as answer:
            text = answer.read().decode()
        sums: defaultdict[str, float] = defaultdict(float)
        for family in text_string_to_metric_families(text):
            for sample in family.samples:
                sums[sample.name] += sample.value
        return dict(sums)

    def leadership_events(self) -> list[Event]:
        """Return the logged events that explain changes of leader."""
        return logged(self.folder, LEADERSHIP_EVENTS)


def longest_stall_ms(endpoints: list[str]) -> float:
    """Return the longest event loop stall of any local node since it started."""
    return round(max(LocalCluster.metrics(endpoint)[STALL] for endpoint in endpoints) * 1e3, 1)


def free_base_port(shards: int = 1) -> int:
    """Return a base port for which all of the cluster's ports are free."""
    # Start at a random offset: another benchmark may be searching at the same time.
    first = random.SystemRandom().randrange(200)
    for number in range(200):
        base = 20_000 + 50 * ((first + number) % 200)
        with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
            for shard, offset in product(range(shards), PORTS):
                sock = stack.enter_context(socket.socket())
                sock.bind(("127.0.0.1", base + shard * PORTS_PER_SHARD + offset))
            return base
    raise OSError("no free ports from 20000 to 30000")


@contextlib.contextmanager
def local_cluster(
    settings: Mapping[str, str] | None = None, *, shards: int = 1
) -> Iterator[LocalCluster]:
    """Run a cluster. `settings` are environment variables; PYTHON selects the interpreter."""
    python = (settings or {}).get("PYTHON", sys.executable)
    base = free_base_port(shards)
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="raftlock-bench-"))
        command = [*DIE_WITH_PARENT, python, "-m", "raftlock.cli.main", "dev"]
        command += ["--data", folder, "--base-port", str(base)]
        command += ["--etcd"] if ETCD_GATEWAYS in (settings or {}) else []
        command += ["--shards", str(shards)] if shards > 1 else []
        variables = {**os.environ, **(settings or {})}
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=variables)
        stack.enter_context(process)
        try:
            assert process.stdout is not None
            for line in process.stdout:
                if line.startswith("cluster ready: "):
                    break
            else:
                logs = [log.read_text()[-1_000:] for log in sorted(Path(folder).glob("*.log"))]
                raise NotStarted("\n".join(["the cluster did not start", *dict.fromkeys(logs)]))
            yield LocalCluster(base, Path(folder))
        finally:
            process.send_signal(signal.SIGTERM)
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                # Its nodes exit when their parent does.
                process.kill()
                process.wait()


@contextlib.contextmanager
def given_or_local(endpoints: list[str] | None) -> Iterator[list[str]]:
    """Yield the given endpoints, or those of a temporary cluster.

    No fault is injected, so a lost leader is unexpected and its log events go to stderr.
    """
    if endpoints:
        yield endpoints
        return
    with local_cluster() as cluster:
        try:
            yield cluster.endpoints
        finally:
            events = cluster.leadership_events()
            if any(one["event"] == "stepped_down" for one in events):
                print(
                    "warning: the leader changed during the run:",
                    *map(json.dumps, events),
                    sep="\n",
                    file=sys.stderr,
                )
