"""The closed loops on every system: throughput and latency at the same concurrency."""

import argparse
import math
import statistics
from collections.abc import Collection, Sequence
from typing import Any

import uvloop

from bench.comparison import floor
from bench.loads.closed_loop import PIPELINED, WORKLOADS, Result, failed, summary
from bench.peers.base import Peer
from bench.peers.warm_up import closed_loop, warmed_up
from bench.report.machine import machine_line
from bench.report.table import table
from bench.stats.ratios import OURS, entry
from bench.stats.rounds import interleaved, spread

QUICK_WARM_UP_S = 10.0
CURVE = {f"curve_{depth}": (PIPELINED[0], depth) for depth in (1, 4, 16, 64)} | {
    "pipelined": PIPELINED
}
type Rounds = dict[str, dict[str, list[Result]]]
"""Each round's result, by workload and system."""


def measure(
    names: Collection[str],
    systems: Sequence[Peer],
    options: argparse.Namespace,
    results: dict[str, Any],
) -> bool:
    """Measure the named workloads and add them to `results`. Return whether raftlock failed."""
    shapes = {name: WORKLOADS[name] for name in names if name in WORKLOADS}
    if options.curve:
        shapes |= CURVE
    rounds: Rounds = {name: {peer.name: [] for peer in systems} for name in shapes}
    floors = []
    warm_up_s = QUICK_WARM_UP_S if options.quick else math.inf
    for order in interleaved(systems, options.rounds):
        if "closed_1" in shapes:
            floors.append(floor.measure())
        for peer in order:
            with warmed_up(peer, at_most_s=warm_up_s) as running:
                for name, shape in shapes.items():
                    job = closed_loop(peer, running, shape, options.seconds)
                    rounds[name][peer.name].append(uvloop.run(job))
    results |= _show(rounds)
    for peer in systems:
        print(f"{peer.name} {peer.version}: {peer.differs}")
    print(f"medians of {options.rounds} rounds of {options.seconds:g} s; {machine_line()}")
    results["not_warm"] = [peer.name for peer in systems if peer.warm_up_s > warm_up_s]
    for name in results["not_warm"]:
        print(f"{name} is not warm after {warm_up_s:g} s; it is faster without --quick")
    if floors:
        results["floor"] = {key: statistics.median(one[key] for one in floors) for key in floors[0]}
        heads = ("fdatasync ms", "round trip ms", "latency floor ms (1 sync + 2 round trips)")
        print(table(heads, [list(results["floor"].values())]))
    if options.curve:
        results["curve"] = {
            peer.name: [
                {"depth": depth, **results["latency"][name][peer.name]}
                for name, (_, depth) in CURVE.items()
            ]
            for peer in systems
        }
    # A peer's errors are only shown; raftlock's fail the run.
    return any(failed(one) for by_system in rounds.values() for one in by_system[OURS])


def _show(rounds: Rounds) -> dict[str, Any]:
    """Print the table, and return the entries for the JSON."""
    results: dict[str, Any] = {"latency": {}, "rounds": rounds}
    rate, rows = "operations_per_second", []
    for name, by_system in rounds.items():
        medians = results["latency"][name] = {s: summary(each) for s, each in by_system.items()}
        results[name] = entry(name, {s: float(one[rate]) for s, one in medians.items()})
        for system, one in medians.items():
            apart = spread([each[rate] for each in by_system[system]])
            latency, ratio = (one["p50_ms"], one["p99_ms"]), results[name]["ratio"].get(system)
            rows.append((name, system, one[rate], apart, *latency, ratio, one["errors"]))
    heads = ("workload", "system", "op/s", "spread", "p50 ms", "p99 ms", "raftlock ratio", "errors")
    print(table(heads, rows))
    return results
