"""Retries, the shared link and authentication, as the calls of the services show them."""

import asyncio

import pytest

from raftlock.gateways.core.calls import WEIGHT_SIZE, WINDOW
from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link.client import REQUEST_TIMEOUT_US
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, Peer
from raftlock.replica.access.authorization import Access, Rule
from raftlock.replica.access.principals import digest_of
from raftlock_wire import limits
from tests.unit.gateways.etcd_services.rig import (
    CALL,
    NEEDS_LEADER,
    Client,
    cancel,
    fails,
    simulated,
    until,
)


def now_s():
    return asyncio.get_running_loop().time()


@simulated
async def test_concurrent_calls_share_a_frame(rig):
    await rig.leader.put(b"first")
    link = rig.leader.link
    link.frames.clear()
    await asyncio.gather(*[rig.leader.put(b"%d" % n) for n in range(100)])
    assert len(link.frames) == 1


@simulated
async def test_no_frame_exceeds_the_nodes_limits(rig):
    large = [rig.leader.put(b"%d" % n, bytes(limits.KEY_VALUE_SIZE_DEFAULT)) for n in range(9)]
    many = [rig.leader.get(b"none") for _ in range(limits.FRAME_MESSAGES_MAX + 1)]
    await asyncio.gather(*large, *many)
    link = rig.leader.link
    assert max(map(len, link.frames)) <= limits.FRAME_SIZE_MAX
    assert len(await rig.leader.get(b"0", b":", keys_only=True)) == 9


@simulated
async def test_a_put_in_doubt_times_out_and_is_not_repeated(rig):
    put = asyncio.create_task(rig.follower.put(b"k"))
    await rig.kill_leader_before_it_answers()
    await fails(put, Failure.TIMED_OUT)
    (kv,) = await rig.follower.get(b"k")
    assert kv.version == 1


@simulated
async def test_a_grant_in_doubt_is_repeated_unless_the_client_chose_its_id(rig):
    chosen = asyncio.create_task(rig.follower.leases.grant(CALL, pb.LeaseGrantRequest(ID=7)))
    any_id = asyncio.create_task(rig.follower.grant())
    await rig.kill_leader_before_it_answers()
    await fails(chosen, Failure.TIMED_OUT)
    await rig.follower.put(b"k", lease=await any_id)


@simulated
async def test_a_call_that_needs_a_leader_rides_out_an_election_and_reports_the_new_term(rig):
    request = pb.RangeRequest(key=b"k")
    before = await rig.follower.kv.range(CALL, request)
    rig.kill_leader()
    after = await rig.follower.kv.range(NEEDS_LEADER, request)
    assert before.header.raft_term < after.header.raft_term
    assert after.header.raft_term == rig.nodes.replicas[rig.nodes.leader()].raft.term


@simulated
async def test_without_a_leader_calls_wait_unless_they_need_one(rig):
    await rig.cut_off(rig.follower)
    began_s = now_s()
    patient = asyncio.create_task(rig.follower.put(b"k"))
    await fails(rig.follower.put(b"k", call=NEEDS_LEADER), Failure.NO_LEADER)
    assert now_s() - began_s < 2
    assert not patient.done()
    await asyncio.sleep(3)
    succeeding = asyncio.create_task(rig.follower.put(b"k"))
    await fails(patient, Failure.NO_LEADER)
    rig.heal()
    await succeeding
    assert [kv.version for kv in await rig.leader.get(b"k")] == [1]


@simulated
async def test_a_node_that_never_answers_times_out(rig):
    await rig.follower.get(b"k")
    rig.nodes.frozen.add(rig.follower.node)
    began_s = now_s()
    await fails(rig.follower.get(b"k"), Failure.TIMED_OUT)
    assert 0 <= now_s() - began_s - REQUEST_TIMEOUT_US / 1e6 < 1


@simulated
async def test_a_serializable_read_sees_what_its_gateway_has_reported(rig):
    rig.nodes.slow_disks.add(rig.follower.node)
    for number in range(30):
        revision = await rig.follower.put(b"k", b"%d" % number)
        (kv,) = await rig.follower.get(b"k", serializable=True)
        assert kv.mod_revision == revision


