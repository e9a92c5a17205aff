"""Shared locks, semaphores, several names and watches, against exclusive locks in the same run.

  costs       CPU time of all three nodes for an acquire and its release, in batches of 1,000
  watchers    the same for exclusive locks, with and without idle watches of other names
  readers     readers queued behind a writer: whether all get in, and any node's longest stall

The watchers' cost is that of the steady state. It leaves out the name index, which a node builds when
a watch of a prefix starts, and keeps up for the next 200,000 acquires.

All parts take about three minutes. A ratio above its target does not change the exit code, but a
reader that was not let in does. For exclusive locks against an earlier commit, use `against`; for
single calls through the clients, `interfaces`.
"""

import argparse
from typing import Any

import uvloop

from bench.comparison import primitives
from bench.harness.cluster import local_cluster
from bench.loads.claims import BATCH
from bench.report.machine import machine_line
from bench.report.options import UsageError, count, names_in, positive
from bench.report.results import write
from bench.report.table import records_table
from raftlock_wire import limits

PARTS = ("costs", "watchers", "readers")
SIZES_MAX = {
    "holders": limits.HOLDERS_PER_RESOURCE_MAX - BATCH,
    "readers": limits.WAITERS_PER_RESOURCE_MAX,
    "watchers": limits.WATCHES_MAX,
}
COLUMNS = {
    "costs": {
        "case": "acquire and release",
        "nodes_us": "node CPU us",
        "baseline_us": "exclusive us",
        "ratio": "ratio",
        "low": "95% from",
        "high": "to",
        "target": "target",
    },
    "readers": {
        "readers": "readers behind a writer",
        "let_in": "let in",
        "took_ms": "took ms",
        "stall_before_ms": "longest stall ms: before",
        "longest_stall_ms": "after",
        "target_ms": "target",
    },
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--parts", default=",".join(PARTS), help="see above")
    add("--holders", type=count, default=100_000, help="of a crowded name")
    add("--readers", type=count, default=10_000, help="behind the writer")
    add("--watchers", type=count, default=10_000, help="of other names, over all nodes")
    add("--rounds", type=count, default=6, help="of each comparison; best an even number")
    add("--seconds", type=positive, default=10.0, help="of one round")


def run(options: argparse.Namespace) -> int:
    parts = names_in(options.parts, PARTS, "--parts")
    for name, size_max in SIZES_MAX.items():
        if getattr(options, name) > size_max:
            raise UsageError(f"--{name} must be from 1 to {size_max:,}")
    results = measure(parts, options)
    for name, rows in results.items():
        if rows:
            print(records_table(COLUMNS[name], rows), end="\n\n")
    print(f"{options.rounds} rounds of {options.seconds:g} s; {machine_line()}")
    write(options, results)
    return 1 if any(row["let_in"] < row["readers"] for row in results["readers"]) else 0


def measure(parts: list[str], options: argparse.Namespace) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each table."""
    found: dict[str, list[dict[str, Any]]] = {name: [] for name in COLUMNS}
    timing = {"rounds": options.rounds, "seconds": options.seconds}
    if "costs" in parts:
        with local_cluster() as cluster:
            uvloop.run(primitives.fill(cluster.endpoints, options.holders))
            job = primitives.claim_costs(cluster.endpoints, holders=options.holders, **timing)
            found["costs"] = uvloop.run(job)
    if "watchers" in parts:
        with local_cluster() as first, local_cluster() as second:
            pair = first.endpoints, second.endpoints
            row = uvloop.run(primitives.watch_cost(pair, watchers=options.watchers, **timing))
            found["costs"].append(row)
    if "readers" in parts:
        with local_cluster() as cluster:
            row = uvloop.run(primitives.let_readers_in(cluster.endpoints, options.readers))
            found["readers"].append(row)
    return found
