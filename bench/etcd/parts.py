"""Runs each load on both systems, and reduces it to a row of the table."""

import argparse
import contextlib
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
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
from bench.harness.servers import Running
from bench.peers.warm_up import fresh_servers
from bench.stats.ratios import OURS
from bench.stats.rounds import interleaved, median_round

OWN_CLIENT = "go-client"
"""The loop in which each system has its own Go client."""
LOOPS = {
    "mutex": ("mutex", False),
    "service": ("service", False),
    "mutex-contended": ("mutex", True),
    "service-contended": ("service", True),
    OWN_CLIENT: ("mutex", False),
}
"""The recipe of each closed loop, and whether all clients want the same lock."""
ALL = (*LOOPS, "failover", "expiry", "idle")
TARGETS = {
    "mutex": 1.5,
    "service": 1.5,
    OWN_CLIENT: 1.5,
    "failover": 5.0,
    "expiry": 10.0,
    "idle": 1.0,
}
CONTENDED_SHARE = 1 / 2
"""Of `--seconds`. These loops have no target, and mainly test mutual exclusion."""
IDLE_SLICES = 4
IDLE_SLICE_SHARE = 1 / 4

type Row = dict[str, Any]
type Pair = Sequence[tuple[Reference, Running]]
type BySystem[T] = Mapping[str, T]


def measure(
    names: Collection[str], systems: Sequence[Reference], options: argparse.Namespace
) -> dict[str, Row]:
    """Return a row for each of the named loads."""
    rows: dict[str, Row] = {}
    with _both(systems) as pair:
        rows |= {name: _loop(name, pair, options) for name in LOOPS if name in names}
        if "expiry" in names:
            rows["expiry"] = _expiry(pair, options)
        # Last, because it leaves keys and leases behind.
        if "failover" in names:
            rows["failover"] = _failover(pair, options)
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


@contextlib.contextmanager
def _both(systems: Sequence[Reference]) -> Iterator[Pair]:
    """Run the systems at once: the machine's speed changes in the time that a cluster needs to start."""
    with contextlib.ExitStack() as stack:
        pair = [(system, stack.enter_context(fresh_servers(system))) for system in systems]
        yield pair
        # Asked to stop, etcd's leader would spend seconds looking for a successor.
        for _, running in pair:
            for process in running.servers.processes:
                process.kill()


def _loop(name: str, pair: Pair, options: argparse.Namespace) -> Row:
    recipe, contended = LOOPS[name]
    connections = options.connections or (1 if name == OWN_CLIENT else options.clients)
    rounds: defaultdict[str, list[Result]] = defaultdict(list)
    for order in interleaved(pair, options.rounds):
        for system, running in order:
            load = loads.OVER_HTTP if (name, system.name) == (OWN_CLIENT, OURS) else recipe
            job = loads.lock_and_unlock(
                system, running, load, options.seconds * (CONTENDED_SHARE if contended else 1),
                clients=options.clients,
                connections=connections,
                names=1 if contended else options.clients,
            )  # fmt: skip
            rounds[system.name].append(uvloop.run(job))
    medians = {s: median_round(each, itemgetter("per_second")) for s, each in rounds.items()}
    return row_of("per second", "per_second", medians, rounds)


def _expiry(pair: Pair, options: argparse.Namespace) -> Row:
    """Run once on each system: etcd needs minutes for it."""
    results = {
        system.name: uvloop.run(loads.expire(system, running, options.leases, options.fill or 0))
        for system, running in pair
    }
    rounds = {name: [one] for name, one in results.items()}
    return row_of("s", "after_first_due_s", results, rounds, lower_is_better=True)


def _failover(pair: Pair, options: argparse.Namespace) -> Row:
    results = {}
    for system, running in pair:
        results[system.name] = uvloop.run(inject_faults(system, running, KILL, times=options.kills))
        # Nothing plots it, and it would fill most of the result file.
        del results[system.name]["timeline"]
    rounds = {name: [one] for name, one in results.items()}
    return row_of("ms", "gap_median_ms", results, rounds, lower_is_better=True)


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
