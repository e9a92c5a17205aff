"""The Watch service."""

import asyncio
import tracemalloc

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link import watch
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, Peer
from raftlock.gateways.etcd.services import watches
from raftlock_wire import codec
from tests.unit.gateways.etcd_services.rig import (
    CALL,
    NEEDS_LEADER,
    Client,
    cancel,
    fails,
    simulated,
    until,
)

PROGRESS = pb.WatchRequest(progress_request={})


def create(key=b"k", **fields):
    return pb.WatchRequest(create_request={"key": key, **fields})


def cancel_of(watch_id):
    return pb.WatchRequest(cancel_request={"watch_id": watch_id})


async def watching(gateway, *requests, call=CALL):
    client = Client(gateway.watches.watch, *requests, call=call)
    for _ in requests:
        assert (await client.next()).created
    return client


def revisions(responses, watch_id=0):
    own = [response for response in responses if response.watch_id == watch_id]
    return [event.kv.mod_revision for response in own for event in response.events]


@simulated
async def test_requests_are_answered_in_order(rig):
    client = Client(
        rig.follower.watches.watch,
        create(),
        create(watch_id=1, start_revision=1),
        create(watch_id=1),
        create(b"b", range_end=b"a"),
        create(b"k" * 2_000),
        cancel_of(404),
        cancel_of(0),
        create(),
    )
    too_large = "rpc error: code = InvalidArgument desc = etcdserver: request is too large"
    assert [(r.watch_id, r.created, r.canceled, r.cancel_reason) for r in await client.rest()] == [
        (0, True, False, ""),
        (1, True, False, ""),
        (-1, True, True, watches.DUPLICATE_ID),
        (-1, True, True, watches.EMPTY_RANGE),
        (-1, True, True, too_large),
        (0, False, True, ""),
        (2, True, False, ""),
    ]


@simulated
async def test_filters_and_previous_values_on_a_half_closed_stream(rig):
    no_put, no_delete = pb.WatchCreateRequest.NOPUT, pb.WatchCreateRequest.NODELETE
    requests = create(filters=[no_put], prev_kv=True), create(filters=[no_delete])
    client = await watching(rig.follower, *requests)
    client.ask(None)
    await rig.leader.put(b"k", b"v")
    await rig.leader.delete(b"k")
    seen = [(r.watch_id, e.type, e.prev_kv.value) for r in await client.rest() for e in r.events]
    assert sorted(seen) == [(0, pb.Event.DELETE, b"v"), (1, pb.Event.PUT, b"")]


@simulated
async def test_a_watch_from_now_misses_earlier_writes_even_on_a_lagging_node(rig):
    rig.nodes.cut.add((rig.leader.node, rig.follower.node))
    await rig.leader.put(b"k")
    client = Client(rig.follower.watches.watch, create())
    await asyncio.sleep(0.01)
    rig.heal()
    assert (await client.next()).created
    later = await rig.leader.put(b"k")
    assert revisions(await client.rest()) == [later]


@simulated
async def test_no_header_runs_ahead_of_the_events(rig):
    written = [await rig.leader.put(b"k", bytes(100_000)) for _ in range(8)]
    client = Client(rig.leader.watches.watch, create(start_revision=written[0]), PROGRESS)
    responses, seen = await client.rest(), []
    for response in responses:
        seen += revisions([response])
        assert seen == [revision for revision in written if revision <= response.header.revision]
    assert len(responses) > 3
    assert (responses[-1].watch_id, responses[-1].header.revision) == (-1, written[-1])


@simulated
async def test_a_compacted_watch_is_created_and_then_cancelled(rig):
    first, second = await rig.leader.put(b"k"), await rig.leader.put(b"k")
    await rig.leader.kv.compact(CALL, pb.CompactionRequest(revision=second))
    client = await watching(rig.leader, create(range_end=b"l", start_revision=first))
    ended = await client.next()
    assert (ended.canceled, ended.compact_revision) == (True, second)
    client.ask(cancel_of(0), cancel_of(0))
    assert [response.canceled for response in await client.rest()] == [True]


