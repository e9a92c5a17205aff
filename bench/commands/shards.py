"""The nodes' CPU time per operation with 1, 2 and 4 shards, at the same total rate.

Each shard has three nodes, and all of them share this machine, so this shows a cost and no speed-up. Once the
cores are full, batches grow and hide part of that cost. So one unsharded cluster is also run at a single shard's
rate, which shows what each shard uses when it has the machine to itself.
"""

import argparse
import asyncio
import statistics
from collections import defaultdict
from typing import Any

import uvloop

from bench.harness.cluster import LocalCluster, local_cluster
from bench.harness.process import CpuMeter, node_pids
from bench.loads.open_loop import OpenTally, open_loop
from bench.report.machine import machine_line
from bench.report.options import add_seconds, count, positive
from bench.report.results import BenchError, write
from bench.report.table import records_table
from raftlock.loadgen.load import find_leader, stem_on

CONNECTIONS = 2
"""To each shard."""
WARM_UP_S = 1.0
ENTRIES = "raftlock_entries_applied_total"
COLUMNS = {
    "shards": "Shards",
    "us_per_operation": "CPU µs per operation",
    "operations_per_entry": "Operations per log entry",
    "us_per_entry": "CPU µs per log entry",
    "unsharded_us": "One shard's rate on a cluster alone, µs",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--shards", type=count, nargs="+", default=[1, 2, 4], help="the sizes of the sets")
    add("--rate", type=positive, default=8_000.0, help="op/s of all shards together")
    add("--rounds", type=count, default=3, help="of which the median is shown")
    add_seconds(parser, 5.0)


def run(options: argparse.Namespace) -> int:
    rounds: defaultdict[int, list[dict[str, float]]] = defaultdict(list)
    for _ in range(options.rounds):
        for shards in options.shards:
            with local_cluster(shards=shards) as first:
                clusters = [first.shard(number) for number in range(shards)]
                figures = uvloop.run(measure(clusters, options.rate, options.seconds))
            with local_cluster() as alone:
                same = uvloop.run(measure([alone], options.rate / shards, options.seconds))
            rounds[shards].append({**figures, "unsharded_us": same["us_per_operation"]})
    results = [{"shards": shards, **medians(found)} for shards, found in rounds.items()]
    print(records_table(COLUMNS, results))
    print(f"{options.rate:,g} op/s in an open loop; {machine_line()}")
    write(options, results)
    return 0


def medians(rounds: list[dict[str, float]]) -> dict[str, Any]:
    return {name: round(statistics.median(one[name] for one in rounds), 1) for name in rounds[0]}


async def measure(clusters: list[LocalCluster], rate: float, seconds: float) -> dict[str, float]:
    pids = await node_pids([endpoint for one in clusters for endpoint in one.endpoints])
    await load(clusters, rate, WARM_UP_S)
    busy = CpuMeter(pids)
    entries = -applied_entries(clusters)
    with busy:
        operations = await load(clusters, rate, seconds)
    entries += applied_entries(clusters)
    return {
        "us_per_operation": busy.used_s * 1e6 / operations,
        "operations_per_entry": operations / entries,
        "us_per_entry": busy.used_s * 1e6 / entries,
    }


def applied_entries(clusters: list[LocalCluster]) -> float:
    return sum(max(one.metrics(node)[ENTRIES] for node in one.endpoints) for one in clusters)


async def load(clusters: list[LocalCluster], rate: float, seconds: float) -> int:
    """Divide a rate among the shards' leaders, and return how many operations were answered."""
    tally = OpenTally()
    leaders = [await find_leader(cluster.endpoints) for cluster in clusters]
    await asyncio.gather(
        *(
            open_loop(
                leader,
                rate=rate / len(leaders),
                connections=CONNECTIONS,
                seconds=seconds,
                tally=tally,
                stem=stem_on(number, len(leaders)),
            )
            for number, leader in enumerate(leaders)
        )
    )
    if tally.statuses or tally.overflowed:
        raise BenchError(f"{len(leaders)} shards did not sustain the rate: {tally.statuses}")
    return len(tally.latencies)
