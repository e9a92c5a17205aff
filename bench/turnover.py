"""`python -m bench turnover`: locks that are held for a while, as those of orders and jobs are.

The other loads release a lock within a second, and use its name again: a node has all that they touch in the processor's cache.
Here a table stays at N locks. Each acquire is of a name that never came before, and each release of a lock drawn at random
among all that are held. So a lock lasts 2 N operations on average: half a minute, with a million locks at 67,000 op/s.
"""

import argparse
import asyncio
import itertools
import os
import random
import time
from array import array
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import uvloop

from bench.arithmetic import latency_summary
from bench.cluster import OwnCluster, longest_stall_ms, own_cluster
from bench.open_loop import DRAIN_S, OpenConnection, OpenLoop, OpenTally, slots_each
from bench.process import CpuMeter, peak_rss, statuses
from bench.report import add_common, count, machine_line, positive, table, write
from bench.throughput import WORKLOADS
from bench.waiting import within
from raftlock.client.lean import open_all
from raftlock.client.load import find_leader

HELP = "locks that are held for a while: new names come, and random old ones go"
CONNECTIONS, DEPTH = WORKLOADS["pipelined"]
POLL_S = 0.01
COLUMNS = {
    "locks": "locks",
    "fill_per_second": "filled/s",
    "operations_per_second": "op/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "backlog_max": "backlog",
    "nodes_us_per_operation": "nodes us/op",
    "longest_stall_ms": "stall ms",
    "peak_mb": "peak MB",
    "errors": "errors",
}


class Held:
    """The locks that a load holds on one cluster. They have leases of their own, and outlive its connections."""

    def __init__(self, size: int, *, ttl_s: float) -> None:
        self.size = size
        self.ttl_ms = round(ttl_s * 1_000)
        self.prefix = f"order:{os.urandom(3).hex()}:"
        """A lock's name is this and its number."""
        self._new = itertools.count(1)
        # Arrays: to look through lists of millions, the collector would stop the load.
        self._numbers, self._tokens = array("q"), array("q")

    def __len__(self) -> int:
        return len(self._tokens)

    def keep(self, number: int, token: int) -> None:
        """Take a lock that was granted."""
        self._numbers.append(number)
        self._tokens.append(token)

    def draw(self) -> tuple[int, int]:
        """Return (number, token) of a lock to release if too many are held, else (number, 0) of one to acquire."""
        numbers, tokens = self._numbers, self._tokens
        if len(tokens) <= self.size:
            return next(self._new), 0
        at = int(random.random() * len(tokens))
        drawn = numbers[at], tokens[at]
        numbers[at], tokens[at] = numbers[-1], tokens[-1]
        del numbers[-1], tokens[-1]
        return drawn


class Holder(OpenConnection):
    """A connection that adds its grants to what is held, and draws its next operations from there."""

    def __init__(self, held: Held, slots: int, tally: OpenTally) -> None:
        super().__init__(0, slots, tally, ttl_ms=held.ttl_ms)
        self._held = held
        self._numbers = [0] * slots
        self.eager = False
        """Whether it is a closed loop: a slot that is free goes on at once."""

    def send_due(self, times: list[float]) -> None:
        """See OpenConnection."""
        held, numbers, tokens = self._held, self._numbers, self._tokens
        for slot in itertools.islice(self.free, len(times)):
            numbers[slot], tokens[slot] = held.draw()
            self._names[slot] = f"{held.prefix}{numbers[slot]}"
        super().send_due(times)

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        """See OpenConnection."""
        before = len(self.free)
        super().answered(messages)
        for slot in itertools.islice(reversed(self.free), len(self.free) - before):
            if self._tokens[slot]:
                self._held.keep(self._numbers[slot], self._tokens[slot])
        self.go_on()

    def go_on(self) -> None:
        """Use all free slots, if it is `eager`."""
        if self.eager and self.free:
            self.send_due([time.perf_counter()] * len(self.free))


@asynccontextmanager
async def _holders(
    leader: str, held: Held, slots: int, tally: OpenTally
) -> AsyncIterator[list[Holder]]:
    holders = await open_all(leader, lambda _: Holder(held, slots, tally), CONNECTIONS)
    try:
        yield holders
    finally:
        for holder in holders:
            holder.close()


async def _until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110 - it goes by the answers of many connections
        await asyncio.sleep(POLL_S)