@simulated
async def test_a_quiet_watch_is_told_its_progress_if_it_asked(rig, monkeypatch):
    monkeypatch.setattr(watches, "PROGRESS_NOTIFY_S", 1)
    client = await watching(rig.follower, create(), create(progress_notify=True))
    revision = await rig.leader.put(b"other")
    told = [(response.watch_id, response.header.revision) for response in await client.rest(2.5)]
    assert told == [(1, revision)] * 2


@simulated
async def test_a_client_that_does_not_read_holds_few_events_and_later_gets_all(rig):
    client = await watching(rig.leader, *[create()] * 20)
    client.reading.clear()
    tracemalloc.start()
    try:
        written = [await rig.leader.put(b"k", bytes(100_000)) for _ in range(3)]
        await asyncio.sleep(0.1)
        traces = tracemalloc.take_snapshot().traces
    finally:
        tracemalloc.stop()
    decoded = sum(one.size for one in traces if one.traceback[0].filename == codec.__file__)
    assert 100_000 < decoded < 2 * watches.HELD_SIZE_MAX
    assert client.responses.qsize() == 1
    client.reading.set()
    responses = await client.rest(1)
    assert [revisions(responses, watch_id) for watch_id in range(20)] == [written] * 20


@simulated
async def test_watches_are_bounded_and_end_with_their_stream(rig, monkeypatch):
    monkeypatch.setattr(watches, "WATCHES_PER_STREAM_MAX", 2)
    client = await watching(rig.leader, create(), create())
    client.ask(create())
    assert "too many watches" in (await client.next()).cancel_reason
    node = rig.nodes.replicas[rig.leader.node]
    assert (node.key_watches.count, rig.leader.watches.count) == (2, 2)
    await cancel(client.call)
    await asyncio.sleep(0.1)
    assert (node.key_watches.count, rig.leader.watches.count) == (0, 0)


@simulated
async def test_a_watch_outlasts_a_partition_and_a_lost_connection_unless_it_needs_a_leader(rig):
    patient = await watching(rig.follower, create())
    impatient = await watching(rig.follower, create(), call=NEEDS_LEADER)
    await rig.cut_off(rig.follower)
    written = [await rig.leader.put(b"k")]
    await fails(impatient.call, Failure.NO_LEADER)
    rig.heal()
    responses = await patient.rest(3)
    rig.follower.link.abort()
    written.append(await rig.leader.put(b"k"))
    assert revisions(responses + await patient.rest()) == written


@simulated
async def test_one_host_cannot_take_all_watches(rig, monkeypatch):
    monkeypatch.setattr(watch, "WATCHES_PER_CALLER_MAX", 2)
    await rig.leader.lock(0)
    waiter, client = rig.leader.lock(0), await watching(rig.leader, create())
    await asyncio.sleep(0.1)
    await fails(rig.leader.lock(0), Failure.TOO_MANY_WATCHES)
    client.ask(create())
    assert "too many watches" in (await client.next()).cancel_reason

    other = Client(rig.leader.watches.watch, create(), call=Call(Peer("10.0.0.8", "10.0.0.8:1")))
    assert not (await other.next()).canceled
    await cancel(waiter)
    client.ask(create())
    assert not (await client.next()).canceled


@simulated
async def test_a_watch_whose_connection_breaks_while_it_opens_is_open_once(rig):
    link = rig.follower.link
    client = Client(rig.follower.watches.watch, create(start_revision=2))
    await until(lambda: link.core.watches)
    link.abort()
    assert (await client.next()).created
    await asyncio.sleep(0.1)

    assert rig.nodes.replicas[link.node].key_watches.count == 1
    written = await rig.leader.put(b"k")
    assert revisions(await client.rest()) == [written]


@simulated
async def test_a_separate_gateway_finds_that_the_node_of_an_idle_watch_has_vanished(rig):
    gateway = rig.gateway(rig.follower.node, is_separate=True)
    client = await watching(gateway, create())
    rig.nodes.frozen.add(rig.follower.node)
    gateway.link.node = rig.other.node

    written = await rig.leader.put(b"k")

    assert revisions([await client.next()]) == [written]
