"""The administrative calls that take several requests: moving leadership, and the set of shards."""

import asyncio
from contextlib import suppress

from raftlock.client.deferred import values
from raftlock.client.errors import ChangeRefused, Unavailable
from raftlock.client.net.dispatcher import Dispatcher
from raftlock_wire.answers import Answer, MemberList, NamedValues, Successor
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

POLL_S = 0.05
TRANSFER_TIMEOUT_S = 5.0
"""With the default election timeouts, a leader abandons a transfer within a second."""


async def transfer_leader(dispatcher: Dispatcher, node_id: int, reason: str) -> int:
    """Return the new leader, or raise ChangeRefused. With a `node_id` of 0 the leader chooses."""
    before = await _leader(dispatcher)
    answer = await dispatcher.request(Successor, Op.TRANSFER_LEADER, node_id, before, reason)
    successor = answer.node_id
    loop = asyncio.get_running_loop()
    until_s = loop.time() + TRANSFER_TIMEOUT_S
    while (leader := await _leader(dispatcher)) != successor:
        if loop.time() >= until_s:
            why = f"node {successor} did not take over, and node {leader} is the leader: see their logs"
            raise ChangeRefused(Status.REFUSED, ("failed", why))
        await asyncio.sleep(POLL_S)
    return leader


async def step_down(dispatcher: Dispatcher, node_id: int, incarnation: str, reason: str) -> None:
    """Move leadership away from a member, if it leads and another can.

    A leader of release 0.2.0 would remove itself even with the only copy of an audit record.
    """
    listed = await dispatcher.request(MemberList, Op.MEMBERS)
    member = values.members_info(listed).get(node_id)
    if member and member.incarnation == incarnation and await _leader(dispatcher) == node_id:
        with suppress(ChangeRefused):
            await transfer_leader(dispatcher, 0, reason)


async def _leader(dispatcher: Dispatcher) -> int:
    while True:
        # Only a leader that serves answers this, and the connected node then knows which one did.
        await dispatcher.request(MemberList, Op.MEMBERS)
        status = await dispatcher.request(NamedValues, Op.NODE_STATUS)
        if leader := int(status.values["leader"]):
            return leader


async def shards(dispatcher: Dispatcher) -> values.Shards:
    """Return the shards of the service, from a fresh map."""
    await dispatcher.placed()
    router = dispatcher.router
    await router.refresh(dispatcher.timeout_ms / 1_000)
    if router.set is not None:
        directory = router.set.directory
        return values.shards_info(directory.set_id, directory.routes, router.home)
    channel = router.channel(0)
    if not channel.core.cluster_id:
        await dispatcher.request(Answer, Op.NODE_STATUS, to=channel)
    own = (channel.core.cluster_id, 0, tuple(channel.core.nodes.values()))
    return values.shards_info("", [own], 0)


async def replace_shard(dispatcher: Dispatcher, number: int, *change: str) -> None:
    """Send REPLACE_SHARD to the first other shard that accepts it."""
    await dispatcher.placed()
    router = dispatcher.router
    if router.count == 1:
        raise ValueError("replace_shard: this cluster is not sharded")
    router.check_shard(number)
    others = [shard for shard in dispatcher.shards_of("") if shard != number]
    if not others:
        raise ValueError(f"replace_shard: shard {number} cannot replace itself; ask another")
    *earlier, last = sorted(others, key=lambda shard: shard != router.home)

    async def ask(shard: int) -> None:
        await dispatcher.request(
            Answer, Op.REPLACE_SHARD, number, *change, to=router.channel(shard)
        )
        await router.refresh(dispatcher.timeout_ms / 1_000, force=True)

    for shard in earlier:
        with suppress(Unavailable):
            await ask(shard)
            return
    await ask(last)
