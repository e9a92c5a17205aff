"""What idle clients cost: memory, CPU time for each keep-alive, and a failover among many.

First every node gets --connections clients, each with a connection and a session. Then a cluster
with TLS gets a quarter as many on its leader, and a third one gets --sessions sessions that share
connections. Lists of three figures are for the leader, the follower with the clients, and the other.
"""

import argparse
import asyncio
import contextlib
import sys
import time
from collections import Counter
from functools import partial

import uvloop

from bench.clients.connections import Idlers, idlers
from bench.clients.measuring import Nodes, Result, failover
from bench.clients.sessions import SharedSessions
from bench.harness.process import available, peak_rss
from bench.interfaces.stage import Sizes, Stage, Target, plain, secure
from bench.loads.idle import IDLE_EVERY_S, KEPT_TTL_S, SESSION_TTL_MS
from bench.loads.leases import RENEWALS_PER_TTL
from bench.report.machine import machine_line
from bench.report.options import UsageError, add_seconds, count
from bench.report.results import write
from bench.report.table import table
from raftlock.loadgen.load import find_leader
from raftlock.locks.store.size import SESSION_SIZE

DEFAULT_EVERY_S = KEPT_TTL_S / RENEWALS_PER_TTL
"""How often a client sends a keep-alive by default."""
SETTLE_S = 0.5
SNAPSHOT_S = 40.0
"""How long the snapshots after the sessions are opened may take."""
WAYS = {
    "own": "own connection",
    "forwarded": "through a follower",
    "tls": "own connection, TLS",
    "shared": "shared connection",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--connections", type=count, default=10_000, help="on each node")
    parser.add_argument("--sessions", type=count, default=100_000, help="on shared connections")
    add_seconds(parser, 3.0)


def run(options: argparse.Namespace) -> int:
    if (needed := 3 * SESSION_SIZE * options.sessions) > available():
        raise UsageError(f"--sessions {options.sessions:,} needs {needed >> 20:,} MiB of memory")
    results: Result = {"ways": {}, "failover": {}, "errors": Counter()}
    for fixture, measure in ((plain, with_connections), (secure, with_tls), (plain, with_sessions)):
        with Stage(Sizes(0, 0, 0, 0)) as stage:
            print(f"measuring {measure.__name__.replace('_', ' ')}", file=sys.stderr)
            uvloop.run(measure(stage.get(fixture), options, results))
    show(results)
    write(options, results)
    return 1 if results["errors"] else 0


async def _connect(
    stack: contextlib.ExitStack, nodes: Nodes, at: int, number: int, seconds: float
) -> tuple[Idlers, Result]:
    """Connect clients to one node, and measure them while all others are silent."""
    await nodes.until_quiet()
    before, target = nodes.memory(), nodes.target
    crowd = stack.enter_context(
        idlers(nodes.endpoints[at], number, target.ca_file, target.access_key)
    )
    await nodes.until_quiet()
    idle_s = await nodes.cpu_s(asyncio.sleep(seconds))
    answered = partial(crowd.keep_alive, DEFAULT_EVERY_S)
    answered()
    await asyncio.sleep(SETTLE_S)
    cost = await nodes.keep_alive_cost(answered, idle_s, seconds)
    crowd.keep_alive(None)
    return crowd, {"clients": number, "bytes": nodes.grown(before, number), **cost}


async def with_connections(target: Target, options: argparse.Namespace, results: Result) -> None:
    nodes, number, ways = await Nodes.of(target), options.connections, results["ways"]
    with contextlib.ExitStack() as stack:
        _, ways["own"] = await _connect(stack, nodes, 0, number, options.seconds)
        second, ways["forwarded"] = await _connect(stack, nodes, 1, number, options.seconds)
        crowds = (second, stack.enter_context(idlers(nodes.endpoints[2], number)))
        before = [crowd.keep_alive(IDLE_EVERY_S) for crowd in crowds]
        began = time.monotonic()
        async with failover(nodes) as result:
            # Each of the survivors' clients answers ROUTES_LOST with a keep-alive.
            for crowd, earlier in zip(crowds, before, strict=True):
                while crowd.keep_alive(IDLE_EVERY_S) < earlier + number:
                    if time.monotonic() > began + IDLE_EVERY_S * RENEWALS_PER_TTL:
                        results["errors"]["no keep-alive after the failover"] += 1
                        break
                    await asyncio.sleep(0.1)
            result |= {"clients": 3 * number, "settled_s": round(time.monotonic() - began, 1)}
        results["failover"]["connections"] = result


async def with_tls(target: Target, options: argparse.Namespace, results: Result) -> None:
    nodes, number = await Nodes.of(target), -(-options.connections // 4)
    with contextlib.ExitStack() as stack:
        _, results["ways"]["tls"] = await _connect(stack, nodes, 0, number, options.seconds)


async def with_sessions(target: Target, options: argparse.Namespace, results: Result) -> None:
    nodes, number = await Nodes.of(target), options.sessions
    sessions = SharedSessions(number)
    await nodes.until_quiet()
    before, began = nodes.memory(), time.monotonic()
    opening = asyncio.create_task(sessions.open(nodes.endpoints[0]))
    open_s = await nodes.cpu_s(opening)
    results["errors"] += opening.result()
    shared = results["ways"]["shared"] = {
        "clients": number,
        "opened_s": round(time.monotonic() - began, 1),
        "open_us": [round(one / number * 1e6, 1) for one in open_s],
    }
    await nodes.until_quiet(SNAPSHOT_S)
    idle_s = await nodes.cpu_s(asyncio.sleep(options.seconds))
    # A small run would otherwise send too few keep-alives to measure.
    per_second = max(5_000, number * RENEWALS_PER_TTL * 1_000 / SESSION_TTL_MS)
    keeping = asyncio.create_task(sessions.keep_alive(per_second))
    try:
        shared |= await nodes.keep_alive_cost(lambda: sessions.kept_alive, idle_s, options.seconds)
    finally:
        keeping.cancel()
    shared |= {"bytes": nodes.grown(before, number), "peak_rss": list(map(peak_rss, nodes.pids))}
    sessions.close()
    began = time.monotonic()
    async with failover(nodes) as result:
        results["errors"] += await sessions.attach(await find_leader(nodes.endpoints[1:]))
        result |= {"clients": number, "settled_s": round(time.monotonic() - began, 1)}
    results["failover"]["sessions"] = result
    sessions.close()


def show(results: Result) -> None:
    heads = ["client", "clients", "keep-alives/s"]
    heads += [
        f"{unit} {node}" for unit in ("bytes", "µs") for node in ("leader", "follower", "other")
    ]
    rows = [
        [
            WAYS[way],
            one["clients"],
            one["keep_alives_per_second"],
            *one["bytes"],
            *one["keep_alive_us"],
        ]
        for way, one in results["ways"].items()
    ]
    print(table(heads, rows), end="\n\n")
    keys = ("clients", "gap_ms", "elections", "settled_s", "stall_before_ms", "longest_stall_ms")
    rows = [[kind, *(one[key] for key in keys)] for kind, one in results["failover"].items()]
    print(table(["kill -9 with", *(key.replace("_", " ") for key in keys)], rows))
    print(f"errors {dict(results['errors']) or 'none'}; {machine_line()}")
