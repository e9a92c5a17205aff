"""A worker's sessions and slots against real replicas: bursts, pauses, outages, callers who leave, and stopping."""

import asyncio

import pytest

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster import grants
from raftlock.gateways.core.errors import STOPPING
from raftlock.gateways.core.sessions import SESSION_TTL_MS
from raftlock_wire import requests as r
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.gateways.rig import (
    CALLER,
    Cluster,
    Gateway,
    ScriptedNode,
    failure,
    now_s,
    simulated,
    until,
)

ANN = Caller("ann", "10.0.0.1:1")
PAST_THE_TTL_S = SESSION_TTL_MS / 1_000 + 2


async def release(gateway, lease):
    await grants.release(gateway.client, r.Release(0, lease.resource, lease.token), CALLER)


async def pause_and_miss_all(gateway, cluster):
    """The gateway has the cluster's first link."""
    conn = min(cluster.receivers)
    receive, cluster.receivers[conn] = cluster.receivers[conn], lambda _lost: None
    await gateway.link.pause(PAST_THE_TTL_S)
    cluster.receivers[conn] = receive


@pytest.mark.parametrize(("slots_max", "count"), [(SLOTS_MAX, SLOTS_MAX + 1), (2, 5)])
@simulated
async def test_more_acquires_than_slots_borrow_further_sessions(slots_max, count):
    """Those are closed when they are idle, which ends no lock. Each lock is its own caller's."""
    cluster = Cluster()
    change = (int(Op.CHANGE_SETTING), 2, "slots_max", str(slots_max), "test")
    assert cluster.ask(cluster.connect(1), change)[1] == Status.OK
    gateway = Gateway(cluster.node())
    callers = [Caller(f"p{n % 3}", f"10.0.0.1:{n}") for n in range(count)]

    await asyncio.gather(*(gateway.acquire(one.address, caller=one) for one in callers))
    sessions = cluster.table().session_count
    await asyncio.sleep(5)

    held = [cluster.holder(one.address) for one in callers]
    assert [Caller(grant.principal, grant.address) for grant in held] == callers
    assert (sessions > 1, cluster.table().session_count) == (True, 1)
    await asyncio.gather(*(gateway.acquire(f"again{n}") for n in range(count)))


@simulated
async def test_waiters_in_several_sessions_are_granted_in_turn():
    cluster = Cluster()
    cluster.ask(cluster.connect(1), (int(Op.CHANGE_SETTING), 2, "slots_max", "1", "test"))
    gateway = Gateway(cluster.node())
    lease = await gateway.acquire(ttl_s=60)
    waiters = [gateway.acquire(wait_s=60) for _ in range(3)]
    await asyncio.sleep(PAST_THE_TTL_S)

    await release(gateway, lease)

    for waiter in asyncio.as_completed(waiters):
        lease = await waiter
        assert cluster.holder().token == lease.token
        await release(gateway, lease)


@simulated
async def test_after_a_pause_locks_remain_and_a_new_acquire_needs_no_retry_by_its_caller():
    cluster = Cluster()
    gateway = Gateway(cluster.node())
    before = await gateway.acquire("before", ttl_s=60)

    await gateway.link.pause(PAST_THE_TTL_S)
    gateway.link.disconnect()
    gateway.link.connect()
    after = await gateway.acquire("after")

    old, new = cluster.holder("before"), cluster.holder("after")
    assert (old.token, new.token, old.session != new.session) == (before.token, after.token, True)


@simulated
async def test_an_acquire_that_meets_an_expired_session_is_repeated_in_a_new_one():
    cluster = Cluster()
    gateway = Gateway(cluster.node())
    await gateway.acquire("first")
    await pause_and_miss_all(gateway, cluster)

    lease = await gateway.acquire()

    assert cluster.holder().token == lease.token


