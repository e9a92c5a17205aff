"""Latency percentiles at a fixed rate, in an open loop without coordinated omission.

Each operation has a scheduled time, and its latency counts from then even if it is sent late.
"sent late" is the longest such delay, and "backlog" the most operations that waited for a slot.
The run gives up at a backlog of 200,000: the rate is then more than the cluster can sustain.
"""

import argparse
import operator
from typing import Any

import uvloop

from bench.harness.cluster import given_or_local
from bench.loads.open_loop import OpenTally, open_loop
from bench.report.machine import machine_line
from bench.report.options import add_endpoints, add_seconds, count, positive
from bench.report.results import write
from bench.report.table import records_table
from bench.stats.summaries import latency_summary
from raftlock.loadgen.load import find_leader

WARM_UP_S = 1.0
COLUMNS = {
    "rate": "offered/s",
    "operations_per_second": "op/s",
    "p50_ms": "p50 ms",
    "p90_ms": "p90 ms",
    "p99_ms": "p99 ms",
    "p99_9_ms": "p99.9 ms",
    "max_ms": "max ms",
    "sent_late_max_ms": "sent late ms",
    "backlog_max": "backlog",
    "errors": "errors",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--rate", type=positive, nargs="+", default=[10_000.0], help="op/s; one run for each")
    add("--connections", type=count, default=8, help="that share the load")
    add_seconds(parser, 10.0)
    add_endpoints(parser)


def run(options: argparse.Namespace) -> int:
    with given_or_local(options.endpoints) as endpoints:
        results = [
            uvloop.run(measure(endpoints, rate, options.connections, options.seconds))
            for rate in options.rate
        ]
    print(records_table(COLUMNS, results))
    for one in results:
        if one["overflowed"]:
            print(f"gave up at {one['rate']:,g} op/s: the backlog overflowed")
    print(f"{options.connections} connections, {options.seconds:g} s per rate; {machine_line()}")
    write(options, results)
    return int(any(one["errors"] or one["overflowed"] for one in results))


async def measure(
    endpoints: list[str], rate: float, connections: int, seconds: float
) -> dict[str, Any]:
    leader, tally, whole = await find_leader(endpoints), OpenTally(), WARM_UP_S + seconds
    await open_loop(leader, rate=rate, connections=connections, seconds=whole, tally=tally)
    return {"rate": rate, "connections": connections, **figures(tally, seconds)}


def figures(tally: OpenTally, seconds: float) -> dict[str, Any]:
    """Summarise the operations that were scheduled after the warm-up."""
    first = min(tally.intended, default=0.0) + WARM_UP_S
    counted = [
        latency
        for intended, latency in zip(tally.intended, tally.latencies, strict=True)
        if intended >= first
    ]
    # A loop that falls behind is answered after its end, so `seconds` would overstate its rate.
    last = max(map(operator.add, tally.intended, tally.latencies, strict=True), default=first)
    return {
        "operations_per_second": round(len(counted) / max(seconds, last - first)),
        **latency_summary(counted),
        "sent_late_max_ms": round(tally.late_max * 1e3, 3),
        "backlog_max": tally.backlog_max,
        "errors": tally.statuses,
        "overflowed": tally.overflowed,
    }
