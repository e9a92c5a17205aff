"""`python -m bench compare`: the same work on raftlock and on what people use, in interleaved rounds on one machine.

Acquire and release of leases on many names, with the same connections and depth; one lock that many want; the leader
killed. Each round measures each system once, so that noise hits all, and only the one that is measured runs: some are
busy when they have nothing to do. Figures are medians; a ratio above 1 means that raftlock is better. How each system
differs is printed with the table: the same work does not give the same promise.

All workloads take over an hour, so --json FILE is written after each part. A run that was cut off goes on from there, if its
options, commit, peers and processor are the same. A part has all its rounds of all systems: no ratio spans the break.
"""

import argparse
import math
import statistics
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, cast

import uvloop

from bench import failover, floor, native, one_lock
from bench.faults import Kill
from bench.gaps import pooled
from bench.peers.base import Peer, Replicated, add_peer_options, alone, at_hand
from bench.peers.etcd import Etcd
from bench.peers.footing import closed_loop, warmed
from bench.peers.raftlock import Raftlock
from bench.peers.redis import Redis
from bench.peers.zookeeper import ZooKeeper
from bench.ratios import OURS, QUICK_KEYS, figure, keys_of
from bench.report import add_common, count, document, earlier, machine, machine_line, table, write
from bench.rounds import interleaved, shares, spread
from bench.throughput import WORKLOADS, summary

HELP = "the same work on raftlock, etcd, ZooKeeper and Redis, in interleaved rounds"
PEERS: dict[str, Callable[[], Peer]] = {
    "etcd": Etcd,
    "redis": lambda: Redis(aof=True),
    "redis_memory": lambda: Redis(aof=False),
    "zookeeper": ZooKeeper,
}
QUICK_PEERS = "etcd,redis,zookeeper"
MORE = ("failover_ms", "contended", "after_release_ms", "native")
"""On the systems of the run; what else there is are commands of their own (`bench.singles`)."""
ALL = (*WORKLOADS, *MORE)
KILLS, QUICK_KILLS = 5, 3
QUICK_WARM_UP_S = 10.0
QUICK_S, QUICK_LIMIT_S = 1.5, 110.0
"""After that a quick run begins no further kill: it has three minutes with its ending."""
CURVE_CONNECTIONS = 8
CURVE_DEPTHS = (1, 4, 16, 64, 256)
NO_FAILOVER = "one node, nothing replicated: with it the service is gone until it is back"
type Rounds = dict[str, dict[str, list[dict[str, Any]]]]
"""Workload to system to its measurements, one a round."""
type Part = Callable[[dict[str, Any]], bool]
"""Measures some workloads on all systems, prints them, and adds to the results. Returns whether raftlock failed."""


def chosen(options: argparse.Namespace) -> list[Peer] | None:
    """Return the peers that are there. None, after naming them, if one is missing and that is not allowed."""
    names = options.peers.split(",")
    for name in names:
        if name not in PEERS:
            print(f"--peers: {name!r} is none of {', '.join(PEERS)}", file=sys.stderr)
            return None
    return at_hand([PEERS[name]() for name in names], options)


def names_of(text: str) -> list[str] | None:
    """Return the workloads that are asked for; None, after saying what is allowed, if one is not known."""
    names = list(ALL) if text == "all" else text.split(",")
    for name in names:
        if name not in ALL:
            print(f"--workloads: {name!r} is none of {', '.join(ALL)}, all", file=sys.stderr)
            return None
    return names


def run(options: argparse.Namespace) -> int:
    """Measure all systems, print a table a workload and the goals, write JSON."""
    began = time.monotonic()
    names = names_of(options.workloads)
    if options.peers is None:
        options.peers = QUICK_PEERS if options.quick else ",".join(PEERS)
    if options.quick:
        options.seconds, options.rounds, options.kills = QUICK_S, 1, QUICK_KILLS
    peers = chosen(options)
    if names is None or peers is None:
        return 2
    systems = [Raftlock(), *peers]
    parts = parts_of(names, systems, options, began + QUICK_LIMIT_S if options.quick else None)
    about = {peer.name: {"version": peer.version, "differs": peer.differs} for peer in systems}
    results = cut_off(options, about, parts) or {"systems": about, "parts": {}}
    for name, measure in parts.items():
        if name in results["parts"]:
            print(f"{name}: measured already, in {options.json}")
            continue
        results["parts"][name] = {"failed": measure(results), "machine": machine()}
        write(options, results, keys_of(results, ALL))
    return 1 if any(part["failed"] for part in results["parts"].values()) else 0


