"""Asks for a leadership transfer, and waits for its outcome."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from raftlock.client.deferred import values
from raftlock.client.errors import ChangeRefused
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Ask = Callable[[Callable[[int], tuple[Any, ...]]], Awaitable[tuple[Any, ...]]]

POLL_S = 0.05
TRANSFER_TIMEOUT_S = 5.0
"""With the default election timeouts, a leader abandons a transfer within a second."""


async def transfer_leader(ask: Ask, node_id: int, reason: str) -> int:
    """Return the new leader, or raise ChangeRefused. With a `node_id` of 0 the leader chooses."""
    before = await _leader(ask)
    answer = await ask(lambda i: (int(Op.TRANSFER_LEADER), i, node_id, before, reason))
    successor = int(answer[3])
    loop = asyncio.get_running_loop()
    until_s = loop.time() + TRANSFER_TIMEOUT_S
    while (leader := await _leader(ask)) != successor:
        if loop.time() >= until_s:
            why = f"node {successor} did not take over, and node {leader} is the leader: see their logs"
            raise ChangeRefused(Status.REFUSED, ("failed", why))
        await asyncio.sleep(POLL_S)
    return leader


async def step_down(ask: Ask, node_id: int, incarnation: str, reason: str) -> None:
    """Move leadership away from a member, if it leads and another can.

    A leader of release 0.2.0 would remove itself even with the only copy of an audit record.
    """
    listed = await ask(lambda i: (int(Op.MEMBERS), i))
    member = values.members_info(*listed[3:6]).get(node_id)
    if member and member.incarnation == incarnation and await _leader(ask) == node_id:
        with suppress(ChangeRefused):
            await transfer_leader(ask, 0, reason)


async def _leader(ask: Ask) -> int:
    while True:
        # Only a leader that serves answers this, and the connected node then knows which one did.
        await ask(lambda i: (int(Op.MEMBERS), i))
        status = await ask(lambda i: (int(Op.NODE_STATUS), i))
        if leader := int(status[3]["leader"]):
            return leader
