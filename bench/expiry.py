"""`python -m bench expiry`: N leases that end at one moment.

How late the last one is, whether they end in the order of their deadlines, and what an open loop of others feels meanwhile.
"""

import argparse
import asyncio
import math
import time
from collections.abc import Callable
from typing import Any

import uvloop

from bench.arithmetic import latency_summary
from bench.cluster import longest_stall_ms, own_or
from bench.leases import LATE_TIMEOUT_S, filled
from bench.marks import Marks
from bench.open_loop import OpenTally, open_loop, slots_each
from bench.report import add_common, count, machine_line, positive, table, write
from bench.waiting import within
from raftlock.client.connection import fetch_status
from raftlock.client.lean import open_all, sleep_and_keep_alive
from raftlock.client.load import find_leader

HELP = "N leases that end at the same moment: how late, in what order, and what others feel"
POLL_S = 0.01
FAR_POLL_S, FAR_LEASES = 0.1, 100_000
"""While so many are overdue the end is not near, and each poll would only take processor time from what is measured."""
FELT_MIN_S = 0.05
"""What others feel is looked at for so long at least."""
OTHERS = 4
"""Connections of the open loop beside the leases that end."""


async def run_others(leader: str, rate: float, enough: Callable[[], bool]) -> OpenTally:
    """Run the others' open loop until it is `enough`."""
    tally = OpenTally()
    await open_loop(
        leader, rate=rate, connections=OTHERS, seconds=math.inf, tally=tally, enough=enough
    )
    return tally


def felt(tally: OpenTally, began: float, until: float) -> dict[str, Any]:
    """Return the others' latencies before a stretch of time and in it, by `perf_counter`."""
    pairs = list(zip(tally.intended, tally.latencies, strict=True))
    return {
        "others_before": latency_summary(took for at, took in pairs if at < began),
        "others_meanwhile": latency_summary(took for at, took in pairs if began <= at < until),
    }


async def expiry(endpoints: list[str], options: argparse.Namespace) -> dict[str, Any]:
    """Let N leases end at one moment while an open loop of others goes on; watch the leader's count of locks."""
    leader = await find_leader(endpoints)
    loop = asyncio.get_running_loop()
    first = await fetch_status(leader)
    before = first.locks
    ends_at = loop.time() + options.fill + options.quiet
    fillers, fill_s = await filled(leader, options.leases, ends_at=ends_at)
    marks = Marks()
    try:
        if loop.time() > ends_at - options.quiet:
            raise SystemExit(
                f"expiry: it took {fill_s:.1f} s to acquire {options.leases:,} leases; give --fill more than that"
            )
        held = (await fetch_status(leader)).locks - before
        if held < options.leases:
            raise SystemExit(
                f"expiry: the leader counts {held:,} of {options.leases:,} leases: locks of others ended meanwhile. "
                "Give it a cluster without other load"
            )
        await open_all(leader, lambda _: marks, 1)
        async with within(LATE_TIMEOUT_S, "the leases that show the order"):
            await marks.take(ends_at)
        began_wall, began = time.perf_counter(), loop.time()
        watching = asyncio.create_task(
            _watch(leader, lambda: before + marks.held, ends_at, options)
        )
        keeping = asyncio.create_task(sleep_and_keep_alive([*fillers, marks], math.inf))
        # The others go on until the last lease has ended, however late that is.
        tally = await run_others(
            leader, options.rate, lambda: watching.done() and loop.time() > ends_at + FELT_MIN_S
        )
        early, last_late_s, seen = await watching
        out_of_order = await marks.out_of_order(ends_at + LATE_TIMEOUT_S - loop.time())
        keeping.cancel()
    finally:
        for connection in (*fillers, marks):
            connection.close()
    moment = began_wall + (ends_at - began)
    until = moment + max(last_late_s or LATE_TIMEOUT_S, FELT_MIN_S)
    return {
        "leases": options.leases,
        "fill_per_second": round(options.leases / fill_s),
        "last_late_ms": None if last_late_s is None else round(last_late_s * 1e3, 1),
        "early": early,
        "out_of_order": out_of_order,
        # A new leader gives every lease its full ttl again (L5): with an election the lateness says nothing of expiry.
        "terms_passed": (await fetch_status(leader)).term - first.term,
        "others_rate": options.rate,
        **felt(tally, moment, until),
        "errors": dict(sum((filler.statuses for filler in fillers), marks.statuses)) | tally.statuses,
        "curve": seen,
    }  # fmt: skip


async def _watch(
    leader: str, beside: Callable[[], int], ends_at: float, options: argparse.Namespace
) -> tuple[int, float | None, list[tuple[float, int]]]:
    """Poll the leader's count of locks. Return how many ended early, how late the last was, and the curve.

    `beside` says how many of them are known to be none of the leases. Others hold at most a lock for each of their slots.
    "Early" allows for as many; "all ended" too: late is right to the poll and to these.
    """
    loop = asyncio.get_running_loop()
    others = OTHERS * slots_each(options.rate, OTHERS)
    early, seen = 0, []
    await asyncio.sleep(ends_at - loop.time() - options.quiet / 2)
    while loop.time() < ends_at + LATE_TIMEOUT_S:
        locks = (await fetch_status(leader, timeout=LATE_TIMEOUT_S)).locks - beside()
        answered = loop.time()
        seen.append((round(answered - ends_at, 4), locks))
        # Answered before the moment, it shows a state before the moment.
        if answered < ends_at:
            early = max(early, options.leases - locks)
        if locks <= min(others, options.leases // 2):
            return early, answered - ends_at, seen
        await asyncio.sleep(FAR_POLL_S if answered > ends_at and locks > FAR_LEASES else POLL_S)
    return early, None, seen


def run(options: argparse.Namespace) -> int:
    """Measure, print a table, write JSON. Return 1 if a lease ended early, out of order or never, or something was refused."""
    with own_or(options.endpoints) as endpoints:
        result = uvloop.run(expiry(endpoints, options))
        result["longest_stall_ms"] = None if options.endpoints else longest_stall_ms(endpoints)
    quiet, busy = result["others_before"], result["others_meanwhile"]
    row = [result[key] for key in ("leases", "fill_per_second", "last_late_ms", "early", "out_of_order", "terms_passed", "longest_stall_ms")]  # fmt: skip
    row += [quiet["p50_ms"], quiet["p99_ms"], busy["p50_ms"], busy["p99_ms"], busy["max_ms"], result["errors"]]  # fmt: skip
    print(table(("leases", "filled/s", "last late ms", "early", "out of order", "terms passed", "stall ms", "others p50 ms", "p99 ms", "meanwhile p50 ms", "p99 ms", "max ms", "errors"), [row]))  # fmt: skip
    print(f"others: an open loop of {options.rate:g}/s; {machine_line()}")
    write(options, result)
    broken = result["early"] or result["out_of_order"] or result["last_late_ms"] is None
    return 1 if broken or result["errors"] else 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    add = parser.add_argument
    add("--leases", type=count, default=100_000, help="default: 100000")
    add("--fill", type=positive, default=20.0, help="seconds to acquire them in (default: 20)")
    add("--quiet", type=positive, default=3.0, help="seconds between that and their end")
    add("--rate", type=positive, default=1_000.0, help="of the others (default: 1000/s)")
    add_common(parser)
