"""A client keeps its locks on nodes that stall again and again, and still leaves a dead one. Time is simulated."""

import asyncio
import math

import pytest

from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FarNode, client_of
from tests.unit.replica.simulated import run

pytestmark = pytest.mark.usefixtures("loop_time")


class StallingNode(FarNode):
    """Once `stall_s` is set, it answers only at the end of each stall."""

    stall_s = phase = 0.0

    def __init__(self, number):
        super().__init__(0.001, f"node{number}:7401")

    def answer(self, request):
        now = asyncio.get_running_loop().time()
        left_s = (self.phase * self.stall_s - now) % self.stall_s if self.stall_s else 0
        # A node that wakes up has to accept a connection before it can read the hello.
        self.round_trip_s = left_s + (0.002 if request[0] == Op.HELLO else 0.001)
        return super().answer(request)


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("together", [True, False], ids=["together", "in turn"])
@pytest.mark.parametrize(
    ("stall_s", "ttl"), [(0.55, 3), (0.8, 3), (1.2, 5), (1.2, None), (2.5, 10), (2.5, None)]
)
def test_a_lock_is_kept_while_the_nodes_stall(count, together, stall_s, ttl):
    nodes = [StallingNode(number) for number in range(count)]

    async def main():
        async with client_of(*nodes) as client:
            lock = await client.acquire("r", ttl=ttl)
            for number, node in enumerate(nodes):
                node.stall_s, node.phase = stall_s, 0 if together else number / count
            await asyncio.sleep(40)
            return lock.held

    assert run(main)


def test_a_request_in_flight_is_not_repeated_if_its_node_answers_first():
    nodes = [FarNode(0.001, f"node{number}:7401") for number in range(2)]

    async def main():
        async with client_of(*nodes) as client:
            await client.check("r", 1)
            for node in nodes:
                node.round_trip_s = 5
            assert await client.check("r", 1)
            await asyncio.sleep(0.01)
            return [sum(not line.is_closing() for line in node._lines) for node in nodes]

    assert run(main) == [1, 0]
    assert [node.asked.count(Op.CHECK) for node in nodes] == [2, 0]


@pytest.mark.parametrize(("delay_s", "held"), [(0.6, True), (1.1, False)])
def test_a_renewal_counts_when_the_node_that_was_left_answers_it_in_time(delay_s, held):
    """The next node is quick, but cannot renew. The lease has 0.98 s left when it is renewed."""
    slow, quick = FarNode(0.001, "slow:7401"), FarNode(0.001, "quick:7401")
    quick.renewals = Status.UNKNOWN

    async def main():
        async with client_of(slow, quick) as client:
            lock = await client.acquire("r", ttl=1.5)
            slow.round_trip_s = delay_s
            await asyncio.sleep(1.9)
            return lock.held, len(quick.called_at)

    assert run(main) == (held, 1)


def test_each_of_several_dead_nodes_is_left_after_350_ms():
    """Silence alone does not make the client more patient."""
    nodes = [FarNode(0.001, f"node{number}:7401") for number in range(4)]

    async def main():
        loop, took_s = asyncio.get_running_loop(), []
        async with client_of(*nodes) as client:
            await client.check("r", 1)
            for node in nodes[:-1]:
                node.round_trip_s, began = math.inf, loop.time()
                await client.check("r", 1)
                took_s.append(loop.time() - began)
            await asyncio.sleep(3)
            assert all(line.is_closing() for node in nodes[:-1] for line in node._lines)
        return took_s

    assert run(main) == pytest.approx([0.35] * 3, abs=0.01)


class BusyNode(FarNode):
    """It answers a hello or a probe at once, and everything else after `delay_s`."""

    delay_s = 0.001

    def answer(self, request):
        self.round_trip_s = 0.001 if request[0] in (Op.HELLO, Op.NODE_STATUS) else self.delay_s
        return super().answer(request)


@pytest.mark.parametrize(("delay_s", "ttl"), [(2.5, 10), (2.5, None), (5, 30)])
def test_a_lock_is_kept_while_every_answer_takes_seconds(delay_s, ttl):
    node = BusyNode(0.001)

    async def main():
        async with client_of(node) as client:
            lock = await client.acquire("r", ttl=ttl)
            node.delay_s = delay_s
            await asyncio.sleep(100)
            return lock.held

    assert run(main)
