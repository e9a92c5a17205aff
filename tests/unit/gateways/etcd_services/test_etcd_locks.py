"""The Lock and Election services."""

import asyncio
from functools import partial

import pytest

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Code
from tests.unit.gateways.etcd_services.rig import (
    CALL,
    NEEDS_LEADER,
    Client,
    Gateway,
    cancel,
    fails,
    simulated,
)


async def grants(rig, count):
    return [await rig.leader.grant() for _ in range(count)]


async def waiting(task):
    await asyncio.sleep(0.1)
    assert not task.done()
    return task


def campaign(gateway, lease, value):
    request = pb.CampaignRequest(name=b"x", lease=lease, value=value)
    return asyncio.create_task(gateway.elections.campaign(CALL, request))


either_service = pytest.mark.parametrize(
    "contend", [Gateway.lock, partial(campaign, value=b"v")], ids=["Lock", "Campaign"]
)


async def cancel_after(task, steps):
    """Cancel a call after some half milliseconds. Return whether it was still running."""
    await asyncio.sleep(steps / 2_000)
    if was_running := not task.done():
        await cancel(task)
    await asyncio.sleep(0.05)
    return was_running


@simulated
async def test_a_free_lock_takes_one_entry_and_taking_it_again_changes_nothing(rig):
    await rig.leader.leases.grant(CALL, pb.LeaseGrantRequest(ID=-31, TTL=60))
    logged = len(rig.nodes.logged())
    held = await rig.follower.lock(-31)
    assert held.key == b"x/-1f"
    assert len(rig.nodes.logged()) == logged + 1
    assert await rig.follower.lock(-31) == held


@simulated
async def test_waiters_are_served_in_order_behind_a_key_that_a_client_wrote_itself(rig):
    first, second, third = await grants(rig, 3)
    await rig.leader.put(b"x/zzz", lease=first)
    next_one = await waiting(rig.follower.lock(third))
    last = await waiting(rig.other.lock(second))
    await rig.leader.delete(b"x/zzz")
    held = await next_one
    await waiting(last)
    await rig.leader.locks.unlock(CALL, pb.UnlockRequest(key=held.key))
    assert (await last).header.revision > held.header.revision


@simulated
async def test_an_unknown_lease_has_the_code_unknown(rig):
    await fails(rig.leader.lock(404), (Code.UNKNOWN, "etcdserver: requested lease not found"))


@pytest.mark.parametrize("failure", [Failure.SESSION_EXPIRED, Failure.NOT_ELECTED])
@simulated
async def test_a_waiter_whose_lease_has_ended_does_not_win(rig, failure):
    holder, lease = await grants(rig, 2)
    await rig.leader.lock(holder)
    is_lock = failure is Failure.SESSION_EXPIRED
    task = await waiting(
        rig.follower.lock(lease) if is_lock else campaign(rig.follower, lease, b"")
    )
    await rig.leader.revoke(lease)
    await rig.leader.revoke(holder)
    await fails(task, failure)


@pytest.mark.parametrize("is_free", [True, False])
@simulated
async def test_a_call_that_is_cancelled_at_any_moment_leaves_no_key(rig, is_free):
    holder, lease = await grants(rig, 2)
    if not is_free:
        await rig.leader.lock(holder)
    for after_ms in range(20):
        task = rig.follower.lock(lease)
        await asyncio.sleep(after_ms / 2_000)
        if task.done():
            assert after_ms > 5
            break
        await cancel(task)
        await asyncio.sleep(0.05)
        assert await rig.leader.contenders() == ([] if is_free else [holder])


@simulated
async def test_a_lock_in_flight_survives_the_leaders_death(rig):
    (lease,) = await grants(rig, 1)
    task = rig.follower.lock(lease, NEEDS_LEADER)
    await rig.kill_leader_before_it_answers()
    await task
    assert await rig.other.contenders() == [lease]


@either_service
@simulated
async def test_a_delayed_call_that_is_cancelled_spares_the_holder_of_its_lease(rig, contend):
    lease, rival = await grants(rig, 2)
    await contend(rig.other, lease)
    excluded = await waiting(contend(rig.leader, rival))
    steps = 0
    while await cancel_after(contend(rig.follower, lease), steps):
        assert await rig.leader.contenders() == [lease, rival]
        steps += 1
    await waiting(excluded)
    own, _ = await rig.leader.get(b"x/", b"x0", sort_target=pb.RangeRequest.CREATE)
    assert own.version > 2, "no call was cancelled while it rewrote the key"


