"""Which connection a client stays on: one to a node that is far away, and not one to a node that is stopped."""

import asyncio

import pytest

from raftlock.client import OutcomeUnknown, QuotaExceeded, Unauthenticated, Unavailable
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FarNode, client_of
from tests.unit.replica.simulated import run

pytestmark = pytest.mark.usefixtures("loop_time")
STOPPED_S = 3_600.0
"""What is answered after so long is answered by nobody."""


def test_a_node_that_answers_slowly_is_not_left() -> None:
    """How long its hello took says how long its other answers may take."""
    node = FarNode(round_trip_s=0.9)

    async def main() -> bool:
        async with client_of(node) as client:
            return await client.check("r", 1)

    assert (run(main), len(node.called_at)) == (True, 1)


def test_a_node_that_is_in_the_middle_of_a_large_answer_is_not_left() -> None:
    """Each byte is a sign of life: a page of many locks may take longer than a silent node is waited for."""
    node = FarNode(round_trip_s=0.01)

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
        async with client_of(FarNode(round_trip_s=0.25)) as client:
            held = await client.acquire("r", ttl=1)
            assert held is not None
            await asyncio.sleep(60)
            return held.held

    assert run(main)


@pytest.mark.parametrize("hello_s", [0.001, 0.9])
def test_a_node_that_was_stopped_is_left_soon(hello_s: float) -> None:
    """It closes nothing: its silence is all that there is to be seen. One slow hello says little about a quick line."""
    node = FarNode(round_trip_s=hello_s)

    async def main() -> float:
        async with client_of(node) as client:
            while client._router.first.link.wire is None:
                await asyncio.sleep(0.001)
            node.round_trip_s = 0.001
            await client.check("r", 1)
            node.round_trip_s = STOPPED_S
            asked_at = asyncio.get_running_loop().time()
            asking = asyncio.create_task(client.check("r", 1))
            while len(node.called_at) < 2:
                await asyncio.sleep(0.001)
            asking.cancel()
            return node.called_at[1] - asked_at

    assert run(main) < 0.4


@pytest.mark.parametrize(("hello_s", "most_s"), [(STOPPED_S, 0.7), (0.8, 2.8)])
def test_node_that_accepts_but_never_answers_times_out_quickly(
    hello_s: float, most_s: float
) -> None:
    """A stopped leader does, and there is another node; where all are far away each gets more time in the next round."""
    first = FarNode(round_trip_s=hello_s)
    second = FarNode(round_trip_s=0.001 if hello_s == STOPPED_S else hello_s)
    second.endpoint = "other:7401"

    async def main() -> float:
        client = client_of(first, second)
        began = asyncio.get_running_loop().time()
        async with client, asyncio.timeout(60):
            await client.check("r", 1)
            return asyncio.get_running_loop().time() - began

    assert run(main) <= most_s


@pytest.mark.parametrize("named_as", ["its own address", "the leader"])
def test_a_learnt_address_does_not_lead_into_another_cluster(named_as: str) -> None:
    """A restored copy names the addresses of its original, which is still running."""
    copy, original = FarNode(0.001, "copy:7401"), FarNode(0.001, "original:7401")
    copy.cluster_id = "restored"
    if named_as == "the leader":
        copy.leader = original
    else:
        copy.advertised = original.endpoint

    async def main() -> None:
        async with client_of(copy, others=[original]) as client:
            await client.acquire("first", ttl=60, renew=False)
            await asyncio.sleep(5)
            copy.up = False
            copy.hang_up()
            with pytest.raises((Unavailable, OutcomeUnknown)):
                await client.acquire("second", ttl=60, renew=False)

    run(main)
    assert set(original.asked) == {Op.HELLO}


