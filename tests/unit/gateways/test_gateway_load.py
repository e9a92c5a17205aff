"""How callers share a worker: the link's window, the turns for pages, and shedding."""

import asyncio
from unittest.mock import patch

import pytest

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster import grants
from raftlock.gateways.cluster.budget import Priority
from raftlock.gateways.cluster.shard import PAGES_PER_TENANT_MAX
from raftlock.gateways.core import calls
from raftlock.gateways.core.errors import Overloaded
from raftlock.upgrade.sessions import MixedLinkSession
from raftlock_wire import requests as r
from raftlock_wire.answers import LockPage
from raftlock_wire.messages import Op
from tests.unit.gateways.rig import (
    CALLER,
    GRANTED,
    OK,
    QUEUED,
    Gateway,
    ScriptedNode,
    failure,
    now_s,
    simulated,
)

WINDOW, ROUND_TRIP_S = 8, 0.1
FLOODER, OTHER = Caller("flooder", "10.0.0.1:1"), Caller("other", "10.0.0.1:2")


@pytest.fixture(autouse=True)
def _small_window(monkeypatch):
    monkeypatch.setattr(calls, "WINDOW", WINDOW)


async def flooded(count):
    node = ScriptedNode(acquire=[GRANTED], delay_s=ROUND_TRIP_S)
    gateway = Gateway(node)
    await gateway.acquire()
    flood = [gateway.acquire(caller=FLOODER) for _ in range(count)]
    await asyncio.sleep(ROUND_TRIP_S / 2)
    assert len(node.names) == 1 + WINDOW
    return node, gateway, flood


@pytest.mark.parametrize("whose", ["another tenant", "another host", "its own renewal"])
@simulated
async def test_a_flood_delays_only_itself(whose):
    _, gateway, flood = await flooded(30 * WINDOW)
    began_s = now_s()

    if whose == "its own renewal":
        await grants.renew(gateway.client, r.LeaseRequest(0, "r", 1), FLOODER)
    else:
        await gateway.acquire(
            caller=OTHER if "tenant" in whose else Caller("flooder", "10.0.0.2:1")
        )

    assert now_s() - began_s < 2 * ROUND_TRIP_S
    await asyncio.gather(*flood)


@simulated
async def test_an_acquire_that_never_left_the_queue_is_not_taken():
    node, _, flood = await flooded(60 * WINDOW)

    outcomes = await asyncio.gather(*flood, return_exceptions=True)

    not_taken = [one for one in outcomes if isinstance(one, Exception) and not one.unknown]
    assert len(not_taken) == len(flood) + 1 - len(node.fields(Op.ACQUIRE)) > 0


@simulated
async def test_waiters_do_not_occupy_the_window():
    gateway = Gateway(ScriptedNode(acquire=[QUEUED] * 3 * WINDOW + [GRANTED]))
    waiters = [gateway.acquire(wait_s=60) for _ in range(3 * WINDOW)]
    await asyncio.sleep(0.1)

    assert (await gateway.acquire("free")).resource == "free"
    for waiter in waiters:
        waiter.cancel()


@simulated
async def test_a_tenant_has_few_pages_in_flight_even_if_its_callers_leave():
    node = ScriptedNode(list=[(*OK, 0, [], "")], delay_s=1)
    client, request = Gateway(node).client, r.List(0, 0, "", "", 10, False)
    callers = [FLOODER] * 3 * PAGES_PER_TENANT_MAX + [OTHER]
    tasks = [asyncio.create_task(client.page(request, one, LockPage)) for one in callers]
    await asyncio.sleep(0.1)

    tasks.pop(0).cancel()
    await asyncio.sleep(0.1)

    asked = [sender.principal for sender, _ in node.asked]
    assert (asked, client.in_progress) == (
        ["flooder"] * PAGES_PER_TENANT_MAX + ["other"],
        len(callers),
    )
    await asyncio.gather(*tasks)


@simulated
async def test_one_shard_cannot_take_all_of_a_workers_requests():
    gateway = Gateway(ScriptedNode(acquire=[QUEUED]), ScriptedNode(), connections_max=16)
    waiters = [gateway.acquire(wait_s=1) for _ in range(4)]
    await asyncio.sleep(0.1)

    gateway.router.admit(1, CALLER, Priority.WAIT)
    gateway.router.admit(0, CALLER, Priority.HOLDER)
    error = await failure(gateway.acquire(wait_s=1))

    assert (type(error), "4 requests for shard 0" in error.why) == (Overloaded, True)
    await asyncio.gather(*map(failure, waiters))


@simulated
async def test_a_backlog_of_pages_does_not_bypass_the_turns():
    """A page that was sent just before its timeout would pass on its turn while the node still works on it."""
    node = ScriptedNode(list=[(*OK, 0, [], "")], delay_s=0.9)
    client, request = Gateway(node).client, r.List(0, 0, "", "", 10, False)
    pages = [client.page(request, FLOODER, LockPage) for _ in range(50)]

    outcomes = await asyncio.gather(*pages, return_exceptions=True)

    served = [one for one in outcomes if isinstance(one, LockPage)]
    assert 0 < len(served) == len(node.names) < len(pages)
    assert {one.unknown for one in outcomes if one not in served} == {False}


@simulated
async def test_callers_on_an_old_shard_are_not_placed_again_for_each_others_sessions():
    count = 4 * WINDOW
    node = ScriptedNode(
        node_status=[(*OK, {"state_machine_version": 11})],
        open_session=[(*OK, number + 1, 10_000, 0) for number in range(count)],
        acquire=[GRANTED],
    )
    with patch("tests.unit.gateways.rig.LinkSession", MixedLinkSession):
        gateway = Gateway(node)
    await asyncio.sleep(ROUND_TRIP_S)

    with patch.object(gateway.core, "place", wraps=gateway.core.place) as place:
        await asyncio.gather(*(gateway.acquire(caller=Caller("", f"a:{n}")) for n in range(count)))

    assert place.call_count == 2 * count
