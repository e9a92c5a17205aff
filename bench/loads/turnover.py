"""A lock table of constant size in which new names are acquired and random old ones released."""

import asyncio
import itertools
import random
import time
from array import array
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from bench.harness.process import CpuMeter
from bench.harness.timeouts import within
from bench.loads.closed_loop import PIPELINED
from bench.loads.open_loop import (
    DRAIN_S,
    AcquireTerms,
    OpenConnection,
    OpenLoop,
    OpenTally,
    slots_each,
)
from raftlock.loadgen.connection import open_all
from raftlock_wire.limits import TTL_MS_MAX

CONNECTIONS, DEPTH = PIPELINED
POLL_S = 0.01
OWNERS = tuple(f"checkout-{n * 40_503 % 65_536:04x}@10.0.{n % 7}.{n}" for n in range(100))
TTL_FACTORS = (1.0, 1.25, 1.5, 2.0)
METADATA_EVERY = 10
_SCRAMBLE, _NAME_MASK = 0x9E3779B97F4A7C15F39CC061, (1 << 96) - 1
"""Multiplying by an odd number permutes the integers modulo 2**96, so names never collide."""


class HeldLocks:
    """The locks held on one cluster. Each has its own lease, and outlives the connections.

    Only a lock's number and token are stored. Its name and terms are derived from the number.
    """

    def __init__(self, size: int, *, ttl_s: float) -> None:
        self.size = size
        self.ttl_ms = round(ttl_s * 1_000)
        """The shortest TTL."""
        ttls_ms = [min(TTL_MS_MAX, round(self.ttl_ms * factor)) for factor in TTL_FACTORS]
        self._terms = [(owner, ttl_ms, 0, None) for owner in OWNERS for ttl_ms in ttls_ms]
        random.Random(0).shuffle(self._terms)
        self._new = itertools.count(1)
        # Arrays, because the garbage collector would stall the load scanning lists of millions.
        self._numbers, self._tokens = array("q"), array("q")

    def __len__(self) -> int:
        return len(self._tokens)

    @staticmethod
    def name(number: int) -> str:
        """Return a lock's name: 30 bytes, of which 24 look random."""
        return f"order:{number * _SCRAMBLE & _NAME_MASK:024x}"

    def terms(self, number: int) -> AcquireTerms:
        """Return a lock's terms. Neighbours differ in owner and TTL, and no metadata repeats."""
        terms = self._terms[number % len(self._terms)]
        if number % METADATA_EVERY:
            return terms
        owner, ttl_ms, wait_ms, _ = terms
        return owner, ttl_ms, wait_ms, {"region": "us-east-1", "job": str(number)}

    def keep(self, number: int, token: int) -> None:
        self._numbers.append(number)
        self._tokens.append(token)

    def draw(self) -> tuple[int, int]:
        """Return (number, token) of a lock to release if the table is full, else (new number, 0)."""
        numbers, tokens = self._numbers, self._tokens
        if len(tokens) <= self.size:
            return next(self._new), 0
        at = int(random.random() * len(tokens))
        drawn = numbers[at], tokens[at]
        numbers[at], tokens[at] = numbers[-1], tokens[-1]
        del numbers[-1], tokens[-1]
        return drawn


class Holder(OpenConnection):
    """A connection that draws its operations from `HeldLocks` and adds its grants to them."""

    def __init__(self, held: HeldLocks, slots: int, tally: OpenTally) -> None:
        super().__init__(0, slots, tally)
        self._held = held
        self._numbers = [0] * slots
        self.eager = False
        """Closed-loop mode: a free slot sends again at once."""

    def send_due(self, times: list[float]) -> None:
        held, numbers, tokens = self._held, self._numbers, self._tokens
        for slot in itertools.islice(self.free, len(times)):
            numbers[slot], tokens[slot] = held.draw()
            self._names[slot] = held.name(numbers[slot])
        super().send_due(times)

    def terms(self, slot: int) -> AcquireTerms:
        return self._held.terms(self._numbers[slot])

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        before = len(self.free)
        super().answered(messages)
        for slot in itertools.islice(reversed(self.free), len(self.free) - before):
            if self._tokens[slot]:
                self._held.keep(self._numbers[slot], self._tokens[slot])
        self.refill()

    def refill(self) -> None:
        if self.eager and self.free:
            self.send_due([time.perf_counter()] * len(self.free))


@asynccontextmanager
async def _holders(
    leader: str, held: HeldLocks, slots: int, tally: OpenTally
) -> AsyncIterator[list[Holder]]:
    holders = await open_all(leader, lambda _: Holder(held, slots, tally), CONNECTIONS)
    try:
        yield holders
    finally:
        for holder in holders:
            holder.close()


async def _until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110 - polls the state of many connections
        await asyncio.sleep(POLL_S)


async def _closed_loop(holders: list[Holder], enough: Callable[[], bool]) -> None:
    for holder in holders:
        holder.eager = True
        holder.refill()
    await _until(enough)
    for holder in holders:
        holder.eager = False
    async with within(DRAIN_S, "the last answers"):
        await _until(lambda: not any(holder.unanswered for holder in holders))


async def fill(leader: str, held: HeldLocks, errors: Counter[str]) -> None:
    """Acquire until the table is full or a request is refused, which is added to `errors`."""
    tally = OpenTally()
    async with (
        _holders(leader, held, DEPTH, tally) as holders,
        within(held.ttl_ms / 1e3, f"{held.size:,} locks: --ttl must outlast the fill"),
    ):
        # Count answers: `held` never quite reaches its size while releases are in flight.
        await _closed_loop(
            holders, lambda: len(tally.latencies) >= held.size or bool(tally.statuses)
        )
    errors.update(tally.statuses)


async def turn_over(
    leader: str,
    held: HeldLocks,
    *,
    rate: float | None,
    seconds: float,
    meter: CpuMeter,
) -> tuple[OpenTally, float]:
    """Run at `rate`, or as a closed loop without one. Return the tally and the metered seconds."""
    tally = OpenTally()
    slots = slots_each(rate, CONNECTIONS) if rate else DEPTH
    async with _holders(leader, held, slots, tally) as holders:
        began = time.perf_counter()
        with meter:
            if rate:
                await OpenLoop(holders, tally, rate).run(seconds)
            else:
                await _closed_loop(holders, lambda: time.perf_counter() >= began + seconds)
        return tally, time.perf_counter() - began
