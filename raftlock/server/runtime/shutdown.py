"""The steps by which a node stops without failing a request."""

import asyncio
from collections.abc import Awaitable, Callable

from raftlock.replica.replica import Replica

TRANSFER_TIMEOUT_S = 2.0
"""How long a stopping leader waits for a successor."""
IN_FLIGHT_TIMEOUT_S = 1.0
POLL_S = 0.005


async def drain(
    replica: Replica,
    stop_gateways: Callable[[], Awaitable[None]],
    wake: Callable[[], None],
) -> None:
    """Transfer leadership and let the requests in flight finish."""
    transfers = replica.transfers
    if transfers.leave():
        wake()
        await _until(lambda: replica.ready and not transfers.in_progress, TRANSFER_TIMEOUT_S)
    # Gateways go first, because they send new requests to withdraw their clients' waits.
    await stop_gateways()
    # What clients send from now on never starts, so they can safely send it to another node.
    transfers.closing = True
    await _until(lambda: transfers.is_drained, IN_FLIGHT_TIMEOUT_S)


async def _until(condition: Callable[[], bool], timeout_s: float) -> None:
    # The replica is pure and signals nothing, so poll.
    loop = asyncio.get_running_loop()
    until_s = loop.time() + timeout_s
    while not condition() and loop.time() < until_s:  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)
