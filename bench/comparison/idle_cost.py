"""What idle state costs a cluster: against an empty twin, or with its upkeep paused."""

import asyncio
import os
import statistics
import time
from collections import Counter
from contextlib import nullcontext
from typing import Any

from bench.harness.cluster import LocalCluster
from bench.harness.process import CpuMeter, node_pids
from bench.loads.closed_loop import PIPELINED, drive
from bench.loads.idle import Holding, Pause
from bench.report.results import EMPTY_SLICE, BenchError
from bench.stats.summaries import median_interval
from raftlock.loadgen.load import find_leader

SLICES = 10
UPKEEP_SLICES = 30
SLICE_WARM_UP_S = 0.1
IDLE_SLICE_S = 0.5
CYCLE_SLICE_S = 1.0
CYCLE_TIMEOUT_S = 600.0
SNAPSHOT = "raftlock_snapshot_duration_seconds"
type Pair = tuple[LocalCluster, LocalCluster]


async def idle_cores(pids: list[int], seconds: float) -> float:
    """Return how many cores the processes use without client load."""
    meter = CpuMeter(pids)
    with meter:
        await asyncio.sleep(seconds)
    return round(meter.used_s / seconds, 4)


async def alternate(
    leaders: tuple[str, str],
    slices: int,
    seconds: float,
    errors: Counter[str],
    during_second: Pause = nullcontext,
) -> tuple[list[float], list[float]]:
    """Return two leaders' op/s in each slice, in the order A, B, B, A, ... to cancel drift."""
    rates: tuple[list[float], list[float]] = [], []
    pauses: tuple[Pause, Pause] = nullcontext, during_second
    sides = list(zip(leaders, rates, pauses, strict=True))
    for _ in range(slices):
        for leader, seen, pause in sides:
            with pause():
                tally, took = await drive(leader, PIPELINED, seconds, warmup=SLICE_WARM_UP_S)
            if not tally.operations:
                raise BenchError(EMPTY_SLICE)
            seen.append(tally.operations / took)
            errors.update(tally.statuses)
        sides.reverse()
    return rates


async def of_twin(pair: Pair, seconds: float, errors: Counter[str]) -> float:
    """Return the first cluster's op/s over the second's, each loaded for `seconds` in all."""
    leaders = await find_leader(pair[0].endpoints), await find_leader(pair[1].endpoints)
    own, twin = await alternate(leaders, SLICES, seconds / SLICES, errors)
    return round(sum(own) / sum(twin), 3)


async def upkeep(cluster: LocalCluster, held: Holding, seconds: float) -> dict[str, Any] | None:
    """Return the share of throughput, and of an idle machine, taken by renewals or keep-alives."""
    if held.paused is None:
        return None
    pids, cores, idle = await node_pids(cluster.endpoints), len(os.sched_getaffinity(0)), []
    for _ in range(UPKEEP_SLICES):
        busy = await idle_cores(pids, IDLE_SLICE_S)
        with held.paused():
            idle.append(round((busy - await idle_cores(pids, IDLE_SLICE_S)) / cores, 4))
    leader = await find_leader(cluster.endpoints)
    job = alternate((leader, leader), UPKEEP_SLICES, seconds / SLICES, held.errors, held.paused)
    loaded = [round(1 - kept / paused, 3) for kept, paused in zip(*await job, strict=True)]
    shares = {"of_throughput": loaded, "of_processors": idle}
    # Medians, because a snapshot halves the rate for a few slices of either side.
    medians = {key: round(statistics.median(each), 4) for key, each in shares.items()}
    return {**medians, "intervals": {key: median_interval(each) for key, each in shares.items()}}


async def over_cycles(pair: Pair, seconds: float, errors: Counter[str]) -> dict[str, Any]:
    """Compare CPU time per operation over whole snapshot cycles, on reused and on new names."""
    # The first snapshot may have begun during the fill, and the second holds the rest of it.
    for _ in range(2):
        if await _until_snapshot(pair, 0.0, errors, new_names=False) is None:
            return {}
    cycles = {}
    for key, new_names in ("cycle", False), ("cycle_new_names", True):
        own, twin = [CpuMeter(await node_pids(cluster.endpoints)) for cluster in pair]
        with own, twin:
            done = await _until_snapshot(pair, seconds, errors, new_names=new_names)
        cycles[key] = done and {
            "operations": done[0],
            "us": round(own.used_s / done[0] * 1e6, 2),
            "twin_us": round(twin.used_s / done[1] * 1e6, 2),
            "of_twin": round(done[0] / done[1], 3),
        }
    return cycles


async def _until_snapshot(
    pair: Pair, seconds: float, errors: Counter[str], *, new_names: bool
) -> list[int] | None:
    """Load both for at least `seconds`, until the first one's leader has just saved a snapshot.

    Return the operations of each, or None (and an error) if no snapshot came in time.
    """
    leaders = [await find_leader(cluster.endpoints) for cluster in pair]
    operations, began = [0, 0], time.monotonic()
    while time.monotonic() - began < CYCLE_TIMEOUT_S:
        saved = pair[0].metrics(leaders[0]).get(f"{SNAPSHOT}_count")
        for side, leader in enumerate(leaders):
            tally, _ = await drive(leader, PIPELINED, CYCLE_SLICE_S, warmup=0, new_names=new_names)
            operations[side] += tally.operations
            errors.update(tally.statuses)
        long_enough = time.monotonic() - began >= seconds
        if long_enough and pair[0].metrics(leaders[0]).get(f"{SNAPSHOT}_count") != saved:
            return operations
    errors["no snapshot in time"] += 1
    return None
