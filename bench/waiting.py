"""A timeout that says what was waited for: that of asyncio has no text."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager


@asynccontextmanager
async def within(seconds: float, what: str) -> AsyncIterator[None]:
    """Cancel the block after `seconds`, and raise a TimeoutError that names `what`. One of the block's own passes as it is."""
    try:
        async with asyncio.timeout(seconds) as timeout:
            yield
    except TimeoutError as error:
        if not timeout.expired():
            raise
        raise TimeoutError(f"waited {seconds:g} s in vain for {what}") from error