@pytest.mark.parametrize(
    "options", [{}, {"ttl": 600}, {"ttl": 600, "renew": False}, {"min_hold": 600}], ids=str
)
def test_a_configured_endpoint_may_lead_into_a_restored_cluster(options) -> None:
    """After a restore in place the old locks are lost, and the client works on without a restart."""
    node = FarNode(0.001)

    async def main() -> tuple[bool, bool]:
        async with client_of(node) as client:
            before = await client.acquire("r", **options)
            node.cluster_id = "restored"
            node.hang_up()
            await asyncio.sleep(1)
            after = await client.acquire("r")
            assert before is not None
            assert after is not None
            assert (before.lost.is_set(), before.why_lost) == (True, "its cluster was replaced")
            await before.release()
            return before.held, after.held

    assert run(main) == (False, True)
    assert not {Op.RELEASE, Op.CHANGE_TTL} & set(node.asked)


REJECTED = (int(Status.UNAUTHENTICATED), False, "who is that")


@pytest.mark.parametrize("last", ["rejects", "is down", "is stopped"])
def test_a_wrong_key_is_an_authentication_error_at_once(last: str) -> None:
    """Neither the request timeout nor an acquire's wait is waited for, on the first call or on later ones."""
    nodes = [FarNode(0.001, f"node{number}:7401") for number in range(3)]
    for node in nodes:
        node.refuses_hello = REJECTED
    nodes[-1].up = last != "is down"
    nodes[-1].round_trip_s = STOPPED_S if last == "is stopped" else 0.001

    async def main() -> list[float]:
        loop, took_s = asyncio.get_running_loop(), []
        async with client_of(*nodes) as client:
            for call in (client.acquire("r", wait=86_400), client.get("r")):
                began = loop.time()
                with pytest.raises(Unauthenticated, match="who is that"):
                    await call
                took_s.append(loop.time() - began)
        return took_s

    assert max(run(main)) < 1


def test_a_key_that_one_node_does_not_know_yet_is_no_error() -> None:
    """Access files do not change on all nodes at the same moment."""
    behind, current = FarNode(0.001, "behind:7401"), FarNode(0.001, "current:7401")
    behind.refuses_hello = REJECTED

    async def main() -> bool:
        async with client_of(behind, current) as client:
            return await client.check("r", 1)

    assert run(main)


def test_a_request_that_failed_for_its_key_is_not_sent_later() -> None:
    """Its caller was told that nothing was done. The client itself works once the key is known."""
    node = FarNode(0.001)
    node.refuses_hello = REJECTED

    async def main() -> bool:
        async with client_of(node) as client:
            for call in (client.acquire("r"), client.force_release("r", 1, reason="stuck")):
                with pytest.raises(Unauthenticated):
                    await call
            node.refuses_hello = ()
            return await client.check("r", 1)

    assert run(main)
    assert not {Op.ACQUIRE, Op.FORCE_RELEASE} & set(node.asked)


def test_a_waiter_whose_key_is_revoked_is_told_at_once() -> None:
    """It was in the queue, so "nothing was done" would be untrue. It is withdrawn when the key is valid again."""
    node = FarNode(0.001)
    node.queues = True

    async def main() -> None:
        async with client_of(node) as client:
            waiting = asyncio.create_task(client.acquire("r", wait=86_400))
            await asyncio.sleep(1)
            node.refuses_hello = REJECTED
            node.hang_up()
            with pytest.raises(OutcomeUnknown, match="who is that"):
                await asyncio.wait_for(waiting, 1)
            node.refuses_hello = ()
            await asyncio.sleep(2)

    run(main)
    assert Op.CANCEL in node.asked


def test_a_full_table_refuses_a_session_at_once_and_not_for_good() -> None:
    """The refusal is not final, but repeating it within one call would only hide the cause."""
    node = FarNode(0.001)
    node.refuses_sessions = (int(Status.QUOTA_EXCEEDED), False, "table_size", 1 << 30)

    async def main() -> bool:
        async with client_of(node) as client:
            with pytest.raises(QuotaExceeded, match="table_size"):
                await asyncio.wait_for(client.acquire("r"), 1)
            node.refuses_sessions = ()
            return await client.acquire("r") is not None

    assert run(main)