@simulated
async def test_a_grant_that_a_paused_worker_never_heard_of_is_released_as_its_caller():
    """Only its own principal may release it (R8, R9)."""
    cluster = Cluster()
    gateway, other = Gateway(cluster.node()), Gateway(cluster.node())
    lease = await other.acquire()
    waiter = gateway.acquire(caller=ANN, wait_s=60, ttl_s=60)
    await asyncio.sleep(0.05)
    await asyncio.gather(pause_and_miss_all(gateway, cluster), release(other, lease))
    assert cluster.holder().principal == "ann"

    assert ((await failure(waiter)).code, cluster.holder()) == ("cancelled", None)


@simulated
async def test_a_waiter_without_a_link_is_unknown_after_5_s_and_is_withdrawn_later():
    cluster = Cluster()
    gateway = Gateway(cluster.node())
    lease = await gateway.acquire(ttl_s=60)
    waiter = gateway.acquire(wait_s=60)
    await asyncio.sleep(1)
    gateway.link.disconnect()
    began_s = now_s()

    error = await failure(waiter)

    assert (error.unknown, now_s() - began_s) == (True, pytest.approx(5))
    gateway.link.connect()
    await gateway.at_rest()
    await release(gateway, lease)
    assert cluster.holder() is None


@simulated
async def test_a_waiter_outlasts_an_outage_that_is_longer_than_the_sessions_ttl():
    cluster = Cluster(3)
    gateway = Gateway(cluster.node())
    lease = await gateway.acquire(ttl_s=60)
    waiter = gateway.acquire(wait_s=60)
    await asyncio.sleep(1)

    cluster.frozen = set(cluster.replicas) - {cluster.leader()}
    await asyncio.sleep(PAST_THE_TTL_S)
    cluster.frozen = set()
    await release(gateway, lease)

    assert (await waiter).token == cluster.holder().token


@pytest.mark.parametrize("key", [None, "k"])
@pytest.mark.parametrize("moment", ["in flight", "before the answer", "after the answer"])
@simulated
async def test_a_caller_who_leaves_around_its_grant_keeps_it_only_with_a_key(moment, key):
    cluster = Cluster()
    gateway = Gateway(cluster.node())
    await gateway.acquire("first")
    await asyncio.sleep(0.001)
    (conn,) = cluster.receivers
    receive, task = cluster.receivers[conn], gateway.acquire(caller=ANN, key=key)

    def receive_and_leave(messages):
        if moment == "before the answer":
            task.cancel()
        receive(messages)
        task.cancel()

    cluster.receivers[conn] = receive_and_leave
    if moment == "in flight":
        await asyncio.sleep(0.001)
        task.cancel()
    await asyncio.sleep(0.5)

    assert (task.cancelled(), cluster.holder() is not None) == (True, key is not None)
    assert cluster.holder("first") is not None


@simulated
async def test_stopping_withdraws_waiters_unless_they_have_a_key():
    cluster = Cluster()
    gateway = Gateway(cluster.node())
    lease = await gateway.acquire()
    plain, keyed = gateway.acquire(wait_s=60), gateway.acquire(wait_s=60, key="k")
    await asyncio.sleep(1)
    late, granted = gateway.acquire(wait_s=60), gateway.acquire("free")
    await asyncio.sleep(0)

    await gateway.router.withdraw(within_s=1)
    refused = gateway.acquire("new")
    await gateway.router.stop()

    errors = [task.exception() for task in (plain, late, refused, keyed)]
    assert [(one.unknown, one.why) for one in errors] == [(False, STOPPING)] * 3 + [
        (True, STOPPING)
    ]
    assert (cluster.holder().token, cluster.holder("free").token) == (
        lease.token,
        granted.result().token,
    )
    assert cluster.table().session_count == 1


@simulated
async def test_requests_that_stopping_cuts_off_have_an_unknown_outcome():
    gateway = Gateway(ScriptedNode(acquire=[None], release=[None]))
    releasing = grants.release(gateway.client, r.Release(0, "r", 1), CALLER)
    tasks = [gateway.acquire(), asyncio.create_task(releasing)]
    await until(lambda: gateway.client.in_progress == 2)

    await gateway.router.withdraw(within_s=1)
    await gateway.router.stop()
    await asyncio.sleep(0)

    assert [(one.exception().unknown, one.exception().why) for one in tasks] == [
        (True, STOPPING)
    ] * 2
