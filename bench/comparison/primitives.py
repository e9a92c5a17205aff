"""What shared locks, semaphores, several names and watches cost the nodes, against exclusive locks.

Loads that are compared alternate in short slices, because a shared machine changes speed from one
second to the next. A ratio is taken within each round, and its interval over the rounds.
"""

import asyncio
import contextlib
import itertools
import math
import statistics
import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from bench.harness.cluster import longest_stall_ms
from bench.harness.process import CpuMeter, node_pids
from bench.harness.timeouts import within
from bench.loads.claims import (
    BATCH,
    EXCLUSIVE,
    SEMAPHORE,
    SHARED,
    WAIT_MS,
    Batches,
    Claims,
    connected,
    idle_watches,
)
from bench.stats.summaries import mean_ratio
from raftlock.loadgen.load import find_leader

FEW = 10
NAMES = 8
KINDS = {"shared": SHARED, "semaphore": SEMAPHORE}
SLICE_S = 0.2
WARM_UP = 250_000
"""Opening a watch of a prefix builds the name index, as a list does. This many acquires drop it again."""
TARGET_CLAIM, TARGET_WATCHES, TARGET_STALL_MS = 2.0, 1.05, 50.0
BASELINE: list[Claims] = [[(f"exclusive:{n}", *EXCLUSIVE)] for n in range(BATCH)]


class Load(NamedTuple):
    """A batch that is acquired and released again and again on one cluster."""

    connection: Batches
    pids: list[int]
    batch: Sequence[Claims]


def few_name(kind: str, number: int = 0) -> str:
    """Return one of the names on which `fill` leaves FEW holders."""
    return f"{kind}:{number}"


def crowded_name(kind: str) -> str:
    """Return the name on which `fill` leaves many holders."""
    return f"{kind}:crowded"


def _on_few(kind: str) -> list[Claims]:
    # One acquire for each name, so that a batch does not add to the holders that its acquires meet.
    return [[(few_name(kind, n), *KINDS[kind])] for n in range(BATCH)]


def _on_crowded(kind: str, count: int) -> list[Claims]:
    return [[(crowded_name(kind), *KINDS[kind])]] * count


async def fill(endpoints: list[str], holders: int) -> None:
    """Acquire the grants that stay: for each kind, FEW on each of BATCH names and `holders` on one."""
    async with connected(await find_leader(endpoints)) as connection:
        for kind in KINDS:
            for _ in range(FEW):
                await connection.acquire(_on_few(kind))
            for done in range(0, holders, BATCH):
                await connection.acquire(_on_crowded(kind, min(BATCH, holders - done)))


async def claim_costs(
    endpoints: list[str], *, holders: int, rounds: int, seconds: float
) -> list[dict[str, Any]]:
    """Return a row for each kind of acquire, on a cluster that has been filled."""
    cases: dict[str, tuple[list[Claims], float]] = {}
    for kind in KINDS:
        cases[f"{kind}, {FEW} holders of each name"] = _on_few(kind), TARGET_CLAIM
        cases[f"{kind}, {holders:,} holders of one"] = _on_crowded(kind, BATCH), TARGET_CLAIM
    several: list[Claims] = [
        [(f"several:{n}:{part}", *EXCLUSIVE) for part in range(NAMES)] for n in range(BATCH)
    ]
    cases[f"{NAMES} names at once"] = several, float(NAMES)
    pids = await node_pids(endpoints)
    async with connected(await find_leader(endpoints)) as connection:
        loads = {name: Load(connection, pids, batch) for name, (batch, _) in cases.items()}
        loads["baseline"] = Load(connection, pids, BASELINE)
        measured = [await _one_round(loads, seconds) for _ in range(rounds)]
    return [_row(name, measured, target) for name, (_, target) in cases.items()]