@simulated
async def test_a_node_that_is_cut_off_still_serves_serializable_reads_and_its_status(rig):
    await rig.follower.put(b"k")
    await asyncio.sleep(0.2)
    await rig.cut_off(rig.follower)
    assert await rig.follower.get(b"k", serializable=True)
    await fails(rig.follower.get(b"k", serializable=True, call=NEEDS_LEADER), Failure.NO_LEADER)
    cluster = rig.follower.cluster
    status = await cluster.status(CALL, pb.StatusRequest())
    assert (status.leader, list(status.errors)) == (0, ["etcdserver: no leader"])
    members = pb.MemberListRequest(linearizable=True)
    await fails(cluster.member_list(NEEDS_LEADER, members), Failure.NO_LEADER)


@simulated
async def test_access_keys_are_passwords_and_tokens(rig):
    def authenticate(gateway, password):
        return gateway.cluster.authenticate(CALL, pb.AuthenticateRequest(password=password))

    await fails(authenticate(rig.leader, "secret"), Failure.AUTH_NOT_ENABLED)
    replica = rig.nodes.replicas[rig.leader.node]
    rules = [Rule(frozenset({"app"}), frozenset({"lock"}), ("app/",))]
    access = Access({digest_of("secret"): "app"}, rules)
    replica.allow(access)
    gateway = rig.gateway(rig.leader.node, access=access)
    for wrong in ("", "guess", "x" * (limits.AUTH_SIZE_MAX + 1)):
        await fails(authenticate(gateway, wrong), Failure.AUTH_FAILED)
    call = Call(CALL.peer, (await authenticate(gateway, "secret")).token)
    await gateway.put(b"app/k", call=call)
    await fails(gateway.put(b"other", call=call), Failure.PERMISSION_DENIED)
    await fails(gateway.put(b"app/k"), Failure.NO_USER)
    await fails(gateway.put(b"app/k", call=Call(CALL.peer, "\udc80")), Failure.INVALID_TOKEN)
    gateway.authenticator.allow(Access({}, rules))
    await fails(gateway.get(b"app/k", call=call), Failure.INVALID_TOKEN)


@simulated
async def test_writes_beyond_the_work_of_one_entry_are_retried_and_take_effect_once(rig):
    await rig.leader.put(b"large", bytes(limits.KEY_VALUE_SIZE_DEFAULT))
    count = 2 + limits.KEY_WORK_MAX * limits.KEY_BYTES_PER_WORK // limits.KEY_VALUE_SIZE_DEFAULT
    txn = pb.TxnRequest(
        success=[{"request_put": {"key": b"k"}}, {"request_range": {"key": b"large"}}]
    )
    await asyncio.gather(*[rig.leader.kv.txn(CALL, txn) for _ in range(count)])
    assert len(rig.leader.link.frames) > 2
    assert [kv.version for kv in await rig.leader.get(b"k")] == [count]


@simulated
async def test_a_full_disk_is_an_alarm_and_stops_puts_but_not_deletes(rig):
    cluster = rig.leader.cluster
    assert not (await cluster.alarm(CALL, pb.AlarmRequest())).alarms
    rig.nodes.no_room.update(rig.nodes.replicas)
    await rig.leader.put(b"k")
    # Each leader with a full disk first tries to hand over.
    await asyncio.sleep(1)
    await fails(rig.leader.put(b"k"), Failure.NO_SPACE)
    await rig.leader.delete(b"k")
    (alarm,) = (await cluster.alarm(CALL, pb.AlarmRequest())).alarms
    assert (alarm.memberID, alarm.alarm) == (rig.leader.node, pb.NOSPACE)
    disarm = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE)
    await fails(cluster.alarm(CALL, disarm), Failure.ALARMS_ARE_READ_ONLY)


@simulated
async def test_an_idle_gateway_sends_nothing(rig):
    await rig.follower.lock(0)
    waiter = rig.follower.lock(0)
    await asyncio.sleep(1)
    rig.follower.link.frames.clear()
    await asyncio.sleep(10)
    assert (rig.follower.link.frames, waiter.done()) == ([], False)


