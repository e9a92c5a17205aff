"""Asks for a leadership transfer, and waits for its outcome."""

import asyncio
from contextlib import suppress

from raftlock.client.deferred import values
from raftlock.client.errors import ChangeRefused
from raftlock.client.net.routing import Routing
from raftlock_wire.answers import MemberList, NamedValues, Successor
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

POLL_S = 0.05
TRANSFER_TIMEOUT_S = 5.0
"""With the default election timeouts, a leader abandons a transfer within a second."""


async def transfer_leader(client: Routing, node_id: int, reason: str) -> int:
    """Return the new leader, or raise ChangeRefused. With a `node_id` of 0 the leader chooses."""
    before = await _leader(client)
    answer = await client._request(Successor, Op.TRANSFER_LEADER, node_id, before, reason)
    successor = answer.node_id
    loop = asyncio.get_running_loop()
    until_s = loop.time() + TRANSFER_TIMEOUT_S
    while (leader := await _leader(client)) != successor:
        if loop.time() >= until_s:
            why = f"node {successor} did not take over, and node {leader} is the leader: see their logs"
            raise ChangeRefused(Status.REFUSED, ("failed", why))
        await asyncio.sleep(POLL_S)
    return leader


async def step_down(client: Routing, node_id: int, incarnation: str, reason: str) -> None:
    """Move leadership away from a member, if it leads and another can.

    A leader of release 0.2.0 would remove itself even with the only copy of an audit record.
    """
    listed = await client._request(MemberList, Op.MEMBERS)
    member = values.members_info(listed).get(node_id)
    if member and member.incarnation == incarnation and await _leader(client) == node_id:
        with suppress(ChangeRefused):
            await transfer_leader(client, 0, reason)


async def _leader(client: Routing) -> int:
    while True:
        # Only a leader that serves answers this, and the connected node then knows which one did.
        await client._request(MemberList, Op.MEMBERS)
        status = await client._request(NamedValues, Op.NODE_STATUS)
        if leader := int(status.values["leader"]):
            return leader
