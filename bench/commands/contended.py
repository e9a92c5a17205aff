"""Handovers per second, fairness and FIFO order when many clients want one lock.

"fairness" is Jain's index over the clients' grants: 1 if all are equal, 1/n if one client has them
all. "overtaken" counts acquires that were granted after one that was sent when they were already
queued, and must be 0.
"""

import argparse

import uvloop

from bench.harness.cluster import given_or_local
from bench.loads.closed_loop import failed
from bench.loads.contention import CLIENTS, measure
from bench.report.machine import machine_line
from bench.report.options import add_endpoints, add_seconds, count
from bench.report.results import write
from bench.report.table import records_table

COLUMNS = {
    "clients": "clients",
    "handovers_per_second": "handovers/s",
    "p50_ms": "wait p50 ms",
    "p99_ms": "p99 ms",
    "grants_min": "min grants",
    "grants_max": "max grants",
    "jain": "fairness",
    "overtaken": "overtaken",
    "token_errors": "token errors",
    "errors": "errors",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--clients", type=count, default=CLIENTS, help="that want the lock")
    add_seconds(parser, 5.0)
    add_endpoints(parser)


def run(options: argparse.Namespace) -> int:
    with given_or_local(options.endpoints) as endpoints:
        result = uvloop.run(measure(endpoints, clients=options.clients, seconds=options.seconds))
    print(records_table(COLUMNS, [result | result["wait"]]))
    print(f"one lock for {options.seconds:g} s; {machine_line()}")
    write(options, result)
    return int(failed(result) or result["overtaken"] > 0)
