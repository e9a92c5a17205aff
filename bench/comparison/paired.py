"""Paired measurement of two raftlock clusters that differ in one thing.

A shared machine changes speed by 10% from one second to the next, more than most changes do. So
both clusters run at once, and the load alternates between them in short slices. Each round uses a
new pair, and the confidence interval is taken over the rounds.
"""

import argparse
import asyncio
import contextlib
import json
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import cast

import uvloop

from bench.harness.cluster import LocalCluster, NotStarted, local_cluster, longest_stall_ms
from bench.harness.process import CpuMeter, cpu_s, node_pids, peak_rss
from bench.harness.recovery import RESTART_TIMEOUT_S, restart
from bench.interfaces import processes, wrk
from bench.interfaces.stage import Target
from bench.loads import contention, turnover
from bench.loads.closed_loop import PIPELINED, WORKLOADS, drive
from bench.loads.idle import Holding, hold_renewed
from bench.loads.leases import LeaseConnection, RenewalsBehind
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
    "longest_stall_ms": "longest stall ms",
    "peak_mb": "peak MB of a node",
    "restart_s": "restart s",
}
WARM_UP_S = 0.1
TERMS = {"in-session": Terms(ttl_ms=0), "metadata": Terms(metadata={"region": "us-east-1"})}
"""Variants of the pipelined workload."""
MIXED = {"mix": MixConnection, "skew": SkewConnection}
RENEWED = {"renewed": False, "renewed-changing": True}
"""Whether each request differs from the previous one for the same leases."""
PACED = (*WORKLOADS, "turnover")
"""The workloads that can also run as an open loop."""
PROGRAMS = ("http", "command", "tasks")
"""The workloads whose load comes from another process."""
ALL = (*PACED, *TERMS, *MIXED, *RENEWED, "contended", *PROGRAMS)
CLIENT_TASKS = Path(__file__).with_name("client_tasks.py")
TOKEN_ERROR = "a token did not increase"
MISSING_PACKAGE = "If a baseline needs a package that is not installed here, use --python."
type Sides = Mapping[str, Mapping[str, str]]
"""The environment of each cluster's nodes, by name. Ratios are the first over the second."""
type Figures = dict[str, float]


