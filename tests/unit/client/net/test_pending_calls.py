"""The timeouts of calls, which share one timer, and a release whose wait is cut short."""

import asyncio

import pytest

from raftlock.client import AsyncClient
from raftlock.client.net.pending_calls import PendingCall, PendingCalls
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode
from tests.unit.replica.simulated import run


def test_each_call_times_out_at_its_own_time() -> None:
    """Also one that is due before the timer, and those behind one that was answered."""

    async def main() -> list[float]:
        calls, loop = PendingCalls(), asyncio.get_running_loop()
        began = loop.time()

        async def waited(timeout_s: float | None, answer_s: float = 60) -> float:
            call = PendingCall()
            loop.call_later(answer_s, call.resolve, None)
            await calls.wait(call, timeout_s)
            return loop.time() - began

        return await asyncio.gather(waited(5), waited(1), waited(2, 1.5), waited(None), waited(3))

    assert run(main) == pytest.approx([5, 1, 1.5, 60, 3], abs=0.002)


async def test_a_task_that_is_cancelled_as_its_block_ends_releases() -> None:
    node = FakeNode()

    async def block(client: AsyncClient) -> None:
        async with client.lock("r", ttl=30):
            task.cancel()

    try:
        async with AsyncClient([node.endpoint]) as client:
            task = asyncio.create_task(block(client))
            await asyncio.wait([task])
            await client.check("r", 1)
            assert (task.cancelled(), len(node.seen(Op.RELEASE))) == (True, 1)
    finally:
        node.close()
