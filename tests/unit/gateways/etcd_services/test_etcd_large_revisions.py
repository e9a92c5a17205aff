"""Revisions that are larger than the ring, than one event of the node, or than one response."""

import asyncio

import pytest

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link import watch
from raftlock.gateways.etcd.services import watches
from raftlock.replica.watches.keys import watcher
from raftlock_wire import limits
from tests.unit.gateways.etcd_services.rig import simulated
from tests.unit.gateways.etcd_services.test_etcd_watches import create, watching

VALUE = bytes(1_000)
KEYS = [b"k/%02d" % number for number in range(20)]


@pytest.fixture(autouse=True)
def small_bounds(monkeypatch):
    monkeypatch.setattr(limits, "KEY_EVENTS_SIZE_MAX", 10_000)
    monkeypatch.setattr(watcher, "PART_SIZE", 3_000)
    monkeypatch.setattr(watches, "FRAGMENT_SIZE", 5_000)


async def large_lease(rig):
    lease = await rig.leader.grant()
    for key in (b"a", *KEYS, b"z"):
        await rig.leader.put(key, VALUE, lease=lease)
    return lease


def of_all(**fields):
    return create(b"k/", range_end=b"k0", prev_kv=True, **fields)


def keys_of(response):
    return [event.kv.key for event in response.events if event.prev_kv.value == VALUE]


@simulated
async def test_a_watcher_gets_the_end_of_a_large_lease_and_the_revisions_around_it(rig):
    lease = await large_lease(rig)
    client = await watching(rig.follower, of_all())
    await asyncio.gather(
        rig.leader.put(b"k/before"), rig.leader.revoke(lease), rig.leader.put(b"k/after")
    )

    responses = await client.rest()

    seen = [event.kv.key for response in responses for event in response.events]
    assert seen == [b"k/before", *KEYS, b"k/after"]
    assert list(filter(None, map(keys_of, responses))) == [KEYS]
    assert not any(response.fragment for response in responses)


@simulated
async def test_the_fragments_of_a_revision_are_small_and_follow_each_other(rig):
    lease = await large_lease(rig)
    client = await watching(rig.follower, of_all(fragment=True), of_all(fragment=True))
    await rig.leader.revoke(lease)

    responses = await client.rest()

    assert max(response.ByteSize() for response in responses) <= watches.FRAGMENT_SIZE
    for own in (responses[:5], responses[5:]):
        assert len({response.watch_id for response in own}) == 1
        assert [response.fragment for response in own] == [True, True, True, True, False]
        assert [key for response in own for key in keys_of(response)] == KEYS


@simulated
async def test_a_revision_stays_whole_if_the_connection_breaks_between_its_parts(rig):
    lease = await large_lease(rig)
    client = await watching(rig.follower, of_all())
    await rig.leader.revoke(lease)
    link = rig.follower.link
    sent = len(link.frames)
    while len(link.frames) < sent + 3:
        await asyncio.sleep(0.0005)
    assert client.responses.empty()
    link.abort()

    assert keys_of(await client.next()) == KEYS


def test_a_revision_beyond_the_gateways_memory_cancels_the_watch_and_says_why(monkeypatch):
    monkeypatch.setattr(watch, "REVISION_SIZE_MAX", 10_000)

    @simulated
    async def scenario(rig):
        lease = await large_lease(rig)
        client = await watching(rig.follower, of_all())
        await rig.leader.revoke(lease)
        (response,) = await client.rest()
        assert response.canceled
        assert response.cancel_reason.endswith(Failure.REVISION_TOO_LARGE.error().text)

    scenario()