class Side:
    """One cluster of a pair, which is loaded one slice at a time."""

    def __init__(
        self,
        cluster: LocalCluster,
        settings: Mapping[str, str],
        options: argparse.Namespace,
        errors: Counter[str],
    ):
        self._settings = settings
        self._cluster, self._options, self._errors = cluster, options, errors
        self._held = turnover.HeldLocks(options.locks, ttl_s=options.ttl)
        self._renewed = Holding([])
        self._pids: list[int] = []
        self._counted_cpu_s = 0.0

    async def fill(self) -> None:
        """Acquire the locks that the workload holds, if any."""
        workload, leader = self._options.workload, await find_leader(self._cluster.endpoints)
        self._pids = await node_pids(self._cluster.endpoints)
        if workload == "turnover":
            await turnover.fill(leader, self._held, self._errors)
        elif workload in RENEWED:
            self._renewed = await hold_renewed(
                leader, self._options.locks, changing=RENEWED[workload]
            )

    def close(self) -> None:
        self._errors.update(self._renewed.errors)
        self._renewed.close()

    async def run_slice(self) -> Figures:
        """Return one slice's latency percentiles, its `rate`, and the `cores` that the nodes used."""
        leader = await find_leader(self._cluster.endpoints)
        meter = CpuMeter(self._pids)
        if self._options.workload in RENEWED:
            return await self._renewals(meter)
        if self._options.workload in PROGRAMS:
            return await asyncio.to_thread(self._program)
        load = self._open_loop if self._options.rate else self._closed_loop
        load = {"turnover": self._turnover, "contended": self._contended}.get(
            self._options.workload, load
        )
        return await load(leader, meter)

    def extremes(self) -> Figures:
        """Return the worst node's peak memory and longest stall since it started."""
        found: Figures = {"peak_mb": max(map(peak_rss, self._pids)) // 10**6}
        # --env may have turned the metrics off.
        with contextlib.suppress(OSError):
            found["longest_stall_ms"] = longest_stall_ms(self._cluster.endpoints)
        return found

    async def restart_s(self) -> float:
        """Kill a follower, and return how long its new process takes to catch up."""
        seconds = await restart(self._cluster)
        if seconds is None:
            raise BenchError(f"a restarted node did not catch up in {RESTART_TIMEOUT_S:g} s")
        return seconds

    def _program(self) -> Figures:
        name, seconds, target = self._options.workload, self._options.seconds, Target(self._cluster)
        if name == "http":
            sample = wrk.acquire(target, 1, seconds)
            rate = sample["per_second"]
            return {
                "rate": rate,
                "p50_ms": sample["ms"],
                "cores": sample["cluster_us"] * rate / 1e6,
            }
        # These run the side's own client too.
        environment = {**target.environment, **self._settings}
        python = self._settings.get("PYTHON", sys.executable)
        if name == "command":
            command = [python, "-m", "raftlock.cli.main", "lock", "x", "--", "true"]
            ms = processes.repeated(command, environment, seconds)["ms"]
            return {"rate": 1e3 / ms, "p50_ms": ms}
        with tempfile.TemporaryFile("w+") as out:
            processes.run([python, str(CLIENT_TASKS), str(seconds)], environment, out)
            out.seek(0)
            return cast("Figures", json.load(out))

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
        tally, took = await turnover.turn_over(
            leader, self._held, rate=self._options.rate, seconds=self._options.seconds, meter=meter
        )
        self._errors.update(tally.statuses)
        latency = latency_summary(tally.latencies)
        # Count from the end of the previous slice: a snapshot of a large table outlasts a slice.
        before_s, self._counted_cpu_s = self._counted_cpu_s, sum(map(cpu_s, self._pids))
        cores = (self._counted_cpu_s - before_s) / took
        return {**latency, "rate": latency["count"] / took, "cores": cores}

    async def _renewals(self, meter: CpuMeter) -> Figures:
        """Observe the renewals, which go on during the other side's slices too."""
        connections = cast("list[LeaseConnection]", self._renewed.connections)
        for connection in connections:
            connection.reset_counters()
        began = time.perf_counter()
        with meter:
            await asyncio.sleep(self._options.seconds)
        took = time.perf_counter() - began
        if (keeping := self._renewed.keeping) is not None and keeping.done():
            keeping.result()
        latency = latency_summary(seconds for one in connections for seconds in one.renewed)
        rate = sum(one.items_ok for one in connections) / took
        return {**latency, "rate": rate, "cores": meter.used_s / took}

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
    mean["operations_per_second"] = mean["rate"]
    if "cores" in mean:
        mean["nodes_us_per_operation"] = mean["cores"] / mean["rate"] * 1e6
    return {key: round(mean[key], 3) for key in FIGURES if key in mean}


def one_round(
    sides: Sides, number: int, options: argparse.Namespace, errors: Counter[str]
) -> dict[str, Figures]:
    """Start a new pair of clusters and measure it. Rounds alternate which side goes first."""
    pair: dict[str, Side] = {}
    with contextlib.ExitStack() as stack:
        for name in list(sides)[:: -1 if number % 2 else 1]:
            try:
                cluster = stack.enter_context(local_cluster(sides[name]))
            except NotStarted as error:
                raise BenchError(f"{name}: {error}\n{MISSING_PACKAGE}") from error
            pair[name] = Side(cluster, sides[name], options, errors)
        found = uvloop.run(_measure(pair, options))
    return {name: found[name] for name in sides}


async def _measure(pair: Mapping[str, Side], options: argparse.Namespace) -> dict[str, Figures]:
    """Load the sides in the order A, B, B, A, ..., so that a steady drift cancels out."""
    order = list(pair)
    slices: dict[str, list[Figures]] = {name: [] for name in pair}
    with contextlib.ExitStack() as stack:
        try:
            for name in order:
                stack.callback(pair[name].close)
                await pair[name].fill()
            for _ in range(1 + options.slices):
                for name in order:
                    slices[name].append(await pair[name].run_slice())
                order.reverse()
        except RenewalsBehind as error:
            raise BenchError(f"{name}: renewals fell behind at {error.leases:,} leases") from error
        # The first slice is dropped: a new cluster is still preallocating its WAL.
        found = {name: figures(slices[name][1:]) | side.extremes() for name, side in pair.items()}
        if options.restart:
            for name in order:
                found[name]["restart_s"] = await pair[name].restart_s()
        return found


def compare(rounds: Sequence[dict[str, Figures]]) -> dict[str, dict[str, float | None]]:
    """Return each measured figure's medians, and its ratio within a round with a 95% interval."""
    found: dict[str, dict[str, float | None]] = {}
    for key in FIGURES:
        if not all(of_side.get(key) for one in rounds for of_side in one.values()):
            continue
        values = {side: [one[side][key] for one in rounds] for side in rounds[0]}
        ratio, low, high = mean_ratio([a / b for a, b in zip(*values.values(), strict=True)])
        medians = {side: statistics.median(of_side) for side, of_side in values.items()}
        found[key] = {**medians, "ratio": ratio, "low": low, "high": high}
    return found