@either_service
@simulated
async def test_a_delayed_call_that_is_cancelled_spares_the_waiter_of_its_lease(rig, contend):
    holder, lease = await grants(rig, 2)
    await contend(rig.leader, holder)
    repeated = await waiting(contend(rig.other, lease))
    for steps in range(30):
        await cancel_after(contend(rig.follower, lease), steps)
    await rig.leader.revoke(holder)
    await repeated


@either_service
@simulated
async def test_a_call_whose_write_is_in_doubt_spares_the_waiter_of_its_lease(rig, contend):
    holder, lease = await grants(rig, 2)
    await contend(rig.leader, holder)
    repeated = await waiting(contend(rig.other, lease))
    delayed = contend(rig.follower, lease)
    await rig.kill_leader_before_it_answers()
    await cancel(delayed)
    await asyncio.sleep(2)
    await rig.other.revoke(holder)
    await repeated


@either_service
@simulated
async def test_the_call_that_created_a_key_spares_a_waiter_that_has_found_it(rig, contend):
    holder, lease = await grants(rig, 2)
    await contend(rig.leader, holder)
    first = await waiting(contend(rig.follower, lease))
    repeated = await waiting(contend(rig.other, lease))
    await cancel_after(first, 0)
    await rig.leader.revoke(holder)
    await repeated


@simulated
async def test_a_waiter_that_is_cancelled_without_a_leader_is_removed_later(rig):
    holder, lease = await grants(rig, 2)
    await rig.leader.lock(holder)
    task = await waiting(rig.follower.lock(lease))
    await rig.cut_off(rig.follower)
    await cancel(task)
    await rig.leader.revoke(holder)
    await asyncio.sleep(10)
    assert await rig.leader.contenders() == [lease]
    rig.heal()
    await asyncio.sleep(2)
    assert await rig.leader.contenders() == []


@simulated
async def test_a_late_withdrawal_spares_the_lock_that_a_retry_has_won(rig):
    holder, lease = await grants(rig, 2)
    await rig.leader.lock(holder)
    task = await waiting(rig.follower.lock(lease))
    await rig.cut_off(rig.follower)
    await cancel(task)
    await rig.leader.revoke(holder)
    await rig.other.lock(lease)
    rig.heal()
    await asyncio.sleep(3)
    assert await rig.leader.contenders() == [lease]


@simulated
async def test_a_withdrawal_in_doubt_spares_the_lock_that_a_retry_has_won(rig):
    (lease,) = await grants(rig, 1)
    await rig.follower.get(b"connect")
    rig.nodes.isolate(rig.follower.node)
    await cancel(await waiting(rig.follower.lock(lease)))
    await rig.other.lock(lease)
    await asyncio.sleep(1)
    rig.heal()
    await asyncio.sleep(3)
    assert await rig.leader.contenders() == [lease]


@simulated
async def test_a_waiter_outlasts_a_long_partition_unless_it_needs_a_leader(rig):
    holder, first, second = await grants(rig, 3)
    await rig.leader.lock(holder)
    impatient = await waiting(rig.follower.lock(first, NEEDS_LEADER))
    patient = await waiting(rig.follower.lock(second))
    await rig.cut_off(rig.follower)
    await rig.leader.revoke(holder)
    await fails(impatient, Failure.NO_LEADER)
    await asyncio.sleep(10)
    rig.heal()
    await patient
    assert await rig.leader.contenders() == [second]


@simulated
async def test_an_observer_sees_each_leader_and_value(rig):
    first, second = await grants(rig, 2)
    elections, name = rig.follower.elections, pb.LeaderRequest(name=b"x")
    await fails(elections.leader(CALL, name), Failure.NOBODY_ELECTED)
    observer = Client(rig.other.elections.observe, name)
    leader = (await campaign(rig.follower, first, b"a")).leader
    successor = await waiting(campaign(rig.leader, second, b"d"))
    await elections.proclaim(CALL, pb.ProclaimRequest(leader=leader, value=b"b"))
    assert (await campaign(rig.follower, first, b"c")).leader == leader
    await elections.resign(CALL, pb.ResignRequest(leader=leader))
    assert (await successor).leader.lease == second
    await fails(elections.proclaim(CALL, pb.ProclaimRequest(leader=leader)), Failure.NOT_ELECTED)
    assert (await elections.leader(CALL, name)).kv.value == b"d"
    assert [seen.kv.value for seen in await observer.rest()] == [b"a", b"b", b"c", b"d"]
