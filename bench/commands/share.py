"""One shard's share of a large load, as `raftlock plan` divides it: its steady rate with bursts to its peak.

The load is 66,667 op/s with a peak of 200,000 and ten million locks. One cluster gets a shard's locks
and clients, and an open loop that runs at the shard's peak for the last sixth of every minute.
Latency counts from each operation's scheduled time, so a burst's backlog also slows the steady
period after it. The exit code is 1 if there was an election or the load was not carried.

A full run is stored in bench/results/share.json, unless --json names another file.
"""

import argparse
import time
from typing import Any

import uvloop

from bench.commands.capacity import FILL_RATE, RESULTS, compared
from bench.harness.cluster import LocalCluster, local_cluster, longest_stall_ms
from bench.report.machine import machine_line
from bench.report.options import positive
from bench.report.results import BenchError, write
from bench.report.table import cell, table
from bench.stats.summaries import latency_summary
from raftlock.loadgen.calibration import find_target
from raftlock.loadgen.meters import read_metrics, sample_between
from raftlock.loadgen.paced import LoadFailed, Outcome, paced_load
from raftlock.planning.files import read_basis
from raftlock.planning.plan import Plan, make_plan
from raftlock.planning.usage import RENEWALS_PER_TTL
from raftlock.planning.workload import Workload

LARGE_LOAD = Workload(rate=66_667, peak=200_000, locks=10_000_000)
MINUTES = 10.0
PERIOD_S = 60.0
BURST_SHARE = 1 / 6
REACHED = 0.99
"""The share of the offered rate that counts as all of it."""
HEADS = ("Period", "Offered ops/s", "Sent ops/s", "Median, ms", "p99, ms", "Rate reached")


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--minutes", type=positive, default=MINUTES, help="after the table has been filled")
    add(
        "--scale",
        type=positive,
        default=1.0,
        help="multiplies the shard's rates, locks and clients",
    )


def is_full(options: dict[str, Any]) -> bool:
    return bool(options["minutes"] >= MINUTES and options["scale"] == 1)


def run(options: argparse.Namespace) -> int:
    plan = make_plan(LARGE_LOAD, read_basis())
    with local_cluster() as cluster:
        try:
            result = uvloop.run(measure(cluster, plan, options.minutes * 60, options.scale))
        except LoadFailed as error:
            raise BenchError(str(error)) from error
    print(f"{table(HEADS, rows_of(result))}\n{summary(result)}\n{machine_line()}")
    if is_full(vars(options)):
        options.json = options.json or str(RESULTS / "share.json")
    write(options, result)
    return int(result["elections"] > 0 or not all(p["reached"] for p in result["periods"].values()))


async def measure(
    cluster: LocalCluster, plan: Plan, seconds: float, scale: float
) -> dict[str, Any]:
    target = await find_target(cluster.endpoints)
    clients, locks = max(1, round(plan.peak.clients * scale)), round(plan.peak.locks * scale)
    rounds = max(1, round(seconds / PERIOD_S))
    periods = {
        "steady": (plan.steady.rate * scale, seconds / rounds * (1 - BURST_SHARE)),
        "burst": (plan.peak.rate * scale, seconds / rounds * BURST_SHARE),
    }
    outcomes = {name: Outcome() for name in periods}
    took_s = dict.fromkeys(periods, 0.0)
    keep_alive_s = plan.peak.session_ttl_s / RENEWALS_PER_TTL
    async with paced_load(target.leader, connections=clients, keep_alive_s=keep_alive_s) as load:
        await load.resize(locks, FILL_RATE)
        before = await read_metrics(target.http)
        due = time.perf_counter()
        for name, (rate, length_s) in [*periods.items()] * rounds:
            await load.offer(
                load.operation,
                rate=rate,
                seconds=length_s,
                connections=clients,
                outcome=outcomes[name],
            )
            took_s[name] += max(length_s, time.perf_counter() - due)
            due += length_s
        await load.drain()
        after = await read_metrics(target.http)
        stall_ms = longest_stall_ms(cluster.endpoints)
    found = sample_between(before, after, connections=clients)
    terms = [max(node["raftlock_term"] for node in one.nodes) for one in (before, after)]
    steady, peak = plan.steady_usage, plan.peak_usage
    planned_cores = steady.leader_cores * (1 - BURST_SHARE) + peak.leader_cores * BURST_SHARE
    return {
        "shards": plan.shards,
        "locks": locks,
        "clients": clients,
        "seconds": seconds,
        "periods": {
            name: _period(rate, outcomes[name], took_s[name]) for name, (rate, _) in periods.items()
        },
        "elections": round(terms[1] - terms[0]),
        "longest_stall_ms": stall_ms,
        "leader_cpu_ms": found and [round(planned_cores * 1e3), round(found.leader_cpu_us / 1e3)],
        "memory_mb": found and round(found.memory_bytes / 1e6),
    }


def _period(offered: float, outcome: Outcome, took_s: float) -> dict[str, Any]:
    sent = len(outcome.latencies) / took_s
    return {
        "offered": round(offered),
        "sent": round(sent),
        "skipped": outcome.skipped,
        "retried": dict(outcome.retried),
        "reached": not outcome.skipped and sent >= offered * REACHED,
        **latency_summary(outcome.latencies),
    }


def rows_of(result: dict[str, Any]) -> list[list[str]]:
    return [
        [
            name.capitalize(),
            *(cell(one[key]) for key in ("offered", "sent", "p50_ms", "p99_ms")),
            "yes" if one["reached"] else "no",
        ]
        for name, one in result["periods"].items()
    ]


def summary(result: dict[str, Any]) -> str:
    text = (
        f"One of {result['shards']} shards, with {result['locks']:,} locks and {result['clients']:,} clients, for "
        f"{result['seconds'] / 60:g} minutes. Elections: {result['elections']}."
    )
    if skipped := sum(one["skipped"] for one in result["periods"].values()):
        text += f" The generator fell so far behind that it skipped {skipped:,} operations, which the latencies omit."
    if result["leader_cpu_ms"]:
        text += f" The leader's CPU ms a second, planned / measured: {compared(*result['leader_cpu_ms'])}."
    return text
