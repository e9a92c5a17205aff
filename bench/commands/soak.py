"""A long run under steady load: do memory, file descriptors and latency stay flat?

Each minute uses new connections and sessions, and leaves its last locks to expire. Growth is the
least-squares slope after the first three minutes, per hour and as a share of the mean. Flat means
at most 2% for memory, 0.45% for descriptors and 25% for latency. Memory may rise for the first ten
minutes, so a short run can fail. An election, an error or the exit of a node fails the run.
The exit code is 2 if the run is too short to judge. --json is rewritten every minute.
"""

import argparse
import asyncio
import contextlib
import json
import statistics
from collections import Counter
from typing import Any

import uvloop

from bench.harness.cluster import LocalCluster, local_cluster, longest_stall_ms
from bench.harness.logs import logged
from bench.harness.process import CpuMeter, anonymous, descriptors, has_ended, statuses
from bench.loads.closed_loop import PIPELINED, drive
from bench.loads.open_loop import OpenTally, open_loop
from bench.report.machine import machine_line, yardstick_ms
from bench.report.options import UsageError, count, positive
from bench.report.results import BenchError, write
from bench.report.table import table
from bench.stats.summaries import latency_summary
from raftlock.client import Client
from raftlock.loadgen.load import LEASE_TTL_MS, Tally, find_leader
from raftlock_wire.limits import TTL_MS_MAX

WARM_UP_MINUTES = 3
"""In its first minutes a node fills its log, its audit buffers and its allocator."""
MINUTES_MIN = WARM_UP_MINUTES + 3
GROWTHS_MAX = {
    "rss_bytes": 0.02,
    # The leader is the largest node, and would hide a leak in the followers.
    "smallest_rss_bytes": 0.02,
    # Of about 134 in all, so that one descriptor an hour is caught.
    "descriptors": 0.0045,
    "p50_ms": 0.25,
    "p99_ms": 0.25,
}
LATENCIES_MAX = 100_000
POLLS_PER_MINUTE = 60
type Sample = dict[str, Any]


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--minutes", type=count, default=30, help="length of the run")
    add("--minute-seconds", type=positive, default=60.0, help="seconds of load in each minute")
    add("--rate", type=positive, default=30_000.0, help="op/s; use about half of the capacity")
    add("--full", dest="rate", action="store_const", help="a closed loop at full load instead")
    add("--long-leases", action="store_true", help="a TTL of a day, to expose stale timers")
    add("--connections", type=count, default=50, help="opened each minute")
    add("--snapshot-log-size", type=count, help="log bytes between snapshots")


def run(options: argparse.Namespace) -> int:
    if options.long_leases and options.rate is None:
        raise UsageError("--long-leases needs a --rate: --full does not release its last locks")
    size = options.snapshot_log_size
    settings = {"RAFTLOCK_SNAPSHOT_LOG_SIZE": str(size)} if size else {}
    with local_cluster(settings) as cluster, contextlib.ExitStack() as stack:
        if options.long_leases:
            # This lease's timer stays ahead of any that released leases leave behind.
            client = stack.enter_context(Client(cluster.endpoints))
            stack.enter_context(client.lock("soak:short", ttl=30))
        results = soak(cluster, options)
    samples, elections, errors = results["samples"], results["elections"], results["errors"]
    rows = [
        (key, samples[0][key], samples[-1][key], one["growth_per_hour"], GROWTHS_MAX[key])
        for key, one in results["judged"].items()
    ]
    print(table(("figure", "first", "last", "growth/hour", "limit"), rows))
    print(
        f"{results['verdict']}; {elections} elections, errors {errors or 'none'}; {machine_line()}"
    )
    if len(samples) < MINUTES_MIN:
        return 2
    return 0 if results["verdict"] == "flat" and not errors and not elections else 1


def soak(cluster: LocalCluster, options: argparse.Namespace) -> dict[str, Any]:
    """Run all minutes, and return the results."""
    nodes = uvloop.run(statuses(cluster.endpoints)).values()
    term, pids = max(node.term for node in nodes), [node.pid for node in nodes]
    samples: list[Sample] = []
    for number in range(options.minutes):
        try:
            one = {"minute": number, **uvloop.run(minute(cluster, pids, options))}
        finally:
            check_alive(cluster, pids)
        samples.append(one)
        print(
            f"minute {number}: p50 {one['p50_ms']:,.1f} ms, p99 {one['p99_ms']:,.1f} ms, "
            f"{one['rss_bytes'] >> 20} MiB, {one['descriptors']} descriptors, "
            f"errors {one['errors'] or 'none'}",
            flush=True,
        )
        results = {
            "rate": options.rate,
            **judge(samples, options.minute_seconds),
            "errors": dict(sum((Counter(each["errors"]) for each in samples), Counter[str]())),
            "elections": one["term"] - term,
            "said_of_leaders": cluster.leadership_events() if one["term"] > term else [],
            "samples": samples,
        }
        write(options, results)
    return results


