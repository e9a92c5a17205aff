"""A cluster of a bench's own: three nodes in a temporary folder, started before and ended after, whatever happens."""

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
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from bench.heap import Heaps
from bench.logged import OF_LEADERS, Event, logged
from bench.process import DYING

NODES = 3
PORTS = (*range(NODES), *range(10, 10 + NODES), *range(20, 20 + NODES))
"""What a dev cluster listens on, from its base port: clients, peers, HTTP."""
STOP_TIMEOUT_S = 20.0
STALL = "raftlock_loop_longest_stall_seconds"


@dataclass(frozen=True, slots=True)
class OwnCluster:
    """Where a running cluster is."""

    base_port: int
    folder: Path
    heaps: Heaps | None = None

    @property
    def endpoints(self) -> list[str]:
        """Return the client addresses."""
        return [f"127.0.0.1:{self.base_port + i}" for i in range(NODES)]

    @staticmethod
    def metrics(endpoint: str) -> dict[str, float]:
        """Return the metrics of the node at a client address by their names, each summed over its labels."""
        port = int(endpoint.rpartition(":")[2]) + 20
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
            text = answer.read().decode()
        sums: defaultdict[str, float] = defaultdict(float)
        for family in text_string_to_metric_families(text):
            for sample in family.samples:
                sums[sample.name] += sample.value
        return dict(sums)

    def said_of_leaders(self) -> list[Event]:
        """Return what the nodes have logged of who leads and why, by time: the logs go with the cluster."""
        return logged(self.folder, OF_LEADERS)

    def largest_snapshot(self) -> int:
        """Return the most bytes that a node has written for one snapshot so far."""
        return max((one["written"] for one in logged(self.folder, ["snapshot_saved"])), default=0)


def longest_stall_ms(endpoints: list[str]) -> float:
    """Return the longest time for which the loop of a node of an own cluster has stood still since its start."""
    return round(max(OwnCluster.metrics(endpoint)[STALL] for endpoint in endpoints) * 1e3, 1)


def free_base_port() -> int:
    """Return a port from which all ports of a dev cluster are free."""
    # Another bench may look at the same time: each begins somewhere else.
    first = random.SystemRandom().randrange(200)
    for number in range(200):
        base = 20_000 + 50 * ((first + number) % 200)
        with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
            for offset in PORTS:
                sock = stack.enter_context(socket.socket())
                sock.bind(("127.0.0.1", base + offset))
            return base
    raise OSError("no free ports from 20000 to 30000")


@contextlib.contextmanager
def own_cluster(
    settings: Mapping[str, str] | None = None, *, count_heaps: bool = False
) -> Iterator[OwnCluster]:
    """Run a three-node cluster in a temporary folder. `settings` are variables for its nodes; PYTHON names their interpreter."""
    python = (settings or {}).get("PYTHON", sys.executable)
    base = free_base_port()
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="raftlock-bench-"))
        command = [*DYING, python, "-m", "raftlock.cli.main", "dev"]
        command += ["--data", folder, "--base-port", str(base)]
        heaps = Heaps(Path(folder)) if count_heaps else None
        variables = {**os.environ, **(settings or {}), **(heaps.environment if heaps else {})}
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=variables)
        stack.enter_context(process)
        try:
            assert process.stdout is not None
            for line in process.stdout:
                if line.startswith("cluster ready: "):
                    break
            else:
                logs = [log.read_text()[-1_000:] for log in sorted(Path(folder).glob("*.log"))]
                raise RuntimeError("the cluster did not start; the nodes said:\n" + "\n".join(logs))
            yield OwnCluster(base, Path(folder), heaps)
        finally:
            process.send_signal(signal.SIGTERM)
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                # Its nodes die with it (die_with_parent).
                process.kill()
                process.wait()


@contextlib.contextmanager
def own_or(endpoints: list[str] | None) -> Iterator[list[str]]:
    """Use a running cluster's addresses as given, or start one and use that.

    Nothing is done to that one, so no leader should be lost. If one is, what the nodes logged of it goes to stderr.
    """
    if endpoints:
        yield endpoints
        return
    with own_cluster() as cluster:
        try:
            yield cluster.endpoints
        finally:
            said = cluster.said_of_leaders()
            if any(one["event"] == "stepped_down" for one in said):
                print("a leader was lost:", *map(json.dumps, said), sep="\n", file=sys.stderr)