def parts_of(
    names: Sequence[str], systems: Sequence[Peer], options: argparse.Namespace, until: float | None
) -> dict[str, Part]:
    """Return what measures the workloads that are named, in the order of a run."""
    parts: dict[str, Part] = {}
    if options.curve or any(name in WORKLOADS for name in names):
        parts["closed"] = partial(closed, names, systems, options)
    if "contended" in names or "after_release_ms" in names:
        parts["one_lock"] = partial(one_lock.measure, names, systems, options.rounds)
    if "native" in names:
        parts["native"] = partial(native.measure, systems, options.rounds)
    if "failover_ms" in names:
        parts["failover"] = partial(kills, systems, options, until)
    return parts


def cut_off(
    options: argparse.Namespace, systems: dict[str, Any], parts: Iterable[str]
) -> dict[str, Any] | None:
    """Return the results that this very run wrote before it was cut off; None if it begins anew.

    One that was finished begins anew, and so does a quick one: a check must measure.
    """
    before, now = earlier(options), document("compare", options, {"systems": systems})
    if before is None or options.quick or now["commit"] is None or now["commit"].endswith("-dirty"):
        return None
    results: dict[str, Any] = before["results"]
    same = _setting(before) == _setting(now)
    return results if same and set(results["parts"]) < set(parts) else None


def _setting(of: dict[str, Any]) -> tuple[Any, ...]:
    machine_of = of["machine"]["cpu"], of["machine"].get("build")
    return of["options"], of["commit"], machine_of, of["results"]["systems"]


def closed(
    names: Iterable[str],
    systems: Sequence[Peer],
    options: argparse.Namespace,
    results: dict[str, Any],
) -> bool:
    """Measure the closed loops round by round, and add to the results. Return whether raftlock made an error."""
    shapes = {name: WORKLOADS[name] for name in names if name in WORKLOADS}
    if options.curve:
        shapes |= {f"curve_{depth}": (CURVE_CONNECTIONS, depth) for depth in CURVE_DEPTHS}
    rounds: Rounds = {name: {peer.name: [] for peer in systems} for name in shapes}
    floors = []
    warm_up_s = QUICK_WARM_UP_S if options.quick else math.inf
    for order in interleaved(systems, options.rounds):
        if "closed_1" in shapes:
            floors.append(floor.measure())
        for peer in order:
            with warmed(peer, at_most_s=warm_up_s) as running:
                for name, shape in shapes.items():
                    job = closed_loop(peer, running, shape, options.seconds)
                    rounds[name][peer.name].append(uvloop.run(job))
    results |= show(rounds, systems, options)
    results["not_warm"] = [peer.name for peer in systems if peer.warm_up_s > warm_up_s]
    for name in results["not_warm"]:
        print(f"{name} is not warm after {warm_up_s:g} s: it does more without --quick")
    if floors:
        results["floor"] = {key: statistics.median(one[key] for one in floors) for key in floors[0]}
        heads = ("fdatasync ms", "round trip ms", "one sync and two trips ms")
        print(table(heads, [list(results["floor"].values())]))
    if options.curve:
        results["curve"] = curve(rounds)
    # Errors of a peer are in the table; those of raftlock fail the run.
    return any(one["errors"] or one["token_errors"] for r in rounds.values() for one in r[OURS])


def curve(rounds: Rounds) -> dict[str, list[dict[str, Any]]]:
    """Return each system's medians over the depth, for the plot."""
    points: dict[str, list[dict[str, Any]]] = {}
    for depth in CURVE_DEPTHS:
        for system, measured in rounds[f"curve_{depth}"].items():
            points.setdefault(system, []).append({"depth": depth, **summary(measured)})
    return points


