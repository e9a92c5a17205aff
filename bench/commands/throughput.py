"""Throughput of acquire and release on many resources, in a closed loop.

An operation is one acquire or one release, synced on a quorum before it is answered. Workloads are
connections x requests in flight: pipelined is 8 x 256, and closed_N is N x 1. They alternate over
the rounds, and the medians are shown.
"""

import argparse

import uvloop

from bench.harness.cluster import given_or_local
from bench.loads.closed_loop import WORKLOADS, Result, failed, measure, summary
from bench.report.machine import machine_line
from bench.report.options import add_endpoints, add_seconds, count, names_in
from bench.report.results import write
from bench.report.table import LATENCY_COLUMNS, records_table
from raftlock.loadgen.load import find_leader

COLUMNS = {
    "name": "workload",
    "operations_per_second": "op/s",
    **LATENCY_COLUMNS,
    "errors": "errors",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--workloads", default="pipelined,closed_1000,closed_1", help=", ".join(WORKLOADS))
    add("--rounds", type=count, default=3, help="interleaved rounds")
    add_seconds(parser, 8.0)
    add_endpoints(parser)


def run(options: argparse.Namespace) -> int:
    names = names_in(options.workloads, WORKLOADS, "--workloads")
    rounds: dict[str, list[Result]] = {name: [] for name in names}
    with given_or_local(options.endpoints) as endpoints:
        for _ in range(options.rounds):
            for name in names:
                leader = uvloop.run(find_leader(endpoints))
                rounds[name].append(uvloop.run(measure(leader, WORKLOADS[name], options.seconds)))
    medians = {name: summary(measured) for name, measured in rounds.items()}
    print(records_table(COLUMNS, [{"name": name, **one} for name, one in medians.items()]))
    print(f"medians of {options.rounds} rounds of {options.seconds:g} s; {machine_line()}")
    write(options, {"medians": medians, "rounds": rounds})
    return int(any(map(failed, medians.values())))
