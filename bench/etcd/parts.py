"""Runs each load on both systems, and reduces it to a row of the table."""

import argparse
import contextlib
import itertools
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from operator import itemgetter
from typing import Any

import uvloop

from bench.comparison import paired
from bench.comparison.failover import inject_faults
from bench.etcd import loads
from bench.etcd.go_client import Result
from bench.etcd.systems import Reference
from bench.harness.cluster import ETCD_GATEWAYS
from bench.harness.faults import KILL
from bench.peers.warm_up import fresh_servers
from bench.stats.gaps import pooled
from bench.stats.ratios import OURS
from bench.stats.rounds import interleaved, median_round, shares

LOOPS = {
    "mutex": ("mutex", False),
    "service": ("service", False),
    "mutex-contended": ("mutex", True),
    "service-contended": ("service", True),
}
"""The recipe of each closed loop, and whether all clients want the same lock."""
ALL = (*LOOPS, "failover", "expiry", "idle")
TARGETS = {"mutex": 1.5, "service": 1.5, "failover": 5.0, "expiry": 10.0, "idle": 1.0}
CONTENDED_SHARE = 1 / 3
"""Of `--seconds`. These loops have no target, and mainly test mutual exclusion."""
IDLE_SLICES = 6
IDLE_SLICE_SHARE = 1 / 6

type Row = dict[str, Any]
type BySystem[T] = Mapping[str, T]


def measure(
    names: Collection[str], systems: Sequence[Reference], options: argparse.Namespace
) -> dict[str, Row]:
    """Return a row for each of the named loads."""
    rows = _in_rounds(names, systems, options)
    if "expiry" in names:
        rows["expiry"] = _expiry(systems, options)
    if "idle" in names:
        rows["idle"] = _idle(options)
    return {name: row | {"target": TARGETS.get(name)} for name, row in rows.items()}


def row_of(
    unit: str,
    figure: str,
    results: BySystem[Result],
    rounds: BySystem[Sequence[Result]],
    *,
    lower_is_better: bool = False,
) -> Row:
    """Compare raftlock's result with the other one. Errors are those of all rounds."""
    ours, (other,) = results[OURS], [one for name, one in results.items() if name != OURS]
    ratio = other[figure] / ours[figure] if lower_is_better else ours[figure] / other[figure]
    errors: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for name, each in rounds.items():
        for one in each:
            errors[name].update(one.get("errors", {}))
    return {
        "unit": unit,
        OURS: ours[figure],
        "other": other[figure],
        "ratio": round(ratio, 2),
        "raftlock_us": ours.get("servers_us"),
        "other_us": other.get("servers_us"),
        "errors": errors,
        "rounds": rounds,
    }


def _in_rounds(
    names: Collection[str], systems: Sequence[Reference], options: argparse.Namespace
) -> dict[str, Row]:
    """Run the closed loops and then the kills, on a new cluster of each system in each round."""
    loops = [name for name in LOOPS if name in names]
    kills = shares(options.kills, options.rounds) if "failover" in names else []
    found: defaultdict[str, defaultdict[str, list[Result]]] = defaultdict(lambda: defaultdict(list))
    for number, order in enumerate(interleaved(systems, options.rounds if loops else len(kills))):
        with contextlib.ExitStack() as stack:
            # Both run at once: the machine's speed changes within the time that a cluster needs to start.
            pair = [(system, stack.enter_context(fresh_servers(system))) for system in order]
            for name, (system, running) in itertools.product(loops, pair):
                recipe, contended = LOOPS[name]
                job = loads.lock_and_unlock(
                    system, running, recipe,
                    options.seconds * (CONTENDED_SHARE if contended else 1),
                    clients=options.clients,
                    connections=options.connections or options.clients,
                    names=1 if contended else options.clients,
                )  # fmt: skip
                found[name][system.name].append(uvloop.run(job))
            for system, running in pair if number < len(kills) else ():
                job = inject_faults(system, running, KILL, times=kills[number], seed=number)
                # Nothing plots the timeline, which would fill most of the result file.
                found["failover"][system.name].append(uvloop.run(job) | {"timeline": []})
    rows = {}
    for name in loops:
        medians = {s: median_round(r, itemgetter("per_second")) for s, r in found[name].items()}
        rows[name] = row_of("per second", "per_second", medians, found[name])
    if kills:
        rounds = found["failover"]
        all_gaps = {system: pooled(each) for system, each in rounds.items()}
        rows["failover"] = row_of("ms", "gap_median_ms", all_gaps, rounds, lower_is_better=True)
    return rows


def _expiry(systems: Sequence[Reference], options: argparse.Namespace) -> Row:
    """Run once on each system: etcd needs half a minute for it."""
    results = {}
    for system in systems:
        with fresh_servers(system) as running:
            job = loads.expire(system, running, options.leases, options.fill)
            results[system.name] = uvloop.run(job)
    rounds = {name: [one] for name, one in results.items()}
    return row_of("s", "after_first_due_s", results, rounds, lower_is_better=True)


def _idle(options: argparse.Namespace) -> Row:
    """Measure as `against` does: a small difference would be lost between two separate runs."""
    sides: paired.Sides = {OURS: {ETCD_GATEWAYS: "on"}, "without": {}}
    errors: Counter[str] = Counter()
    slicing = argparse.Namespace(
        workload="pipelined", slices=IDLE_SLICES, seconds=options.seconds * IDLE_SLICE_SHARE,
        rate=None, restart=False, locks=0, ttl=0.0,
    )  # fmt: skip
    rounds = [paired.one_round(sides, n, slicing, errors) for n in range(options.rounds)]
    compared = paired.compare(rounds)
    rate, cpu_us = compared["operations_per_second"], compared["nodes_us_per_operation"]
    results = {side: {"rate": rate[side], "servers_us": cpu_us[side]} for side in sides}
    row = row_of("per second", "rate", results, {s: [one[s] for one in rounds] for s in sides})
    row["errors"][OURS] += errors
    return row | {"ratio": rate["ratio"], "interval": (rate["low"], rate["high"])}