def show(rounds: Rounds, peers: Sequence[Peer], options: argparse.Namespace) -> dict[str, Any]:
    """Print the table of the closed loops and what differs. Return what the JSON holds."""
    results: dict[str, Any] = {"latency": {}}
    rows = []
    for name, systems in rounds.items():
        medians = {system: summary(measured) for system, measured in systems.items()}
        results[name] = figure(name, {s: float(one["operations_per_second"]) for s, one in medians.items()})  # fmt: skip
        results["latency"][name] = medians
        for system, one in medians.items():
            each = [m["operations_per_second"] for m in systems[system]]
            rows.append((
                name, system, one["operations_per_second"], spread(each), float(one["p50_ms"]),
                float(one["p99_ms"]), results[name]["ratio"].get(system), one["errors"],
            ))  # fmt: skip
    heads = ("workload", "system", "op/s", "spread", "p50 ms", "p99 ms", "raftlock is x", "errors")
    print(table(heads, rows))
    for peer in peers:
        print(f"{peer.name} {peer.version}: {peer.differs}")
    print(
        f"medians of {options.rounds} interleaved rounds of {options.seconds:g} s; spread is (max - min) / median; "
        f"{machine_line()}",
        flush=True,
    )
    results["rounds"] = rounds
    return results


def kills(
    systems: Sequence[Peer],
    options: argparse.Namespace,
    until: float | None,
    results: dict[str, Any],
) -> bool:
    """Kill each leader some times, a share of them in each round. Return whether raftlock broke a promise."""
    left_out = {p.name: NO_FAILOVER for p in systems if not hasattr(p, "acquire_all_the_time")}
    rounds: dict[str, list[dict[str, Any]]] = {p.name: [] for p in systems}
    broken: list[str] = []
    times_by_round = shares(options.kills, options.rounds)
    for times, order in zip(times_by_round, interleaved(systems, len(times_by_round)), strict=True):
        for peer in order:
            if peer.name in left_out:
                continue
            with alone(peer) as running:
                job = failover.struck(
                    cast("Replicated", peer), running, Kill(), times=times, until=until
                )
                try:
                    rounds[peer.name].append(uvloop.run(job))
                except TimeoutError as error:
                    # A peer that does not come back has no figure; raftlock's fails the run.
                    if isinstance(peer, Raftlock):
                        raise
                    left_out[peer.name] = str(error)
                if isinstance(peer, Raftlock):
                    broken += uvloop.run(peer.broken(running))
    measured = {name: pooled(each) for name, each in rounds.items() if name not in left_out}
    medians = {name: one["gap_median_ms"] for name, one in measured.items()}
    results["failover_ms"] = figure("failover_ms", medians)
    results["failover"] = {"systems": {s: {"kill": one} for s, one in measured.items()}, "violations": broken, "left_out": left_out}  # fmt: skip
    print(failover.show(results["failover"]["systems"], ("kill",)))
    print(f"raftlock's gap is so many times shorter: {results['failover_ms']['ratio']}")
    for name, why in left_out.items():
        print(f"{name}: no figure of a failover: {why}")
    for violation in broken[:20]:
        print(f"VIOLATION: {violation}")
    return bool(broken)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    add_common(parser, seconds=5.0, endpoints=False)
    parser.add_argument("--rounds", type=count, default=3, help="interleaved rounds of each workload (default: 3)")  # fmt: skip
    parser.add_argument(
        "--workloads",
        default=",".join(QUICK_KEYS),
        help=f"of {', '.join(ALL)}, or all (default: {','.join(QUICK_KEYS)})",
    )
    parser.add_argument("--peers", help=f"of {', '.join(PEERS)} (default: all; with --quick {QUICK_PEERS})")  # fmt: skip
    parser.add_argument(
        "--kills",
        type=count,
        default=KILLS,
        help=f"of each leader, over all rounds (default: {KILLS})",
    )
    add_peer_options(parser)
    parser.add_argument(
        "--curve",
        action="store_true",
        help=f"also {CURVE_CONNECTIONS} connections with {', '.join(map(str, CURVE_DEPTHS))} in flight, for the plot",
    )
    parser.add_argument(
        "--quick",
        action="store_true",
        help="one round of 1.5 s and up to 3 kills, under 3 minutes: for a check, not for a figure",
    )