def check_alive(cluster: LocalCluster, pids: list[int]) -> None:
    """Raise BenchError if a node has exited: its replacement's fresh memory would hide a leak."""
    if ended := list(filter(has_ended, pids)):
        events = "\n".join(map(json.dumps, logged(cluster.folder, ["failed"])))
        raise BenchError(f"node process {ended[0]} exited: {events or 'no failure was logged'}")


def judge(samples: list[Sample], minute_s: float) -> dict[str, Any]:
    """Return each figure's hourly growth as a share of its mean, and the verdict."""
    if len(samples) < MINUTES_MIN:
        unknown = {key: {"growth_per_hour": None, "flat": None} for key in GROWTHS_MAX}
        return {"verdict": f"too short to judge: {MINUTES_MIN} minutes needed", "judged": unknown}
    settled, judged = samples[WARM_UP_MINUTES:], {}
    hours = [one["minute"] * minute_s / 3_600 for one in settled]
    for key, limit in GROWTHS_MAX.items():
        values = [one[key] for one in settled]
        growth = statistics.linear_regression(hours, values).slope / (statistics.fmean(values) or 1)
        judged[key] = {"growth_per_hour": round(growth, 4), "flat": growth <= limit}
    growing = ", ".join(key for key, one in judged.items() if not one["flat"])
    return {"verdict": f"grows: {growing}" if growing else "flat", "judged": judged}


async def minute(cluster: LocalCluster, pids: list[int], options: argparse.Namespace) -> Sample:
    leader, meter = await find_leader(cluster.endpoints), CpuMeter(pids)
    with meter:
        tally, used = await asyncio.gather(
            load(leader, options), footprint(pids, options.minute_seconds)
        )
    nodes, operations = (await statuses(cluster.endpoints)).values(), len(tally.latencies)
    # A sample, because the nodes would idle for seconds while millions are summarised.
    latency = latency_summary(tally.latencies[:: 1 + operations // LATENCIES_MAX])
    return {
        "operations": operations,
        "p50_ms": latency["p50_ms"],
        "p99_ms": latency["p99_ms"],
        "max_ms": round(max(tally.latencies, default=0) * 1e3, 3),
        "nodes_us_per_operation": round(meter.used_s * 1e6 / max(1, operations), 3),
        **used,
        "locks": max(node.locks for node in nodes),
        "sessions": max(node.sessions for node in nodes),
        "term": max(node.term for node in nodes),
        "longest_stall_ms": longest_stall_ms(cluster.endpoints),
        "errors": tally.statuses,
    }


async def load(leader: str, options: argparse.Namespace) -> Tally | OpenTally:
    if options.rate is None:
        return (await drive(leader, PIPELINED, options.minute_seconds, warmup=0))[0]
    tally = OpenTally()
    await open_loop(
        leader,
        rate=options.rate,
        connections=options.connections,
        seconds=options.minute_seconds,
        tally=tally,
        ttl_ms=TTL_MS_MAX if options.long_leases else LEASE_TTL_MS,
    )
    return tally


async def footprint(pids: list[int], seconds: float) -> dict[str, float]:
    """Poll the nodes' memory and descriptors, and the machine's speed, for `seconds`.

    A snapshot or a segment change opens and closes files briefly, while a leak shows in every
    poll. So each node's descriptors count by their lower quartile, and memory by its median.
    """
    memory, opened, yardsticks = [], [], []
    for _ in range(POLLS_PER_MINUTE):
        await asyncio.sleep(seconds / (POLLS_PER_MINUTE + 1))
        memory.append(list(map(anonymous, pids)))
        opened.append(list(map(descriptors, pids)))
        yardsticks.append(yardstick_ms(repeat=1))
    return {
        "rss_bytes": statistics.median_low(map(max, memory)),
        "smallest_rss_bytes": statistics.median_low(map(min, memory)),
        "descriptors": sum(sorted(of)[len(of) // 4] for of in zip(*opened, strict=True)),
        "yardstick_ms": round(statistics.fmean(yardsticks), 2),
    }
