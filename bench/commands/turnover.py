"""Throughput with long-held locks, like those of orders or jobs.

The other loads reuse their names within a second, so everything stays in the CPU cache. Here the
table holds N locks; each acquire uses a new name, and each release picks a random held lock. A
lock lasts 2N operations on average: 30 s with a million locks at 67,000 op/s. At the end the
leader must hold exactly as many locks as the load believes it does.

Names are 30 bytes and look random. Each acquire has one of 100 owners and one of four TTLs (1 to 2
times --ttl), and every tenth has metadata of its own.

With --peers, etcd and ZooKeeper then get the same names and concurrency, one system at a time. Large
transactions fill them. Their locks have no owner or metadata, and share a lease or session for each
connection. Before they are measured, they run the load to warm up: ZooKeeper for a minute, or for
three times --seconds if that is less.
"""

import argparse
import time
from collections import Counter
from typing import Any

import uvloop

from bench.comparison import turnover as on_peers
from bench.harness.cluster import LocalCluster, local_cluster, longest_stall_ms
from bench.harness.process import CpuMeter, node_pids, peak_rss, statuses
from bench.harness.servers import Refused, Running
from bench.loads.open_loop import OpenTally
from bench.loads.turnover import CONNECTIONS, DEPTH, HeldLocks, fill, turn_over
from bench.peers.base import Peer
from bench.peers.selection import add_peer_options, installed
from bench.peers.tables import TABLES
from bench.peers.warm_up import fresh_servers, leader_of
from bench.report.machine import machine_line
from bench.report.options import UsageError, add_seconds, add_turnover_options, names_in, positive
from bench.report.results import BenchError, write
from bench.report.table import records_table
from bench.stats.summaries import latency_summary
from raftlock.loadgen.load import find_leader

WARM_UP_FACTOR_MAX = 3
COLUMNS = {
    "system": "system",
    "locks": "locks",
    "fill_per_second": "fill/s",
    "operations_per_second": "op/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "backlog_max": "backlog",
    "nodes_us_per_operation": "node CPU us/op",
    "longest_stall_ms": "stall ms",
    "peak_mb": "peak MB",
    "errors": "errors",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add_turnover_options(parser)
    parser.add_argument(
        "--rate", type=positive, help="op/s of an open loop, instead of a closed one"
    )
    parser.add_argument("--peers", help=f"also measure these: {', '.join(TABLES)}")
    add_peer_options(parser)
    add_seconds(parser, 60.0)


def run(options: argparse.Namespace) -> int:
    if options.ttl <= options.seconds:
        raise UsageError(
            f"leases are not renewed, so --ttl {options.ttl:g} must outlast the fill and --seconds {options.seconds:g}"
        )
    if options.peers and options.rate:
        raise UsageError("--peers run only the closed loop, so leave out --rate")
    peers = installed(names_in(options.peers, TABLES, "--peers") if options.peers else [], options)
    with local_cluster() as cluster:
        results = {"raftlock": uvloop.run(measure(cluster, options))}
    for peer in peers:
        write(options, results)
        with fresh_servers(peer) as running:
            try:
                results[peer.name] = uvloop.run(measure_peer(peer, running, options))
            except (BenchError, Refused) as error:
                raise BenchError(f"{peer.name}: {error}") from error
    print(records_table(COLUMNS, [{"system": name, **one} for name, one in results.items()]))
    load = f"an open loop of {options.rate:,g}/s" if options.rate else f"{CONNECTIONS} x {DEPTH}"
    print(f"{load} for {options.seconds:g} s, TTLs from {options.ttl:g} s; {machine_line()}")
    write(options, results)
    return int(any(one["errors"] for one in results.values()))


async def measure(cluster: LocalCluster, options: argparse.Namespace) -> dict[str, Any]:
    leader = await find_leader(cluster.endpoints)
    pids = await node_pids(cluster.endpoints)
    held, meter = HeldLocks(options.locks, ttl_s=options.ttl), CpuMeter(pids)
    errors, began = Counter[str](), time.perf_counter()
    await fill(leader, held, errors)
    fill_per_second = round(len(held) / (time.perf_counter() - began))
    tally, took = await turn_over(
        leader, held, rate=options.rate, seconds=options.seconds, meter=meter
    )
    if not tally.overflowed:
        errors += miscounted(held, (await statuses([leader]))[leader].locks)
    return summary(held, tally, took, meter, errors) | {
        "fill_per_second": fill_per_second,
        "backlog_max": tally.backlog_max,
        "longest_stall_ms": longest_stall_ms(cluster.endpoints),
        "peak_mb": max(map(peak_rss, pids)) // 10**6,
    }


async def measure_peer(peer: Peer, running: Running, options: argparse.Namespace) -> dict[str, Any]:
    pids = [process.pid for process in running.servers.processes]
    held, meter = HeldLocks(options.locks, ttl_s=options.ttl), CpuMeter(pids)
    async with TABLES[peer.name](await leader_of(peer, running), CONNECTIONS) as tables:
        began = time.perf_counter()
        await on_peers.fill(tables, held)
        fill_per_second = round(len(held) / (time.perf_counter() - began))
        warm_up_s = min(peer.warm_up_s, WARM_UP_FACTOR_MAX * options.seconds)
        warm_up, _ = await on_peers.turn_over(tables, held, warm_up_s)
        with meter:
            tally, took = await on_peers.turn_over(tables, held, options.seconds)
        errors = Counter(warm_up.statuses) + miscounted(held, await tables[0].count())
    return summary(held, tally, took, meter, errors) | {
        "version": peer.version,
        "fill_per_second": fill_per_second,
        "peak_mb": max(map(peak_rss, pids)) // 10**6,
    }


def miscounted(held: HeldLocks, counted: int) -> Counter[str]:
    """Return the errors of a server that holds `counted` locks."""
    return +Counter({"missing": len(held) - counted, "left over": counted - len(held)})


def summary(
    held: HeldLocks, tally: OpenTally, took_s: float, meter: CpuMeter, errors: Counter[str]
) -> dict[str, Any]:
    return {
        "locks": held.size,
        "operations_per_second": round(len(tally.latencies) / took_s),
        **latency_summary(tally.latencies),
        "nodes_us_per_operation": round(meter.used_s * 1e6 / max(1, len(tally.latencies)), 2),
        "errors": dict(errors + Counter(tally.statuses)),
    }
