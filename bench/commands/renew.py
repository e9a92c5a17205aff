"""Renewal throughput: many leases, each renewed three times per TTL in batches.

Batches follow a fixed schedule, and their latency counts from the scheduled time. If a batch stays
unanswered for a whole TTL, the command reports how many leases were too many.
"""

import argparse
import asyncio
import time
from collections import Counter
from typing import Any

import uvloop

from bench.harness.cluster import given_or_local
from bench.loads.closed_loop import WORKLOADS, measure
from bench.loads.leases import LATE_TIMEOUT_S, Renewals, RenewalsBehind, acquire_leases
from bench.report.machine import machine_line
from bench.report.options import UsageError, add_endpoints, add_seconds, count, positive
from bench.report.results import write
from bench.report.table import LATENCY_COLUMNS, records_table
from bench.stats.summaries import latency_summary
from raftlock.loadgen.load import find_leader
from raftlock_wire.limits import RENEW_ITEMS_MAX

COLUMNS = {
    "leases": "leases",
    "batch": "batch",
    "fill_per_second": "fill/s",
    "renewals_per_second": "renewals/s",
    **LATENCY_COLUMNS,
    "sent_late_max_ms": "sent late ms",
    "errors": "errors",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--leases", type=count, default=100_000, help="to hold and renew")
    add("--batch", type=count, default=RENEW_ITEMS_MAX, help="leases per request")
    add("--ttl", type=positive, default=10.0, help="of each lease, in seconds")
    add(
        "--changing", action="store_true", help="never repeat a request, as when leases come and go"
    )
    add("--beside", choices=WORKLOADS, help="a `throughput` workload to run at the same time")
    add_seconds(parser, 10.0)
    add_endpoints(parser)


def run(options: argparse.Namespace) -> int:
    if options.batch > RENEW_ITEMS_MAX:
        raise UsageError(f"--batch: a request renews at most {RENEW_ITEMS_MAX} leases")
    with given_or_local(options.endpoints) as endpoints:
        try:
            result = uvloop.run(renew(endpoints, options))
        except RenewalsBehind as error:
            print(f"renewals fell a whole TTL behind at {error.leases:,} leases; {machine_line()}")
            write(options, {"leases": options.leases, "not_kept": error.leases})
            return 0
    print(records_table(COLUMNS, [result]))
    if other := result["beside"]:
        print(
            f"{options.beside} at the same time: {other['operations_per_second']:,} op/s, "
            f"p50 {other['p50_ms']:.1f} ms, p99 {other['p99_ms']:.1f} ms"
        )
    print(f"TTL {options.ttl:g} s, measured for {options.seconds:g} s; {machine_line()}")
    write(options, result)
    return 1 if result["errors"] else 0


async def renew(endpoints: list[str], options: argparse.Namespace) -> dict[str, Any]:
    """Acquire the leases, renewing from the start, and measure once all are held."""
    renewals = Renewals(batch=options.batch, ttl_s=options.ttl, changing=options.changing)
    leader = await find_leader(endpoints)
    connections, fill_s = await acquire_leases(
        leader, options.leases, ttl_ms=round(options.ttl * 1_000), meanwhile=renewals.run
    )
    try:
        for connection in connections:
            connection.reset_counters()
            connection.statuses.clear()
        renewals.spread()
        sent_before, renewals.late_max = renewals.sent, 0.0
        _, beside = await asyncio.gather(
            renewals.run(connections, options.seconds), _beside(leader, options)
        )
        until = time.perf_counter() + LATE_TIMEOUT_S
        while any(one.renewing for one in connections) and time.perf_counter() < until:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    finally:
        for connection in connections:
            connection.close()
    statuses: Counter[str] = sum((connection.statuses for connection in connections), Counter())
    if beside is not None:
        wrong = +Counter(beside["errors"] | {"wrong token": beside["token_errors"]})
        statuses.update({f"beside: {name}": number for name, number in wrong.items()})
    unanswered = sum(len(connection.renewing) for connection in connections)
    return {
        "leases": options.leases,
        "batch": options.batch,
        "ttl_s": options.ttl,
        "changing": options.changing,
        "fill_per_second": round(options.leases / fill_s),
        "batches": renewals.sent - sent_before,
        "renewals_per_second": round(sum(f.items_ok for f in connections) / options.seconds),
        **latency_summary(latency for connection in connections for latency in connection.renewed),
        "sent_late_max_ms": round(renewals.late_max * 1e3, 3),
        "beside": beside,
        "errors": dict(statuses) | ({"unanswered": unanswered} if unanswered else {}),
    }


async def _beside(leader: str, options: argparse.Namespace) -> dict[str, Any] | None:
    if options.beside is None:
        return None
    return await measure(leader, WORKLOADS[options.beside], options.seconds)
