"""`bench renew` and `bench expiry` on a peer: as many leases as it takes in the time that there is, up to the same million.

It owns the order of the steps and their figures. What a lease is, the peer's `Leases` knows.
"""

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from bench.arithmetic import latency_summary
from bench.open_loop import OpenTally
from bench.peers.base import Peer

BATCH = 1_000
AT_ONCE = 4
"""Batches under way, each on a connection of its own."""
KEPT_TTL_S = 600.0
QUIET_S = 5.0
"""Between the last acquire that begins and the end of all leases."""
POLL_S = 0.1
LATE_TIMEOUT_S = 60.0
OTHERS_RATE, OTHERS_CONNECTIONS = 1_000.0, 4
OTHERS_TURN_S = 5.0


class Leases(Protocol):
    """One connection for locks that each have a lease of their own, known by their numbers."""

    async def take(self, numbers: range, ttl_s: float) -> None:
        """Acquire these. Raise Refused unless all are granted."""

    async def renew(self, numbers: range) -> int:
        """Renew these for KEPT_TTL_S. Return how many were still held."""

    async def count(self) -> int:
        """Return how many of all that were taken the system still has."""

    async def close(self) -> None:
        """Let the connection go."""


class Leasing(Peer, Protocol):
    """A system whose locks can have a lease each."""

    async def leases(self, address: str) -> Leases:
        """Connect to a node."""


async def fill(opened: list[Leases], most: int, seconds: float, ttl_s: Callable[[], float]) -> int:
    """Acquire batches until there are so many leases, or the time is over. Return how many there are."""
    taken, until = 0, time.monotonic() + seconds

    async def take_on(leases: Leases) -> None:
        nonlocal taken
        while taken < most and time.monotonic() < until:
            numbers = range(taken, min(taken + BATCH, most))
            taken = numbers.stop
            await leases.take(numbers, ttl_s())

    await asyncio.gather(*map(take_on, opened))
    return taken


async def renew(
    opened: list[Leases], *, most: int, fill_s: float, seconds: float
) -> dict[str, Any]:
    """Renew all leases round and round as fast as the peer can: their ttl is long, so that one that is too slow loses none."""
    count = await fill(opened, most, fill_s, lambda: KEPT_TTL_S)
    batches = itertools.cycle([range(n, min(n + BATCH, count)) for n in range(0, count, BATCH)])
    asked = kept = 0
    began, began_cpu = time.monotonic(), time.process_time()

    async def renew_on(leases: Leases) -> None:
        nonlocal asked, kept
        while time.monotonic() < began + seconds:
            numbers = next(batches)
            held = await leases.renew(numbers)
            asked, kept = asked + len(numbers), kept + held

    await asyncio.gather(*map(renew_on, opened))
    took = time.monotonic() - began
    return {
        "leases": count,
        "renewals_per_second": round(kept / took),
        "generator_cores": round((time.process_time() - began_cpu) / took, 2),
        "errors": {"not held": asked - kept} if kept < asked else {},
    }


async def expiry(
    opened: list[Leases],
    others: Callable[[float, OpenTally], Awaitable[None]],
    *,
    most: int,
    fill_s: float,
) -> dict[str, Any]:
    """Let all leases end at one moment. `others` runs an open loop for so many seconds, again and again until they have."""
    ends_at = time.monotonic() + fill_s + QUIET_S
    count = await fill(opened, most, fill_s, lambda: ends_at - time.monotonic())
    await asyncio.sleep(ends_at - time.monotonic())
    tally, moment = OpenTally(), time.perf_counter()

    async def watch() -> tuple[int, float]:
        while True:
            left, late_s = await opened[0].count(), time.monotonic() - ends_at
            if not left or late_s > LATE_TIMEOUT_S:
                return left, late_s
            await asyncio.sleep(POLL_S)

    watching = asyncio.create_task(watch())
    while not watching.done():
        await others(OTHERS_TURN_S, tally)
    left, late_s = watching.result()
    pairs = zip(tally.intended, tally.latencies, strict=True)
    return {
        "leases": count,
        "last_late_ms": None if left else round(late_s * 1e3, 1),
        "left": left,
        "others_meanwhile": latency_summary(took for at, took in pairs if at < moment + late_s),
        "errors": tally.statuses,
    }
