"""Throughput with long-held locks, like those of orders or jobs.

The other loads reuse their names within a second, so everything stays in the CPU cache. Here the
table holds N locks; each acquire uses a new name, and each release picks a random held lock. A
lock lasts 2N operations on average: 30 s with a million locks at 67,000 op/s. At the end the
leader must hold exactly as many locks as the load believes it does.

Names are 30 bytes and look random. Each acquire has one of 100 owners and one of four TTLs (1 to 2
times --ttl), and every tenth has metadata of its own.
"""

import argparse
import time
from collections import Counter
from typing import Any

import uvloop

from bench.harness.cluster import LocalCluster, local_cluster, longest_stall_ms
from bench.harness.process import CpuMeter, node_pids, peak_rss, statuses
from bench.loads.turnover import CONNECTIONS, DEPTH, HeldLocks, fill, turn_over
from bench.report.machine import machine_line
from bench.report.options import UsageError, add_seconds, add_turnover_options, positive
from bench.report.results import write
from bench.report.table import records_table
from bench.stats.summaries import latency_summary
from raftlock.loadgen.load import find_leader

COLUMNS = {
    "locks": "locks",
    "fill_per_second": "fill/s",
    "operations_per_second": "op/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "backlog_max": "backlog",
    "nodes_us_per_operation": "node CPU us/op",
    "longest_stall_ms": "stall ms",
    "peak_mb": "peak MB",
    "errors": "errors",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add_turnover_options(parser)
    parser.add_argument(
        "--rate", type=positive, help="op/s of an open loop, instead of a closed one"
    )
    add_seconds(parser, 60.0)


def run(options: argparse.Namespace) -> int:
    if options.ttl <= options.seconds:
        raise UsageError(
            f"leases are not renewed, so --ttl {options.ttl:g} must outlast the fill and --seconds {options.seconds:g}"
        )
    with local_cluster() as cluster:
        result = uvloop.run(measure(cluster, options))
    print(records_table(COLUMNS, [result]))
    load = f"an open loop of {options.rate:,g}/s" if options.rate else f"{CONNECTIONS} x {DEPTH}"
    print(f"{load} for {options.seconds:g} s, TTLs from {options.ttl:g} s; {machine_line()}")
    write(options, result)
    return 1 if result["errors"] else 0


async def measure(cluster: LocalCluster, options: argparse.Namespace) -> dict[str, Any]:
    leader = await find_leader(cluster.endpoints)
    pids = await node_pids(cluster.endpoints)
    held, meter, errors = (
        HeldLocks(options.locks, ttl_s=options.ttl),
        CpuMeter(pids),
        Counter[str](),
    )
    began = time.perf_counter()
    await fill(leader, held, errors)
    fill_per_second = len(held) / (time.perf_counter() - began)
    tally, took = await turn_over(
        leader, held, rate=options.rate, seconds=options.seconds, meter=meter
    )
    errors.update(tally.statuses)
    counted = (await statuses([leader]))[leader].locks
    if not tally.overflowed:
        errors += Counter({"missing": len(held) - counted, "left over": counted - len(held)})
    stall_ms = longest_stall_ms(cluster.endpoints)
    return {
        "locks": options.locks,
        "fill_per_second": round(fill_per_second),
        "operations_per_second": round(len(tally.latencies) / took),
        **latency_summary(tally.latencies),
        "backlog_max": tally.backlog_max,
        "nodes_us_per_operation": round(meter.used_s * 1e6 / max(1, len(tally.latencies)), 2),
        "longest_stall_ms": stall_ms,
        "peak_mb": max(map(peak_rss, pids)) // 10**6,
        "errors": dict(errors),
    }
