"""Python calls per operation on the leader and on a follower, with one request at a time.

The load is closed_1 of `throughput`. sys.monitoring counts each start of a Python function, in all
threads of a node. Timers are counted too, so the count rises when a busy machine lowers the op/s.
"""

import argparse
import json
import os
import socket
import tempfile
from collections import Counter
from itertools import product
from pathlib import Path

import uvloop

from bench.commands.against import ROOT, commit_of, importing, source_of
from bench.harness.cluster import local_cluster
from bench.harness.process import statuses
from bench.loads.closed_loop import WARM_UP_S, WORKLOADS, Result, drive
from bench.report.options import add_seconds, count
from bench.report.results import EMPTY_SLICE, BenchError, expect, write
from bench.report.table import table
from raftlock.loadgen.load import find_leader

ROLES = ("leader", "follower")


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--against", type=commit_of, metavar="COMMIT", help="count that commit's server too")
    add("--top", type=count, metavar="N", help="list the N most called functions of each role")
    add_seconds(parser, 5.0)


def run(options: argparse.Namespace) -> int:
    found = {"here": measure(ROOT, options.seconds)}
    if options.against:
        with source_of(options.against) as source:
            found[options.against] = measure(source, options.seconds)
    for side, role in product(found, ROLES) if options.top else ():
        top = [*found[side][role].items()][: options.top]
        print(table((f"{role}, {side}", "calls/op"), top), end="\n\n")
    totals = [
        (side, *(sum(one[role].values()) for role in ROLES), one["operations_per_second"])
        for side, one in found.items()
    ]
    print(table(("calls/op", *ROLES, "op/s"), totals))
    write(options, found)
    return 0


def measure(source: Path, seconds: float) -> Result:
    """Run a cluster from `source`. Return each role's calls per operation, the most called first."""
    with tempfile.TemporaryDirectory(prefix="raftlock-calls-") as folder:
        variables = importing(source) | {"BENCH_CALLS": folder}
        variables["PYTHONPATH"] += f"{os.pathsep}{ROOT / 'bench' / 'probe'}"
        with local_cluster(variables) as cluster:
            leader = uvloop.run(find_leader(cluster.endpoints))
            uvloop.run(drive(leader, WORKLOADS["closed_1"], WARM_UP_S, warmup=0))
            nodes = uvloop.run(statuses(cluster.endpoints)).values()
            sockets = {node.role: f"{folder}/{node.pid}" for node in nodes}
            expect(sockets.keys(), set(ROLES), "the nodes' roles")
            before = {role: _counts(sockets[role], source) for role in ROLES}
            tally, took = uvloop.run(drive(leader, WORKLOADS["closed_1"], seconds, warmup=0))
            made = {role: _counts(sockets[role], source) - before[role] for role in ROLES}
    expect((tally.statuses, tally.token_errors), ({}, 0), "refusals and token errors")
    if not tally.operations:
        raise BenchError(EMPTY_SLICE)
    return {"operations_per_second": round(tally.operations / took)} | {
        role: {name: number / tally.operations for name, number in calls.most_common()}
        for role, calls in made.items()
    }


def _counts(address: str, source: Path) -> Counter[str]:
    """Return the calls that a node has made since it started, by file and function."""
    with socket.socket(socket.AF_UNIX) as probe, probe.makefile("rb") as answer:
        probe.connect(address)
        rows = json.load(answer)
    return Counter({f"{file.removeprefix(f'{source}/')}:{name}": n for (file, name), n in rows})