async def _closed_loop(holders: list[Holder], enough: Callable[[], bool]) -> None:
    for holder in holders:
        holder.eager = True
        holder.go_on()
    await _until(enough)
    for holder in holders:
        holder.eager = False
    async with within(DRAIN_S, "the last answers"):
        await _until(lambda: not any(holder.unanswered for holder in holders))


async def fill(leader: str, held: Held, errors: Counter[str]) -> None:
    """Acquire until all locks are held, or something is refused: that is added to `errors`."""
    tally = OpenTally()
    async with (
        _holders(leader, held, DEPTH, tally) as holders,
        within(held.ttl_ms / 1e3, f"{held.size:,} locks: --ttl must outlast the fill"),
    ):
        # Once it is full, what is in flight is missing from it.
        await _closed_loop(holders, lambda: len(tally.latencies) >= held.size or bool(tally.statuses))  # fmt: skip
    errors.update(tally.statuses)


async def turn_over(
    leader: str,
    held: Held,
    *,
    rate: float | None,
    seconds: float,
    meter: CpuMeter,
) -> tuple[OpenTally, float]:
    """Exchange locks at a rate, or as fast as it goes. Return the tally, and the seconds for which `meter` was entered."""
    tally = OpenTally()
    slots = slots_each(rate, CONNECTIONS) if rate else DEPTH
    async with _holders(leader, held, slots, tally) as holders:
        began = time.perf_counter()
        with meter:
            if rate:
                await OpenLoop(list(holders), tally, rate).run(seconds)
            else:
                await _closed_loop(holders, lambda: time.perf_counter() >= began + seconds)
        return tally, time.perf_counter() - began


async def measure(cluster: OwnCluster, options: argparse.Namespace) -> dict[str, Any]:
    """Fill an empty cluster and turn its locks over. In the end it must have as many as the load believes it holds."""
    leader = await find_leader(cluster.endpoints)
    pids = [node.pid for node in (await statuses(cluster.endpoints)).values()]
    held, meter, errors = Held(options.locks, ttl_s=options.ttl), CpuMeter(pids), Counter[str]()
    began = time.perf_counter()
    await fill(leader, held, errors)
    fill_per_second = len(held) / (time.perf_counter() - began)
    tally, took = await turn_over(
        leader, held, rate=options.rate, seconds=options.seconds, meter=meter
    )
    errors.update(tally.statuses)
    counted = (await statuses([leader]))[leader].locks
    if not tally.overflowed:
        errors += Counter({"missing": len(held) - counted, "left over": counted - len(held)})
    stall_ms = longest_stall_ms(cluster.endpoints)
    return {
        "locks": options.locks,
        "fill_per_second": round(fill_per_second),
        "operations_per_second": round(len(tally.latencies) / took),
        **latency_summary(tally.latencies),
        "backlog_max": tally.backlog_max,
        "nodes_us_per_operation": round(meter.used_s * 1e6 / max(1, len(tally.latencies)), 2),
        "longest_stall_ms": stall_ms,
        "peak_mb": max(map(peak_rss, pids)) // 10**6,
        "errors": dict(errors),
    }


def run(options: argparse.Namespace) -> int:
    """Measure, print a table, write JSON. Return 1 if something was refused or lost, or the rate was too much."""
    if options.ttl <= options.seconds:
        raise SystemExit(
            f"turnover: no lease is renewed, so --ttl {options.ttl:g} must outlast the fill and --seconds {options.seconds:g}"
        )
    with own_cluster() as cluster:
        result = uvloop.run(measure(cluster, options))
    print(table(tuple(COLUMNS.values()), [[result[key] for key in COLUMNS]]))
    load = f"an open loop of {options.rate:,g}/s" if options.rate else f"{CONNECTIONS} x {DEPTH}"
    print(f"{load} for {options.seconds:g} s, leases of {options.ttl:g} s; {machine_line()}")
    write(options, result)
    return 1 if result["errors"] else 0


def add_table_options(parser: argparse.ArgumentParser) -> None:
    """Declare the options that say what is `Held`."""
    add = parser.add_argument
    add("--locks", type=count, default=1_000_000, help="held in a turnover (default: 1000000)")
    add("--ttl", type=positive, default=3_600.0, help="of these, in seconds (default: 3600)")


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    add_common(parser, seconds=60.0, endpoints=False)
    add_table_options(parser)
    parser.add_argument("--rate", type=positive, help="op/s of an open loop (default: closed)")
