"""Two clusters that differ in one thing, measured beside each other.

A shared machine changes its speed by a tenth from one second to the next, and most differences are less than that. So both
are up at once, and the load goes to each in turn, in many short slices. Each round has two new clusters; the confidence
interval is over the rounds.
"""

import argparse
import contextlib
import statistics
from collections import Counter
from collections.abc import Mapping
from typing import Any

import uvloop

from bench import contended, mixed, turnover
from bench.arithmetic import latency_summary, mean_ratio
from bench.cluster import own_cluster
from bench.contest import CLIENTS
from bench.open_loop import OpenTally, open_loop
from bench.process import CpuMeter, statuses
from bench.report import add_common, count, machine_line, positive, table, write
from bench.throughput import WORKLOADS
from raftlock.client.load import OWN_LEASE, Terms, find_leader, run_load

FIGURES = {
    "operations_per_second": "op/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "nodes_us_per_operation": "nodes us/op",
}
WARM_UP_S = 0.1
CONTENDED = "contended"
"""One lock that many want: an operation is a handover, and its latency the wait in the queue."""
TURNOVER = "turnover"
TERMS = {"in-session": Terms(ttl_ms=0), "metadata": Terms(metadata={"region": "us-east-1"})}
"""The pipelined load with other acquires."""
MIXED = {"mix": mixed.mix, "skew": mixed.skew}
"""As many in flight as pipelined. HELD counts as an operation, and the latency is that of granted acquires."""
PACED = (*WORKLOADS, TURNOVER)
"""What may be an open loop."""
type Sides = Mapping[str, Mapping[str, str]]
"""The two clusters by name, each with the variables of its nodes. Ratios are the first over the second."""
type Round = dict[str, dict[str, float]]
"""The figures of one pair of clusters, under those names and in their order."""


async def _closed_loop(
    leader: str, meter: CpuMeter, options: argparse.Namespace, errors: Counter[str]
) -> dict[str, float]:
    connections, depth = WORKLOADS.get(options.workload, WORKLOADS["pipelined"])
    tally, took = await run_load(
        leader,
        connections=connections,
        depth=depth,
        seconds=options.seconds,
        warmup=WARM_UP_S,
        terms=TERMS.get(options.workload, OWN_LEASE),
        meter=meter,
    )
    errors += Counter({**tally.statuses, "a token did not grow": tally.token_errors})
    p50_ms, p99_ms = tally.percentiles_ms(0.5, 0.99)
    rate, cores = tally.operations / took, meter.used_s / took
    return {"rate": rate, "cores": cores, "p50_ms": p50_ms, "p99_ms": p99_ms}


async def _open_loop(
    leader: str, meter: CpuMeter, options: argparse.Namespace, errors: Counter[str]
) -> dict[str, float]:
    (connections, _), tally, took = WORKLOADS[options.workload], OpenTally(), options.seconds
    await open_loop(
        leader,
        rate=options.rate,
        connections=connections,
        seconds=WARM_UP_S + took,
        tally=tally,
        meter=meter,
    )
    errors.update(tally.statuses)
    latency = latency_summary(tally.latencies[round(options.rate * WARM_UP_S) :])
    return {**latency, "rate": latency["count"] / took, "cores": meter.used_s / (WARM_UP_S + took)}


async def _one_lock(
    leader: str, meter: CpuMeter, options: argparse.Namespace, errors: Counter[str]
) -> dict[str, float]:
    found = await contended.measure([leader], clients=CLIENTS, seconds=options.seconds, meter=meter)
    broken = {"overtaken": found["overtaken"], "a token did not grow": found["token_errors"]}
    errors += Counter(found["errors"] | broken)
    cores = meter.used_s / options.seconds
    return {**found["wait"], "rate": found["handovers_per_second"], "cores": cores}


async def _mixed(
    leader: str, meter: CpuMeter, options: argparse.Namespace, errors: Counter[str]
) -> dict[str, float]:
    load = argparse.Namespace(reads=mixed.READS, names=mixed.NAMES, exponent=mixed.EXPONENT)
    (load.connections, load.depth), load.seconds = WORKLOADS["pipelined"], options.seconds
    (found,) = (await MIXED[options.workload]([leader], load, meter)).values()
    errors += Counter(found["statuses"] | found.get("wrong_reads", {}))
    rate = found["operations_per_second"] + found.get("held", 0) / options.seconds
    return {**found["by_kind"]["acquire"], "rate": rate, "cores": meter.used_s / options.seconds}


async def _turnover(
    leader: str,
    meter: CpuMeter,
    options: argparse.Namespace,
    errors: Counter[str],
    held: turnover.Held,
) -> dict[str, float]:
    if not held:
        await turnover.fill(leader, held, errors)
    tally, took = await turnover.turn_over(
        leader, held, rate=options.rate, seconds=options.seconds, meter=meter
    )
    errors.update(tally.statuses)
    latency = latency_summary(tally.latencies)
    return {**latency, "rate": latency["count"] / took, "cores": meter.used_s / took}


