"""Compares the model of `raftlock plan` with the steady phase of an `http-load --json` result.

The model is told the run's load and its numbers of shards and gateways. A plan gives each process a
core, whereas that run shares the machine's. Three fixed rules account for this, and take only the
yardstick and the load generator's CPU time from the run:

- CPU times are scaled by the run's yardstick over the calibration's.
- They are multiplied by what sharing the cores added in an unpinned trial of `capacity`.
- A process waits for one of c cores, so at utilization u all work takes 1 / (1 - u^c) times as long.

The target is an error of at most 25%.
"""

import argparse
import math
from dataclasses import replace
from typing import Any

from bench.commands.capacity import RESULTS
from bench.http_load.pool import CONNECTIONS_MAX
from bench.http_load.schedule import STEADY
from bench.http_load.tiers import GATEWAYS, SHARDS
from bench.report.results import reading, write
from bench.report.table import table
from raftlock.planning.files import read_constants
from raftlock.planning.http import delay_s, http_work
from raftlock.planning.usage import PACKET_OVERHEAD, usage
from raftlock.planning.workload import Workload, locks_held

TARGET = 0.25
LOOPBACK = {"round_trip_s": 0.00004, "fsync_s": 0.00015}
"""Of the benchmarks' machine."""
STRETCHES = [1.01**step for step in range(400)]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("file", nargs="?", default=str(RESULTS / "http-load.json"), help="the run")


def run(options: argparse.Namespace) -> int:
    with reading(options.file, ["http-load"]) as result:
        pairs = compared(result)
    rows = [(name, *pair, f"{error(pair):+.0%}") for name, pair in pairs.items()]
    print(table(("figure", "planned", "measured", "error"), rows), summary(pairs), sep="\n")
    write(options, pairs)
    return 0


def compared(result: dict[str, Any]) -> dict[str, tuple[float, float]]:
    """Return each figure as planned and as measured."""
    known, options, cores = read_constants(), result["options"], result["machine"]["cores"]
    steady, callers = result["results"]["phases"][STEADY], result["results"]["callers"]
    with reading(str(RESULTS / "capacity.json"), ["capacity"]) as calibration:
        factor = steady["yardstick_ms"] / known.yardstick_ms * calibration["results"]["sharing"]
    known = replace(known.slower(factor), assumed=replace(known.assumed, **LOOPBACK))
    rate, hold_s = steady["rate"], options["hold"] or options["ttl"]
    load = Workload(rate=rate, peak=rate, locks=locks_held(rate, hold_s), hold_s=hold_s, ttl_s=options["ttl"], clients=callers, via_http=True)  # fmt: skip
    # Each JWT is verified once in the run, and connections last throughout.
    verifying = replace(http_work(load, SHARDS, rate, options["seconds"] + hold_s), second=GATEWAYS)
    balancing = replace(http_work(load, SHARDS, rate, math.inf), second=1)
    gateways, balancer = known.gateway_cpu_us.times(verifying) / 1e6, known.balancer_cpu_us.times(balancing) / 1e6  # fmt: skip
    for stretch in STRETCHES:
        shard = usage(load.on_one_shard(SHARDS, rate, GATEWAYS), slow := known.slower(stretch))
        leaders, followers = (SHARDS * one / stretch for one in (shard.leader_cores, 2 * shard.follower_cores))  # fmt: skip
        used = {"balancer": balancer, "gateways": gateways, "leaders": leaders, "followers": followers}  # fmt: skip
        busy = (sum(used.values()) + steady["cpu_us"]["generator"] * rate / 1e6) / cores
        if stretch * (1 - busy**cores) >= 1:
            break
    each = known.memory
    memory = {
        "balancer": each.balancer + CONNECTIONS_MAX * each.caller,
        "gateways": GATEWAYS * each.gateway + callers * each.token,
        "leaders": SHARDS * (shard.memory_bytes - each.node_gateway),
        "nodes' gateways": SHARDS * load.nodes * each.node_gateway,
    }
    front_s = delay_s(slow.gateway_cpu_us, gateways * stretch / GATEWAYS) + delay_s(slow.balancer_cpu_us, balancer * stretch)  # fmt: skip

    def sent(path: str) -> float:
        to, back, packets_to, packets_back = steady["traffic"][path].values()
        return float(to + back + (packets_to + packets_back) * PACKET_OVERHEAD)

    return {
        **{f"CPU time of the {tier}": (one * 1e6 / rate, steady["cpu_us"][tier]) for tier, one in used.items()},
        **{f"memory of the {tier}": (one / 1e6, steady["memory_mb"][tier]) for tier, one in memory.items()},
        "bytes on links": (SHARDS * shard.client_bytes / rate, sent("gateways - nodes")),
        "bytes of replication": (SHARDS * shard.replication_bytes / rate, sent("nodes - nodes")),
        "median latency": ((shard.median_s + front_s) * 1e3, steady["latency"]["p50_ms"] - steady["lateness"]["p50_ms"]),
    }  # fmt: skip


def error(pair: tuple[float, float]) -> float:
    return pair[0] / pair[1] - 1


def summary(pairs: dict[str, tuple[float, float]]) -> str:
    """Return how many figures met the target, and the largest error."""
    met = sum(abs(error(pair)) <= TARGET for pair in pairs.values())
    worst = max(pairs, key=lambda name: abs(error(pairs[name])))
    return f"{met} of {len(pairs)} figures were within {TARGET:.0%}; the worst was {worst} ({error(pairs[worst]):+.0%})."
