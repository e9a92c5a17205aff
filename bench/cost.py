"""`python -m bench cost`: what the audit and the metrics cost, each against a cluster without it.

A shared machine changes its speed by a tenth from one second to the next, and the cost is less than that. So two clusters
are up at once, and the load goes to each in turn, in many short slices. Each round has two new clusters; the confidence
interval is over the rounds.
"""

import argparse
import contextlib
import statistics
from collections import Counter
from typing import Any

import uvloop

from bench.arithmetic import mean_ratio
from bench.cluster import own_cluster
from bench.process import cpu_s, statuses
from bench.report import add_common, count, machine_line, table, write
from bench.throughput import WORKLOADS
from raftlock.client.load import find_leader, run_load

HELP = "what the audit and the metrics cost"
OFF = {"audit": {"RAFTLOCK_AUDIT": "off"}, "metrics": {"RAFTLOCK_METRICS": "off"}, "nothing": {}}
"""What is turned off, and by which settings. Two clusters that differ in nothing show what the method itself gives."""
FIGURES = {
    "operations_per_second": "op/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "nodes_us_per_operation": "nodes us/op",
}
WARM_UP_S = 0.1
Round = dict[str, dict[str, float]]
"""The figures of one pair of clusters, under "on" and "off"."""


async def one_slice(
    endpoints: list[str], options: argparse.Namespace, errors: Counter[str]
) -> dict[str, float]:
    """Load a cluster for one slice. Add what went wrong to `errors`."""
    connections, depth = WORKLOADS[options.workload]
    leader = await find_leader(endpoints)
    pids = [node.pid for node in (await statuses(endpoints)).values()]
    before_s = sum(map(cpu_s, pids))
    tally, took = await run_load(
        leader, connections=connections, depth=depth, seconds=options.seconds, warmup=WARM_UP_S
    )
    cores = (sum(map(cpu_s, pids)) - before_s) / (took + WARM_UP_S)
    errors += Counter({**tally.statuses, "a token did not grow": tally.token_errors})
    p50_ms, p99_ms = tally.percentiles_ms(0.5, 0.99)
    return {"rate": tally.operations / took, "p50_ms": p50_ms, "p99_ms": p99_ms, "cores": cores}


def figures(slices: list[dict[str, float]]) -> dict[str, float]:
    """Return the figures of one cluster. Means: work that comes only now and then is a part of the cost."""
    mean = {key: statistics.fmean(one[key] for one in slices) for key in slices[0]}
    return {
        "operations_per_second": round(mean["rate"]),
        "p50_ms": round(mean["p50_ms"], 3),
        "p99_ms": round(mean["p99_ms"], 3),
        "nodes_us_per_operation": round(mean["cores"] / max(1, mean["rate"]) * 1e6, 3),
    }


def one_round(what: str, number: int, options: argparse.Namespace, errors: Counter[str]) -> Round:
    """Measure a new pair of clusters in the order on, off, off, on, …: a steady drift then hits both alike."""
    settings = {"on": {}, "off": OFF[what]}
    order = sorted(settings, reverse=number % 2 == 0)
    slices: dict[str, list[dict[str, float]]] = {side: [] for side in settings}
    with contextlib.ExitStack() as stack:
        clusters = {side: stack.enter_context(own_cluster(settings[side])) for side in order}
        for _ in range(1 + options.slices):
            for side in order:
                job = one_slice(clusters[side].endpoints, options, errors)
                slices[side].append(uvloop.run(job))
            order.reverse()
    # In its first slice a new cluster still preallocates its log.
    return {side: figures(measured[1:]) for side, measured in slices.items()}


def compare(rounds: list[Round]) -> dict[str, dict[str, float | None]]:
    """Return for each figure its medians, and on over off within a round, with a confidence interval of 95 %."""
    found: dict[str, dict[str, float | None]] = {}
    for key in FIGURES:
        on, off = ([one[side][key] for one in rounds] for side in ("on", "off"))
        ratio, low, high = mean_ratio([a / b for a, b in zip(on, off, strict=True)])
        medians = {"on": statistics.median(on), "off": statistics.median(off)}
        found[key] = {**medians, "ratio": ratio, "low": low, "high": high}
    return found


def show(results: dict[str, dict[str, dict[str, Any]]]) -> str:
    """Return the table of all that was turned off."""
    rows = [
        (what, FIGURES[key], *one.values())
        for what, compared in results.items()
        for key, one in compared.items()
    ]
    return table(("what", "figure", "on", "off", "on / off", "95 %: from", "to"), rows)


def run(options: argparse.Namespace) -> int:
    """Measure each pair in each round, print the table, and write JSON. Return 1 if an answer was refused or wrong."""
    errors: Counter[str] = Counter()
    rounds = {
        what: [one_round(what, number, options, errors) for number in range(options.rounds)]
        for what in options.of
    }
    results = {what: compare(measured) for what, measured in rounds.items()}
    print(show(results))
    print(
        f"{options.workload}; {options.rounds} pairs of clusters, {options.slices} slices of {options.seconds:g} s each; "
        f"errors {dict(errors) or 'none'}; {machine_line()}"
    )
    write(options, {"figures": results, "rounds": rounds, "errors": errors})
    return 1 if errors else 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    add_common(parser, seconds=0.6, endpoints=False)
    add = parser.add_argument
    add("--of", nargs="+", choices=OFF, default=["audit", "metrics"], help="default: audit metrics")
    add("--rounds", type=count, default=8, help="pairs of clusters (default: 8)")
    add("--slices", type=count, default=20, help="for each cluster (default: 20)")
    add("--workload", choices=WORKLOADS, default="pipelined", help="default: pipelined")