@simulated
async def test_large_writes_wait_for_the_window_and_let_another_host_pass(rig):
    gateway, value = rig.leader, bytes(limits.KEY_VALUE_SIZE_DEFAULT)
    rig.nodes.frozen.add(gateway.node)
    large = [asyncio.create_task(gateway.put(b"large", value)) for _ in range(100)]
    small = asyncio.create_task(gateway.put(b"small", call=Call(Peer("10.0.0.8", "10.0.0.8:1"))))
    await asyncio.sleep(0.05)
    assert sum(map(len, gateway.link.frames)) < WINDOW * WEIGHT_SIZE + len(value)

    await cancel(large.pop())
    rig.nodes.frozen.clear()

    assert await small < sorted(await asyncio.gather(*large))[50]
    assert [kv.version for kv in await gateway.get(b"large")] == [99]


@simulated
async def test_the_one_attempt_of_a_write_may_take_the_whole_timeout(rig):
    await rig.follower.get(b"k")
    rig.nodes.frozen.add(rig.follower.node)
    put = asyncio.create_task(rig.follower.put(b"k"))
    await asyncio.sleep(3)
    assert not put.done()
    assert sum(b"\xc4\x01k" in frame for frame in rig.follower.link.frames) == 2


@simulated
async def test_a_lost_connection_fails_only_the_writes_that_it_carried(rig):
    link = rig.leader.link
    carried = asyncio.create_task(rig.leader.put(b"carried"))
    await until(lambda: link.frames)
    link.core.calls.hold_back(holds=True)
    held_back = asyncio.create_task(rig.leader.put(b"held back"))
    await asyncio.sleep(0)
    link.abort()
    link.core.calls.hold_back(holds=False)

    await fails(carried, Failure.TIMED_OUT)
    await held_back
    assert [kv.version for kv in await rig.leader.get(b"a", b"z")] == [1, 1]


@simulated
async def test_a_revoked_key_ends_waits_and_watches_and_withdraws_the_waiter(rig):
    rules = [Rule(frozenset({"app", "other"}), frozenset({"lock"}), ("x/",))]
    keys = {digest_of("kept"): "other"}
    access = Access(keys | {digest_of("secret"): "app"}, rules)
    rig.nodes.replicas[rig.leader.node].allow(access)
    gateway = rig.gateway(rig.leader.node, access=access)
    call, other = Call(CALL.peer, "secret"), Call(CALL.peer, "kept")
    await gateway.lock(0, other)
    waiter = gateway.lock(0, call)
    watch = pb.WatchRequest(create_request={"key": b"x/none"})
    watcher = Client(gateway.watches.watch, watch, call=call)
    assert [response.canceled for response in await watcher.rest()] == [False]

    gateway.authenticator.allow(Access(keys, rules))

    await fails(waiter, Failure.INVALID_TOKEN)
    (ended,) = await watcher.rest()
    assert ended.cancel_reason.endswith("Unauthenticated desc = etcdserver: invalid auth token")
    assert len(await gateway.get(b"x/", b"x0", call=other)) == 1
    assert rig.nodes.replicas[gateway.node].key_watches.count == 0
    assert (await gateway.cluster.status(call, pb.StatusRequest())).leader == gateway.node


@simulated
async def test_a_separate_gateway_speaks_for_the_links_node_and_lists_only_itself(rig):
    gateway, request = rig.gateway(rig.follower.node, is_separate=True), pb.MemberListRequest()
    for node in (rig.follower.node, rig.other.node):
        call = Call(CALL.peer, authority=b"locks.example:2379")
        listed = await gateway.cluster.member_list(call, request)
        (member,) = listed.members
        assert (listed.header.member_id, member.ID) == (node, node)
        assert (member.clientURLs, member.peerURLs) == (["http://locks.example:2379"], [])
        gateway.link.node = rig.other.node
        gateway.link.abort()
    for authority in (b"", b"-.-.-.", b"host/path", b"\xff"):
        call = Call(CALL.peer, authority=authority)
        await fails(gateway.cluster.member_list(call, request), Failure.NO_AUTHORITY)


@pytest.mark.parametrize("is_separate", [False, True])
@simulated
async def test_an_unlock_in_doubt_is_repeated_only_if_the_link_cannot_move(rig, is_separate):
    gateway = rig.gateway(rig.follower.node, is_separate=is_separate)
    request = pb.UnlockRequest(key=(await gateway.lock(0)).key)
    await asyncio.sleep(0.1)
    unlock = asyncio.create_task(gateway.locks.unlock(CALL, request))
    await rig.kill_leader_before_it_answers()
    await (fails(unlock, Failure.TIMED_OUT) if is_separate else unlock)
    assert await gateway.contenders() == []
