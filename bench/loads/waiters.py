"""Contention for one lock through each system's own client recipe."""

import asyncio
import contextlib
import os
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Protocol

from bench.stats.summaries import jain, latency_summary

QUEUE_S = (0.05, 0.15)
"""Time for the second client to start waiting. It is random, so as not to lock step with polling."""
END_TIMEOUT_S = 15.0


class Waiter(Protocol):
    """A client that waits for one lock, using its system's own recipe."""

    async def lock(self) -> None: ...

    async def unlock(self) -> None: ...

    async def close(self) -> None: ...


@contextlib.asynccontextmanager
async def connected(
    connect: Callable[[str, int], Awaitable[list[Waiter]]], count: int
) -> AsyncIterator[list[Waiter]]:
    """Yield `count` clients of one new lock."""
    waiters = await connect(f"lock-{os.urandom(4).hex()}", count)
    try:
        yield waiters
    finally:
        await asyncio.gather(*(waiter.close() for waiter in waiters), return_exceptions=True)


async def contest(waiters: Sequence[Waiter], seconds: float) -> dict[str, Any]:
    """Let all clients lock and unlock repeatedly. Return the handover rate and its fairness."""
    grants = [0] * len(waiters)
    waits: list[float] = []
    over = False

    async def want(number: int, waiter: Waiter) -> None:
        while not over:
            began = time.perf_counter()
            await waiter.lock()
            grants[number] += 1
            waits.append(time.perf_counter() - began)
            await waiter.unlock()

    tasks = [asyncio.create_task(want(*numbered)) for numbered in enumerate(waiters)]
    began = time.perf_counter()
    await asyncio.wait(tasks, timeout=seconds, return_when=asyncio.FIRST_EXCEPTION)
    took, shares = time.perf_counter() - began, list(grants)
    over = True
    # Each client stops after its next grant.
    done, late = await asyncio.wait(tasks, timeout=END_TIMEOUT_S)
    for task in late:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    failures = [task.exception() for task in done if not task.cancelled()]
    return {
        "handovers_per_second": round(sum(shares) / took, 1),
        "wait": latency_summary(waits),
        "grants_min": min(shares),
        "grants_max": max(shares),
        "jain": round(jain(shares), 6),
        "errors": [repr(failure) for failure in failures if failure is not None][:5],
    }


async def after_release(first: Waiter, second: Waiter, rounds: int) -> dict[str, float]:
    """Measure the time from the call to release until the waiting client holds the lock."""
    taken: list[float] = []
    for _ in range(rounds):
        await first.lock()
        waiting = asyncio.create_task(second.lock())
        await asyncio.sleep(random.uniform(*QUEUE_S))
        began = time.perf_counter()
        release = asyncio.create_task(first.unlock())
        await waiting
        taken.append(time.perf_counter() - began)
        await release
        await second.unlock()
    return latency_summary(taken)
