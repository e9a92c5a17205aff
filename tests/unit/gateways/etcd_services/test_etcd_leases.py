"""The Lease service."""

import asyncio

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.services.leases import KEEP_ALIVES_MAX
from tests.unit.gateways.etcd_services.rig import CALL, NEEDS_LEADER, Client, fails, simulated

DAY_S = 24 * 3_600


def keep(*leases):
    return [pb.LeaseKeepAliveRequest(ID=lease) for lease in leases]


@simulated
async def test_a_short_ttl_is_raised_and_a_long_one_refused(rig):
    def grant(ttl_s):
        return rig.follower.leases.grant(CALL, pb.LeaseGrantRequest(TTL=ttl_s))

    assert [(await grant(ttl_s)).TTL for ttl_s in (-5, 0, 1, 3, DAY_S)] == [2, 2, 2, 3, DAY_S]
    await fails(grant(DAY_S + 1), Failure.TTL_TOO_LARGE)


@simulated
async def test_time_to_live_counts_down_and_ends_at_minus_one(rig):
    lease = await rig.follower.grant(3)
    await rig.follower.put(b"k", lease=lease)
    request = pb.LeaseTimeToLiveRequest(ID=lease, keys=True)
    await asyncio.sleep(1.5)
    found = await rig.follower.leases.time_to_live(CALL, request)
    assert (found.TTL, found.grantedTTL, list(found.keys)) == (1, 3, [b"k"])
    await asyncio.sleep(2)
    assert (await rig.follower.leases.time_to_live(CALL, request)).TTL == -1


@simulated
async def test_keep_alives_are_answered_in_order_and_a_half_closed_stream_ends(rig):
    # The first is renewed through the log, so the node answers it last.
    logged, short = await rig.follower.grant(600), await rig.follower.grant(5)
    client = Client(rig.follower.leases.keep_alive, *keep(logged, 404, short), None)
    await client.call
    answers = [(answer.ID, answer.TTL) for answer in await client.rest()]
    assert answers == [(logged, 600), (404, 0), (short, 5)]


@simulated
async def test_a_keep_alive_survives_the_leaders_death(rig):
    lease = await rig.follower.grant()
    client = Client(rig.follower.leases.keep_alive, *keep(lease), call=NEEDS_LEADER)
    await rig.kill_leader_before_it_answers()
    assert (await client.next()).TTL == 600


@simulated
async def test_a_stream_is_not_read_while_its_client_does_not_read(rig):
    count = 3 * KEEP_ALIVES_MAX
    client = Client(rig.leader.leases.keep_alive, *keep(*range(count)), None)
    client.reading.clear()
    await asyncio.sleep(0.1)
    assert client.unread_requests > KEEP_ALIVES_MAX
    client.reading.set()
    await client.call
    assert [answer.ID for answer in await client.rest()] == list(range(count))


@simulated
async def test_an_answer_that_was_held_up_does_not_promise_a_lease_that_has_ended(rig):
    lease = await rig.leader.grant(2)
    client = Client(rig.leader.leases.keep_alive, *keep(lease, lease))
    client.reading.clear()
    await asyncio.sleep(3)
    client.reading.set()
    assert [answer.TTL for answer in await client.rest()] == [2, 0]
