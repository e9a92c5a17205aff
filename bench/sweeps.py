"""`python -m bench sweeps`: sessions with N locks, or N waiters, that end at one moment, as those of a host that dies.

A session ends in one step. Sweeps then take away what it had (decision 9). This says how long that takes, and what an open
loop of others feels meanwhile.
"""

import argparse
import asyncio
import time
from typing import Any

import uvloop

from bench.cluster import own_cluster
from bench.expiry import OTHERS, felt, run_others
from bench.hold import HOLD, Held
from bench.open_loop import slots_each
from bench.report import NoResult, add_common, count, machine_line, positive, table, write
from bench.waiting import within
from raftlock.client.connection import fetch_status
from raftlock.client.load import find_leader

HELP = "sessions with N locks or waiters that end at the same moment: how long it takes, and what others feel"
COUNTED_AS = {"in-sessions": "locks", "waiters": "waiters", "waiters-of-few": "waiters"}
"""What of `HOLD` goes with its sessions, and which field of a node's status counts it."""
POLL_S = 0.05
SWEPT_TIMEOUT_S = 300.0


async def swept(
    leader: str, held: Held, *, field: str, left_max: int, quiet_s: float
) -> tuple[float, float]:
    """Close the sessions after `quiet_s`. Return when that was, and when the leader counted `left_max` at most, by `perf_counter`."""
    await asyncio.sleep(quiet_s)
    began = time.perf_counter()
    held.close()
    async with within(SWEPT_TIMEOUT_S, f"the {field} of ended sessions to go"):
        while True:
            await asyncio.sleep(POLL_S)
            if getattr(await fetch_status(leader), field) <= left_max:
                return began, time.perf_counter()


async def sweeps(endpoints: list[str], kind: str, options: argparse.Namespace) -> dict[str, Any]:
    """Hold so much of a kind, and end its sessions beside an open loop."""
    leader, field = await find_leader(endpoints), COUNTED_AS[kind]
    term = (await fetch_status(leader)).term
    left_max = OTHERS * slots_each(options.rate, OTHERS) if field == "locks" else 0
    if options.size <= left_max:
        raise NoResult(f"--size must be above the {left_max:,} locks that the others may hold")
    held = await HOLD[kind](leader, options.size)
    ending = asyncio.create_task(
        swept(leader, held, field=field, left_max=left_max, quiet_s=options.quiet)
    )
    tally = await run_others(leader, options.rate, ending.done)
    began, ended = await ending
    return {
        "held": kind,
        "size": options.size,
        "swept_ms": round((ended - began) * 1e3),
        "terms_passed": (await fetch_status(leader)).term - term,
        **felt(tally, began, ended),
        "errors": dict(held.errors) | tally.statuses,
    }


def run(options: argparse.Namespace) -> int:
    """Measure each kind on a cluster of its own, print a table, write JSON. Return 1 if something was refused or a leader lost."""
    results = []
    for kind in options.hold:
        with own_cluster() as cluster:
            results.append(uvloop.run(sweeps(cluster.endpoints, kind, options)))
    rows = [
        (
            *(one[key] for key in ("held", "size", "swept_ms", "terms_passed")),
            *(one["others_before"][key] for key in ("p50_ms", "p99_ms")),
            *(one["others_meanwhile"][key] for key in ("p50_ms", "p99_ms", "max_ms")),
            one["errors"],
        )
        for one in results
    ]
    print(table(("held", "how many", "swept in ms", "terms passed", "others p50 ms", "p99 ms", "meanwhile p50 ms", "p99 ms", "max ms", "errors"), rows))  # fmt: skip
    print(f"others: an open loop of {options.rate:g}/s; {machine_line()}")
    write(options, results)
    return int(any(one["errors"] or one["terms_passed"] for one in results))


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    add = parser.add_argument
    add("--hold", nargs="+", choices=COUNTED_AS, default=list(COUNTED_AS), help="as `scale` holds them (default: all)")  # fmt: skip
    add("--size", type=count, default=100_000, help="locks or waiters in all (default: 100000)")
    add("--quiet", type=positive, default=3.0, metavar="S", help="between the fill and the end (default: 3)")  # fmt: skip
    add("--rate", type=positive, default=1_000.0, help="of the others (default: 1000/s)")
    add_common(parser, endpoints=False)