async def one_slice(
    endpoints: list[str],
    options: argparse.Namespace,
    errors: Counter[str],
    held: turnover.Held | None = None,
) -> dict[str, float]:
    """Load a cluster for one slice. Add what went wrong to `errors`. `held`: what a turnover has on this cluster."""
    leader = await find_leader(endpoints)
    meter = CpuMeter([node.pid for node in (await statuses(endpoints)).values()])
    if held is not None:
        return await _turnover(leader, meter, options, errors, held)
    if options.workload in MIXED:
        return await _mixed(leader, meter, options, errors)
    if options.workload == CONTENDED:
        return await _one_lock(leader, meter, options, errors)
    return await (_open_loop if options.rate else _closed_loop)(leader, meter, options, errors)


def figures(slices: list[dict[str, float]]) -> dict[str, float]:
    """Return the figures of one cluster. Means: work that comes only now and then is a part of the cost."""
    mean = {key: statistics.fmean(one[key] for one in slices) for key in slices[0]}
    return {
        "operations_per_second": round(mean["rate"]),
        "p50_ms": round(mean["p50_ms"], 3),
        "p99_ms": round(mean["p99_ms"], 3),
        "nodes_us_per_operation": round(mean["cores"] / max(1, mean["rate"]) * 1e6, 3),
    }


def one_round(
    sides: Sides, number: int, options: argparse.Namespace, errors: Counter[str]
) -> Round:
    """Measure a new pair of clusters in the order a, b, b, a, …: a steady drift then hits both alike."""
    order = list(sides)[:: -1 if number % 2 else 1]
    slices: dict[str, list[dict[str, float]]] = {side: [] for side in sides}
    held = {
        side: turnover.Held(options.locks, ttl_s=options.ttl)
        for side in sides
        if options.workload == TURNOVER
    }
    with contextlib.ExitStack() as stack:
        clusters = {side: stack.enter_context(own_cluster(sides[side])) for side in order}
        for _ in range(1 + options.slices):
            for side in order:
                job = one_slice(clusters[side].endpoints, options, errors, held.get(side))
                slices[side].append(uvloop.run(job))
            order.reverse()
    # In its first slice a new cluster still preallocates its log.
    return {side: figures(measured[1:]) for side, measured in slices.items()}


def measure(sides: Sides, options: argparse.Namespace, errors: Counter[str]) -> list[Round]:
    """Measure all rounds. Add what went wrong to `errors`."""
    if options.rate and options.workload not in PACED:
        raise SystemExit(f"--rate is for {', '.join(PACED)}, not for {options.workload}")
    return [one_round(sides, number, options, errors) for number in range(options.rounds)]


def compare(rounds: list[Round]) -> dict[str, dict[str, float | None]]:
    """Return for each figure its medians, and the ratio within a round with a confidence interval of 95 %."""
    found: dict[str, dict[str, float | None]] = {}
    for key in FIGURES:
        values = {side: [one[side][key] for one in rounds] for side in rounds[0]}
        ratio, low, high = mean_ratio([a / b for a, b in zip(*values.values(), strict=True)])
        medians = {side: statistics.median(of_side) for side, of_side in values.items()}
        found[key] = {**medians, "ratio": ratio, "low": low, "high": high}
    return found


def show(results: dict[str, dict[str, dict[str, Any]]], first: str, second: str) -> str:
    """Return the table of some comparisons whose sides have these names."""
    rows = [
        (what, FIGURES[key], *one.values())
        for what, compared in results.items()
        for key, one in compared.items()
    ]
    return table(("what", "figure", first, second, f"{first} / {second}", "95 %: from", "to"), rows)


def foot(options: argparse.Namespace, errors: Counter[str]) -> str:
    """Return the line below the table."""
    paced = f", as an open loop of {options.rate:,g}/s" if options.rate else ""
    return (
        f"{options.workload}{paced}; {options.rounds} pairs of clusters, {options.slices} slices of {options.seconds:g} s each; "
        f"errors {dict(errors) or 'none'}; {machine_line()}"
    )


def report(sides: Sides, options: argparse.Namespace) -> int:
    """Measure one comparison, print its table, and write JSON. Return 1 if an answer was refused or wrong."""
    errors: Counter[str] = Counter()
    rounds = measure(sides, options, errors)
    results = {options.workload: compare(rounds)}
    print(show(results, *sides))
    print(foot(options, errors))
    write(options, {"figures": results, "rounds": rounds, "errors": errors})
    return 1 if errors else 0


def add_options(parser: argparse.ArgumentParser, *, rounds: int, slices: int) -> None:
    """Declare the options that `measure` reads, with these defaults."""
    add_common(parser, seconds=0.6, endpoints=False)
    add = parser.add_argument
    add("--rounds", type=count, default=rounds, help=f"pairs of clusters (default: {rounds})")
    add("--slices", type=count, default=slices, help=f"for each cluster (default: {slices})")
    add(
        "--workload",
        choices=[*PACED, *TERMS, *MIXED, CONTENDED],
        default="pipelined",
        help="default: pipelined",
    )
    add("--rate", type=positive, help="op/s of an open loop over the workload's connections")
    turnover.add_table_options(parser)
