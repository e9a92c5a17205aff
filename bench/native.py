"""The peers' own load generators, on servers that a comparison runs: no peer is measured through Python here."""

import csv
import io
import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from typing import Any

import uvloop

from bench.peers.base import Peer, alone
from bench.peers.etcd import Etcd
from bench.peers.footing import leader_first
from bench.peers.raftlock import Raftlock
from bench.peers.redis import Redis
from bench.process import program
from bench.ratios import OURS
from bench.report import table
from bench.rounds import interleaved, median_round, spread
from bench.throughput import WORKLOADS

OURS_S = 5.0
REDIS_REQUESTS = 500_000
REDIS_CLIENTS = 8
REDIS_PIPELINE = 32
NAMES = 100_000_000_000
ETCD_CHECK = "check perf --load xl"
TIMEOUT_S = 300.0
RELEASE = "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0"


def measure(systems: Sequence[Peer], rounds: int, results: dict[str, Any]) -> bool:
    """Run the generator of each system that has one, print the table, and add to the results. Return whether raftlock erred.

    raftlock's takes its turns too: a ratio to its figure of some minutes before would be the machine's.
    """
    measured: dict[str, list[dict[str, Any]]] = {}
    for order in interleaved(systems, rounds):
        for peer in order:
            if generate := _generator_of(peer):
                with alone(peer) as running:
                    leader, *_ = uvloop.run(leader_first(peer, running))
                    measured.setdefault(peer.name, []).append(generate(leader))
    results["native"] = {name: median_round(each, rate) for name, each in measured.items()}
    results["native_rounds"] = measured
    rows = [
        (name, rate(one), spread([*map(rate, measured[name])]), one.get("left_out", one.get("by")))
        for name, one in results["native"].items()
    ]  # fmt: skip
    print(table(("own load generator", "op/s", "spread", "by"), rows), flush=True)
    erred = [one for one in measured[OURS] if one["errors"] or one["token_errors"]]
    for one in erred:
        print(f"{OURS}: errors {one['errors']}, {one['token_errors']} tokens out of order")
    return bool(erred)


def _generator_of(peer: Peer) -> Callable[[str], dict[str, Any]] | None:
    generators = {Raftlock: pipelined, Etcd: etcd_check_perf, Redis: redis_benchmark}
    return generators.get(type(peer))


def rate(one: dict[str, Any]) -> float | None:
    """Return the operations a second of any generator's round; None if it has none."""
    return one.get("operations_per_second", one.get("writes_per_second"))


def pipelined(leader: str) -> dict[str, Any]:
    """Return what `bench throughput` says of raftlock's pipelined workload."""
    connections, depth = WORKLOADS["pipelined"]
    job = Raftlock().measure(leader, connections=connections, depth=depth, seconds=OURS_S)
    return {"by": f"bench throughput, {connections} x {depth}", **uvloop.run(job)}


def redis_benchmark(leader: str) -> dict[str, Any]:
    """Return what `redis-benchmark -P 32` says of SET NX PX, and of the script that releases.

    Names are drawn at random, so each SET finds its name free, and hardly a release finds something: it then writes
    nothing, and looks better than it is.
    """
    if shutil.which("redis-benchmark") is None:
        return {"left_out": "redis-benchmark is not on PATH (Debian: redis-tools)"}
    host, _, port = leader.rpartition(":")
    common = ["redis-benchmark", "-h", host, "-p", port, "-P", str(REDIS_PIPELINE), "-c", str(REDIS_CLIENTS)]  # fmt: skip
    common += ["-n", str(REDIS_REQUESTS), "-r", str(NAMES), "--csv"]
    name = "bench:__rand_int__"
    acquire = csv_rate(_run([*common, "SET", name, "token", "NX", "PX", "10000"]))
    release = csv_rate(_run([*common, "EVAL", RELEASE, "1", name, "token"]))
    return {
        "by": f"redis-benchmark -P {REDIS_PIPELINE}",
        "acquires_per_second": acquire,
        "releases_per_second": release,
        # As many of the one as of the other: the time of both together.
        "operations_per_second": round(2 / (1 / acquire + 1 / release)) if acquire and release else None,
    }  # fmt: skip


def etcd_check_perf(leader: str) -> dict[str, Any]:
    """Return what `etcdctl check perf` says: writes a second, and whether that is what it calls a pass."""
    etcdctl = program("etcdctl")
    if etcdctl is None:
        return {"left_out": "etcdctl is not there (make etcd)"}
    said = _run([etcdctl, "--endpoints", leader, *ETCD_CHECK.split()])
    lines = [line.strip() for line in re.split(r"[\r\n]+", said) if re.match(r"\s*(PASS|FAIL|Slow|Std)", line)]  # fmt: skip
    return {
        "by": f"etcdctl {ETCD_CHECK}",
        "writes_per_second": writes_per_second(said),
        "said": lines,
    }


def csv_rate(said: str) -> float | None:
    """Return the requests a second of redis-benchmark's CSV."""
    rows = list(csv.DictReader(io.StringIO(said)))
    try:
        return float(rows[-1]["rps"])
    except IndexError, KeyError, TypeError, ValueError:
        return None


def writes_per_second(said: str) -> int | None:
    """Return the throughput that etcdctl found, passed or not."""
    found = re.search(r"(\d+) writes/s", said)
    return int(found[1]) if found else None


def _run(command: list[str]) -> str:
    # It ends with a code of its own where it calls a result a failure: what it says is what counts.
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    return done.stdout + done.stderr
