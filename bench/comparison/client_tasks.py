"""A program that locks and releases with AsyncClient for argv[1] seconds, and prints its figures.

`against` runs it with each side's client, so it imports only the public API.
"""

import asyncio
import json
import statistics
import sys
import time

from raftlock.client import AsyncClient

TASKS = 200


async def main(seconds: float) -> None:
    took: list[float] = []

    async def work(number: int) -> None:
        while (began := time.perf_counter()) < start + seconds:
            async with client.lock(f"tasks/{number}", ttl=10):
                pass
            took.append(time.perf_counter() - began)

    async with AsyncClient.from_env() as client:
        # Connecting and opening the session are not timed.
        async with client.lock("tasks/first"):
            start = time.perf_counter()
        await asyncio.gather(*map(work, range(TASKS)))
        rate = len(took) / (time.perf_counter() - start)
    print(json.dumps({"rate": rate, "p50_ms": statistics.median(took) * 1e3}))


if __name__ == "__main__":
    asyncio.run(main(float(sys.argv[1])))
