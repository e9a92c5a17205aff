"""Which connection a client stays on: one to a node that is far away, and not one to a node that is stopped."""

import asyncio
from unittest.mock import Mock

import pytest

from raftlock.client import AsyncClient
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FarNode, client_of
from tests.unit.server.simulated import run

pytestmark = pytest.mark.usefixtures("loop_time")
STOPPED_S = 3_600.0
"""What is answered after so long is answered by nobody."""


def test_a_node_that_answers_slowly_is_not_left() -> None:
    """How long its hello took says how long its other answers may take."""
    node = FarNode(way_s=0.9)

    async def main() -> bool:
        async with client_of(node) as client:
            return await client.check("r", 1)

    assert (run(main), len(node.called_at)) == (True, 1)


def test_a_node_that_is_in_the_middle_of_a_large_answer_is_not_left() -> None:
    """Each byte is a sign of life: a page of many locks may take longer than a silent node is waited for."""
    node = FarNode(way_s=0.01)

    async def main() -> bool:
        async with client_of(node) as client:
            await client.check("r", 1)
            node.frame_s = 3.0
            return await client.check("r", 1)

    assert (run(main), len(node.called_at)) == (True, 1)
    assert node.asked.count(Op.CHECK) == 2


def test_a_short_lease_is_held_over_a_slow_line() -> None:
    """A second of ttl, and answers after a quarter of it: each renewal counts."""

    async def main() -> bool:
        async with client_of(FarNode(way_s=0.25)) as client:
            held = await client.acquire("r", ttl=1)
            assert held is not None
            await asyncio.sleep(60)
            return held.held

    assert run(main)


@pytest.mark.parametrize("hello_s", [0.001, 0.9])
def test_a_node_that_was_stopped_is_left_soon(hello_s: float) -> None:
    """It closes nothing: its silence is all that there is to be seen. One slow hello says little about a quick line."""
    node = FarNode(way_s=hello_s)

    async def main() -> float:
        async with client_of(node) as client:
            while client._link.wire is None:
                await asyncio.sleep(0.001)
            node.way_s = 0.001
            await client.check("r", 1)
            node.way_s = STOPPED_S
            asked_at = asyncio.get_running_loop().time()
            asking = asyncio.create_task(client.check("r", 1))
            while len(node.called_at) < 2:
                await asyncio.sleep(0.001)
            asking.cancel()
            return node.called_at[1] - asked_at

    assert run(main) < 0.4


@pytest.mark.parametrize(("hello_s", "most_s"), [(STOPPED_S, 0.7), (0.8, 2.8)])
def test_a_node_that_takes_a_call_and_says_nothing_is_not_waited_for_long(
    hello_s: float, most_s: float
) -> None:
    """A stopped leader does, and there is another node; where all are far away each gets more time in the next round."""
    first = FarNode(way_s=hello_s)
    second = FarNode(way_s=0.001 if hello_s == STOPPED_S else hello_s)
    second.endpoint = "other:7401"
    nodes = {node.endpoint: node for node in (first, second)}

    async def main() -> float:
        client = AsyncClient([first.endpoint, second.endpoint])
        client._link._dialer = Mock(connect=lambda make, to, tls: nodes[to].connect(make, to, tls))
        # Each client begins at another node: here it is the stopped one.
        client._link._endpoints = [first.endpoint, second.endpoint]
        began = asyncio.get_running_loop().time()
        async with client, asyncio.timeout(60):
            await client.check("r", 1)
            return asyncio.get_running_loop().time() - began

    assert run(main) <= most_s
