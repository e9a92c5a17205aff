"""The peers' own load generators, which show whether our Python drivers hold the peers back."""

import csv
import io
import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from typing import Any

import uvloop

from bench.harness.process import program
from bench.loads import closed_loop
from bench.peers.base import Peer
from bench.peers.redis import RELEASE
from bench.peers.warm_up import fresh_servers, leader_of
from bench.report.table import table
from bench.stats.ratios import OURS
from bench.stats.rounds import interleaved, median_round, spread

OURS_S = 5.0
REDIS_REQUESTS = 500_000
REDIS_CLIENTS = 8
REDIS_PIPELINE = 32
NAMES = 100_000_000_000
ETCD_CHECK = "check perf --load xl"
TIMEOUT_S = 300.0


def measure(systems: Sequence[Peer], rounds: int, results: dict[str, Any]) -> bool:
    """Run each system's own generator, raftlock's among them. Return whether raftlock failed."""
    measured: dict[str, list[dict[str, Any]]] = {}
    for order in interleaved(systems, rounds):
        for peer in order:
            if generate := GENERATORS.get(peer.name):
                with fresh_servers(peer) as running:
                    leader = uvloop.run(leader_of(peer, running))
                    measured.setdefault(peer.name, []).append(generate(leader))
    results["native"] = {name: median_round(each, rate) for name, each in measured.items()}
    results["native_rounds"] = measured
    rows = [
        (name, rate(one), spread([*map(rate, measured[name])]), one.get("left_out", one.get("by")))
        for name, one in results["native"].items()
    ]
    print(table(("system", "op/s", "spread", "native load generator"), rows), flush=True)
    failures = [one for one in measured[OURS] if one["errors"] or one["token_errors"]]
    for one in failures:
        print(f"{OURS}: errors {one['errors']}, {one['token_errors']} tokens out of order")
    return bool(failures)


def rate(one: dict[str, Any]) -> float | None:
    return one.get("operations_per_second", one.get("writes_per_second"))


def pipelined(leader: str) -> dict[str, Any]:
    connections, depth = closed_loop.PIPELINED
    job = closed_loop.measure(leader, closed_loop.PIPELINED, OURS_S)
    return {"by": f"bench throughput, {connections} x {depth}", **uvloop.run(job)}


def redis_benchmark(leader: str) -> dict[str, Any]:
    """Time SET NX PX and the release script.

    Names are random, so a release rarely finds a key and writes nothing, which favours Redis.
    """
    if shutil.which("redis-benchmark") is None:
        return {"left_out": "redis-benchmark is not on PATH (Debian: redis-tools)"}
    host, _, port = leader.rpartition(":")
    common = [
        "redis-benchmark",
        "-h",
        host,
        "-p",
        port,
        "-P",
        str(REDIS_PIPELINE),
        "-c",
        str(REDIS_CLIENTS),
    ]
    common += ["-n", str(REDIS_REQUESTS), "-r", str(NAMES), "--csv"]
    name = "bench:__rand_int__"
    acquire = csv_rate(_run([*common, "SET", name, "token", "NX", "PX", "10000"]))
    release = csv_rate(_run([*common, "EVAL", RELEASE, "1", name, "token"]))
    return {
        "by": f"redis-benchmark -P {REDIS_PIPELINE}",
        "acquires_per_second": acquire,
        "releases_per_second": release,
        # The harmonic mean: there are as many acquires as releases.
        "operations_per_second": round(2 / (1 / acquire + 1 / release))
        if acquire and release
        else None,
    }


def etcd_check_perf(leader: str) -> dict[str, Any]:
    etcdctl = program("etcdctl")
    if etcdctl is None:
        return {"left_out": "etcdctl is not installed (make etcd)"}
    output = _run([etcdctl, "--endpoints", leader, *ETCD_CHECK.split()])
    lines = [
        line.strip()
        for line in re.split(r"[\r\n]+", output)
        if re.match(r"\s*(PASS|FAIL|Slow|Std)", line)
    ]
    return {
        "by": f"etcdctl {ETCD_CHECK}",
        "writes_per_second": writes_per_second(output),
        "said": lines,
    }


def csv_rate(output: str) -> float | None:
    """Parse the requests per second from redis-benchmark's CSV."""
    rows = list(csv.DictReader(io.StringIO(output)))
    try:
        return float(rows[-1]["rps"])
    except IndexError, KeyError, TypeError, ValueError:
        return None


def writes_per_second(output: str) -> int | None:
    """Parse etcdctl's throughput, whether it calls it a pass or a failure."""
    found = re.search(r"(\d+) writes/s", output)
    return int(found[1]) if found else None


def _run(command: list[str]) -> str:
    # etcdctl exits with an error if it rates the result a failure, but the figure still counts.
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    return done.stdout + done.stderr


GENERATORS: dict[str, Callable[[str], dict[str, Any]]] = {
    OURS: pipelined,
    "etcd": etcd_check_perf,
    "redis": redis_benchmark,
    "redis_memory": redis_benchmark,
}
