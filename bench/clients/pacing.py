"""An even rate of requests."""

import asyncio
from collections.abc import AsyncIterator

STEP_S = 0.001


async def paced(per_second: float) -> AsyncIterator[range]:
    """Yield the numbers of the requests that have fallen due, every millisecond."""
    loop = asyncio.get_running_loop()
    began, sent = loop.time(), 0
    while True:
        await asyncio.sleep(STEP_S)
        due = int((loop.time() - began) * per_second)
        yield range(sent, due)
        sent = due