async def watch_cost(
    clusters: Sequence[list[str]], *, watchers: int, rounds: int, seconds: float
) -> dict[str, Any]:
    """Return the row for exclusive locks beside idle watches, from a pair of clusters.

    The watches stay open for a whole round, so that their periodic events count. They move to the
    other cluster in the next round, so that a difference between the two cancels out.
    """
    name, measured = f"exclusive, {watchers:,} watchers of other names", []
    async with contextlib.AsyncExitStack() as stack:
        loads = []
        for endpoints in clusters:
            connection = await stack.enter_async_context(connected(await find_leader(endpoints)))
            loads.append(Load(connection, await node_pids(endpoints), BASELINE))
        # A new cluster is still preallocating its WAL.
        await _cycle(loads[1], seconds / 5)
        for number in range(rounds):
            watched = number % 2
            async with idle_watches(clusters[watched], watchers):
                await _cycle(loads[watched], seconds, count_max=WARM_UP)
                pair = {name: loads[watched], "baseline": loads[1 - watched]}
                measured.append(await _one_round(pair, seconds))
    return _row(name, measured, TARGET_WATCHES)


async def _one_round(loads: Mapping[str, Load], seconds: float) -> dict[str, float]:
    """Return each load's CPU time on all nodes for an acquire and its release, in microseconds."""
    meters = {name: CpuMeter(load.pids) for name, load in loads.items()}
    counts = dict.fromkeys(loads, 0)
    order, slice_s = list(loads), min(SLICE_S, seconds / len(loads))
    end = time.monotonic() + seconds
    while not all(counts.values()) or time.monotonic() < end:
        for name in order:
            with meters[name]:
                counts[name] += await _cycle(loads[name], slice_s)
        # In the order A, B, B, A, a steady drift cancels out.
        order.reverse()
    return {name: meters[name].used_s / counts[name] * 1e6 for name in loads}


async def _cycle(load: Load, seconds: float, *, count_max: float = math.inf) -> int:
    count, end = 0, time.monotonic() + seconds
    while not count or (count < count_max and time.monotonic() < end):
        await load.connection.release(await load.connection.acquire(load.batch))
        count += len(load.batch)
    return count


def _row(name: str, rounds: Sequence[Mapping[str, float]], target: float) -> dict[str, Any]:
    ratio, low, high = mean_ratio([one[name] / one["baseline"] for one in rounds])
    return {
        "case": name,
        "nodes_us": round(statistics.geometric_mean(one[name] for one in rounds), 2),
        "baseline_us": round(statistics.geometric_mean(one["baseline"] for one in rounds), 2),
        "ratio": ratio,
        "low": low,
        "high": high,
        "target": target,
    }


async def let_readers_in(endpoints: list[str], readers: int) -> dict[str, Any]:
    """Queue readers behind a writer, release it, and time how long they take to get in.

    A node reports its longest stall since it started, so the cluster must be new.
    """
    name, leader = "document", await find_leader(endpoints)
    wanted: list[Claims] = [[(name, *SHARED)]] * readers
    async with contextlib.AsyncExitStack() as stack:
        writer = await stack.enter_async_context(connected(leader))
        grant = await writer.acquire([[(name, *EXCLUSIVE)]])
        waiting: dict[Batches, int] = {}
        for batch in itertools.batched(wanted, BATCH, strict=False):
            connection = await stack.enter_async_context(connected(leader))
            await connection.queue(batch)
            waiting[connection] = len(batch)
        stall_before_ms, began = longest_stall_ms(endpoints), time.perf_counter()
        async with within(WAIT_MS / 1_000, "the readers' offers"):
            await writer.release(grant)
            taken = await asyncio.gather(*(one.take_up(name, n) for one, n in waiting.items()))
        return {
            "readers": readers,
            "let_in": sum(taken),
            "took_ms": round((time.perf_counter() - began) * 1e3, 1),
            "stall_before_ms": stall_before_ms,
            "longest_stall_ms": longest_stall_ms(endpoints),
            "target_ms": TARGET_STALL_MS,
        }
