"""Paired measurement of two raftlock clusters that differ in one thing.

A shared machine changes speed by 10% from one second to the next, more than most changes do. So
both clusters run at once, and the load alternates between them in short slices. Each round uses a
new pair, and the confidence interval is taken over the rounds.
"""

import argparse
import contextlib
import statistics
from collections import Counter
from collections.abc import Mapping, Sequence

import uvloop

from bench.harness.cluster import local_cluster
from bench.harness.process import CpuMeter, node_pids
from bench.loads import contention, turnover
from bench.loads.closed_loop import PIPELINED, WORKLOADS, drive
from bench.loads.mixed import MixConnection, SkewConnection, run_mixed
from bench.loads.open_loop import OpenTally, open_loop
from bench.report.results import EMPTY_SLICE, BenchError
from bench.stats.summaries import latency_summary, mean_ratio
from raftlock.loadgen.load import OWN_LEASE, Terms, find_leader

FIGURES = {
    "operations_per_second": "op/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "nodes_us_per_operation": "node CPU us/op",
}
WARM_UP_S = 0.1
TERMS = {"in-session": Terms(ttl_ms=0), "metadata": Terms(metadata={"region": "us-east-1"})}
"""Variants of the pipelined workload."""
MIXED = {"mix": MixConnection, "skew": SkewConnection}
PACED = (*WORKLOADS, "turnover")
"""The workloads that can also run as an open loop."""
ALL = (*PACED, *TERMS, *MIXED, "contended")
TOKEN_ERROR = "a token did not increase"
type Sides = Mapping[str, Mapping[str, str]]
"""The environment of each cluster's nodes, by name. Ratios are the first over the second."""
type Figures = dict[str, float]


class Side:
    """One cluster of a pair, which is loaded one slice at a time."""

    def __init__(self, endpoints: list[str], options: argparse.Namespace, errors: Counter[str]):
        self._endpoints, self._options, self._errors = endpoints, options, errors
        self._held = turnover.HeldLocks(options.locks, ttl_s=options.ttl)

    async def run_slice(self) -> Figures:
        """Return one slice's latency percentiles, its `rate`, and the `cores` that the nodes used."""
        leader = await find_leader(self._endpoints)
        meter = CpuMeter(await node_pids(self._endpoints))
        load = self._open_loop if self._options.rate else self._closed_loop
        load = {"turnover": self._turnover, "contended": self._contended}.get(
            self._options.workload, load
        )
        return await load(leader, meter)

    async def _closed_loop(self, leader: str, meter: CpuMeter) -> Figures:
        name, seconds = self._options.workload, self._options.seconds
        if name in MIXED:
            tally, took = await run_mixed(leader, MIXED[name], seconds, meter)
        else:
            shape, terms = WORKLOADS.get(name, PIPELINED), TERMS.get(name, OWN_LEASE)
            job = drive(leader, shape, seconds, warmup=WARM_UP_S, terms=terms, meter=meter)
            tally, took = await job
        self._errors += Counter({**tally.statuses, TOKEN_ERROR: tally.token_errors})
        p50_ms, p99_ms = tally.percentiles_ms(0.5, 0.99)
        rate, cores = tally.operations / took, meter.used_s / took
        return {"rate": rate, "cores": cores, "p50_ms": p50_ms, "p99_ms": p99_ms}

    async def _open_loop(self, leader: str, meter: CpuMeter) -> Figures:
        rate, seconds, tally = self._options.rate, self._options.seconds, OpenTally()
        connections, whole = WORKLOADS[self._options.workload][0], WARM_UP_S + seconds
        await open_loop(
            leader, rate=rate, connections=connections, seconds=whole, tally=tally, meter=meter
        )
        self._errors.update(tally.statuses)
        latency = latency_summary(tally.latencies[round(rate * WARM_UP_S) :])
        return {**latency, "rate": latency["count"] / seconds, "cores": meter.used_s / whole}

    async def _turnover(self, leader: str, meter: CpuMeter) -> Figures:
        if not self._held:
            await turnover.fill(leader, self._held, self._errors)
        tally, took = await turnover.turn_over(
            leader, self._held, rate=self._options.rate, seconds=self._options.seconds, meter=meter
        )
        self._errors.update(tally.statuses)
        latency = latency_summary(tally.latencies)
        return {**latency, "rate": latency["count"] / took, "cores": meter.used_s / took}

    async def _contended(self, leader: str, meter: CpuMeter) -> Figures:
        seconds, clients = self._options.seconds, contention.CLIENTS
        found = await contention.measure([leader], clients=clients, seconds=seconds, meter=meter)
        broken = {"overtaken": found["overtaken"], TOKEN_ERROR: found["token_errors"]}
        self._errors += Counter(found["errors"] | broken)
        cores = meter.used_s / seconds
        return {**found["wait"], "rate": found["handovers_per_second"], "cores": cores}


def figures(slices: list[Figures]) -> Figures:
    """Average one cluster's slices. Means, because occasional work is part of the cost."""
    mean = {key: statistics.fmean(one[key] for one in slices) for key in slices[0]}
    if round(mean["rate"]) == 0:
        raise BenchError(EMPTY_SLICE)
    return {
        "operations_per_second": round(mean["rate"]),
        "p50_ms": round(mean["p50_ms"], 3),
        "p99_ms": round(mean["p99_ms"], 3),
        "nodes_us_per_operation": round(mean["cores"] / mean["rate"] * 1e6, 3),
    }


def one_round(
    sides: Sides, number: int, options: argparse.Namespace, errors: Counter[str]
) -> dict[str, Figures]:
    """Measure a new pair in the order A, B, B, A, ..., so that a steady drift cancels out."""
    order = list(sides)[:: -1 if number % 2 else 1]
    slices: dict[str, list[Figures]] = {name: [] for name in sides}
    with contextlib.ExitStack() as stack:
        pair = {
            name: Side(stack.enter_context(local_cluster(sides[name])).endpoints, options, errors)
            for name in order
        }
        for _ in range(1 + options.slices):
            for name in order:
                slices[name].append(uvloop.run(pair[name].run_slice()))
            order.reverse()
    # The first slice is dropped: a new cluster is still preallocating its WAL.
    return {name: figures(measured[1:]) for name, measured in slices.items()}


def compare(rounds: Sequence[dict[str, Figures]]) -> dict[str, dict[str, float | None]]:
    """Return each figure's medians, and its ratio within a round with a 95% interval."""
    found: dict[str, dict[str, float | None]] = {}
    for key in FIGURES:
        values = {side: [one[side][key] for one in rounds] for side in rounds[0]}
        ratio, low, high = mean_ratio([a / b for a, b in zip(*values.values(), strict=True)])
        medians = {side: statistics.median(of_side) for side, of_side in values.items()}
        found[key] = {**medians, "ratio": ratio, "low": low, "high": high}
    return found
