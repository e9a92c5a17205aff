"""The load of `loads.turnover` on etcd and ZooKeeper, with the same names and concurrency."""

import asyncio
import time
from collections.abc import Sequence
from itertools import batched

from bench.harness.servers import Refused
from bench.loads.open_loop import OpenTally
from bench.loads.turnover import DEPTH, HeldLocks
from bench.peers.tables import Table
from bench.report.results import BenchError, expect


async def fill(tables: Sequence[Table], held: HeldLocks) -> None:
    """Acquire `held.size` locks in large requests. Raise BenchError unless all are then held."""
    new = (held.draw()[0] for _ in range(held.size))
    batches = batched(new, tables[0].fill_batch, strict=False)

    async def work(table: Table) -> None:
        for numbers in batches:
            token = await table.fill([held.name(number) for number in numbers])
            for number in numbers:
                held.keep(number, token)

    try:
        async with asyncio.TaskGroup() as group:
            for table in tables:
                group.create_task(work(table))
    except* Refused as refusals:
        raise BenchError(f"refused after {len(held):,} locks: {refusals.exceptions[0]}") from None
    expect(await tables[0].count(), held.size, "locks after the fill")


async def turn_over(
    tables: Sequence[Table], held: HeldLocks, seconds: float
) -> tuple[OpenTally, float]:
    """Run a closed loop. Return its tally, and the seconds until the last answer."""
    tally, began = OpenTally(), time.perf_counter()

    async def work(table: Table) -> None:
        while (sent := time.perf_counter()) < began + seconds:
            number, token = held.draw()
            try:
                if token:
                    await table.release(held.name(number), token)
                else:
                    held.keep(number, await table.acquire(held.name(number)))
            except Refused as why:
                tally.refused(str(why))
                return
            tally.latencies.append(time.perf_counter() - sent)

    async with asyncio.TaskGroup() as group:
        for table in [*tables] * DEPTH:
            group.create_task(work(table))
    return tally, time.perf_counter() - began
