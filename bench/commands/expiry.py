"""Mass expiry: N leases with the same deadline, beside an open loop of other clients.

The leader's lock count is polled to see how late the last lease ends (to about 10 ms), and whether
any ends early. A thousand extra leases with waiters show whether they end in deadline order.
"early" and "out of order" must be 0. An election restarts every TTL and invalidates the run.
Use an otherwise idle cluster and machine: the leader's lease clock stops during stalls of over
50 ms (rule L7), which shifts deadlines and can show here as leases out of order.
"""

import argparse
import asyncio
import math
import time
from collections.abc import Callable
from typing import Any

import uvloop

from bench.harness.cluster import given_or_local, longest_stall_ms
from bench.harness.timeouts import within
from bench.loads.expiry_order import OrderProbe
from bench.loads.leases import LATE_TIMEOUT_S, acquire_leases
from bench.loads.open_loop import OpenTally, open_loop, slots_each
from bench.report.machine import machine_line
from bench.report.options import add_endpoints, count, positive
from bench.report.results import BenchError, write
from bench.report.table import LATENCY_COLUMNS, records_table
from bench.stats.summaries import latency_summary
from raftlock.client.net.connection import fetch_status
from raftlock.loadgen.connection import open_all, sleep_and_keep_alive
from raftlock.loadgen.load import find_leader

POLL_S = 0.01
FAR_POLL_S, FAR_LEASES = 0.1, 100_000
"""With this many leases overdue the end is far off, and frequent polls would only cost CPU time."""
WINDOW_MIN_S = 0.05
"""The other clients' latency is sampled for at least this long."""
OTHERS = 4
"""Connections of the other clients."""


COLUMNS = {
    "leases": "leases",
    "fill_per_second": "fill/s",
    "last_late_ms": "last late ms",
    "early": "early",
    "out_of_order": "out of order",
    "terms_passed": "elections",
    "longest_stall_ms": "stall ms",
    "errors": "errors",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--leases", type=count, default=100_000, help="that expire together")
    add("--fill", type=positive, default=20.0, help="seconds allowed for acquiring them")
    add("--quiet", type=positive, default=3.0, help="seconds between the fill and the deadline")
    add("--rate", type=positive, default=1_000.0, help="op/s of the other clients")
    add_endpoints(parser)


def run(options: argparse.Namespace) -> int:
    with given_or_local(options.endpoints) as endpoints:
        result = uvloop.run(expiry(endpoints, options))
        result["longest_stall_ms"] = None if options.endpoints else longest_stall_ms(endpoints)
    others = [
        {"when": "before the deadline", **result["others_before"]},
        {"when": "during the expiry", **result["others_meanwhile"]},
    ]
    print(records_table(COLUMNS, [result]))
    print(records_table({"when": "other clients", **LATENCY_COLUMNS}, others))
    print(f"other clients: an open loop of {options.rate:g} op/s; {machine_line()}")
    write(options, result)
    violated = result["early"] or result["out_of_order"] or result["last_late_ms"] is None
    return 1 if violated or result["errors"] else 0


async def expiry(endpoints: list[str], options: argparse.Namespace) -> dict[str, Any]:
    leader = await find_leader(endpoints)
    loop = asyncio.get_running_loop()
    first = await fetch_status(leader)
    before = first.locks
    ends_at = loop.time() + options.fill + options.quiet
    connections, fill_s = await acquire_leases(leader, options.leases, ends_at=ends_at)
    order = OrderProbe()
    try:
        if loop.time() > ends_at - options.quiet:
            raise BenchError(
                f"it took {fill_s:.1f} s to acquire {options.leases:,} leases; increase --fill"
            )
        held = (await fetch_status(leader)).locks - before
        if held < options.leases:
            raise BenchError(
                f"the leader counts {held:,} of {options.leases:,} leases: other locks ended meanwhile. "
                "Use a cluster without other load"
            )
        await open_all(leader, lambda _: order, 1)
        async with within(LATE_TIMEOUT_S, "the order probe's leases"):
            await order.take(ends_at)
        if loop.time() > ends_at:
            raise BenchError("the order probe was not ready by the deadline; increase --fill")
        began_wall, began = time.perf_counter(), loop.time()
        watching = asyncio.create_task(
            _watch(leader, lambda: before + order.held, ends_at, options)
        )
        keeping = asyncio.create_task(sleep_and_keep_alive([*connections, order], math.inf))
        # The other clients continue until the last lease has ended, however late that is.
        tally = OpenTally()
        await open_loop(
            leader,
            rate=options.rate,
            connections=OTHERS,
            seconds=math.inf,
            tally=tally,
            enough=lambda: watching.done() and loop.time() > ends_at + WINDOW_MIN_S,
        )
        early, last_late_s, seen = await watching
        out_of_order = await order.out_of_order(ends_at + LATE_TIMEOUT_S - loop.time())
        keeping.cancel()
    finally:
        for connection in (*connections, order):
            connection.close()
    moment = began_wall + (ends_at - began)
    until = moment + max(last_late_s or LATE_TIMEOUT_S, WINDOW_MIN_S)
    pairs = list(zip(tally.intended, tally.latencies, strict=True))
    errors = sum((connection.statuses for connection in connections), order.statuses)
    return {
        "leases": options.leases,
        "fill_per_second": round(options.leases / fill_s),
        "last_late_ms": None if last_late_s is None else round(last_late_s * 1e3, 1),
        "early": early,
        "out_of_order": out_of_order,
        "terms_passed": (await fetch_status(leader)).term - first.term,
        "others_rate": options.rate,
        "others_before": latency_summary(took for at, took in pairs if at < moment),
        "others_meanwhile": latency_summary(took for at, took in pairs if moment <= at < until),
        "errors": dict(errors) | tally.statuses,
        "curve": seen,
    }


async def _watch(
    leader: str, unrelated: Callable[[], int], ends_at: float, options: argparse.Namespace
) -> tuple[int, float | None, list[tuple[float, int]]]:
    """Poll the lock count. Return how many leases ended early, how late the last was, and the curve.

    `unrelated` gives the number of locks known not to be among the leases. The other clients
    hold at most one more for each slot, which both results allow for.
    """
    loop = asyncio.get_running_loop()
    others = OTHERS * slots_each(options.rate, OTHERS)
    early, seen = 0, []
    await asyncio.sleep(ends_at - loop.time() - options.quiet / 2)
    while loop.time() < ends_at + LATE_TIMEOUT_S:
        locks = (await fetch_status(leader, timeout=LATE_TIMEOUT_S)).locks - unrelated()
        answered = loop.time()
        seen.append((round(answered - ends_at, 4), locks))
        # Only an answer that arrives before the deadline proves an early expiry.
        if answered < ends_at:
            early = max(early, options.leases - locks)
        if locks <= min(others, options.leases // 2):
            return early, answered - ends_at, seen
        await asyncio.sleep(FAR_POLL_S if answered > ends_at and locks > FAR_LEASES else POLL_S)
    return early, None, seen
