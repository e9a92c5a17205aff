"""aetcd (grpcio): its one-key lock, leases and watches, against the server at ETCD_ENDPOINT."""

import asyncio
import os
import uuid

import aetcd
import pytest


@pytest.fixture
async def etcd():
    host, port = os.environ["ETCD_ENDPOINT"].split(":")
    async with aetcd.Client(host, int(port)) as client:
        yield client


@pytest.fixture
def key():
    return uuid.uuid4().hex.encode()


async def test_a_lock_protects_a_counter_and_its_revisions_grow(etcd, key):
    counter, revisions = key + b"-counter", []
    await etcd.put(counter, b"0")

    async def add_three():
        for _ in range(3):
            lock = etcd.lock(key)
            assert await lock.acquire(timeout=None)
            revisions.append(lock.revision)
            await etcd.put(counter, b"%d" % (int((await etcd.get(counter)).value) + 1))
            assert await lock.release()

    await asyncio.gather(*(add_three() for _ in range(4)))
    assert (await etcd.get(counter)).value == b"12"
    assert revisions == sorted(set(revisions))


async def test_only_the_holder_releases(etcd, key):
    other = etcd.lock(key)
    async with etcd.lock(key) as lock:
        assert not await other.acquire(timeout=0)
        assert not await other.release()
        assert await lock.is_acquired()
    assert not await lock.is_acquired()


async def test_a_lock_that_is_not_refreshed_passes_on(etcd, key):
    first, second = etcd.lock(key, ttl=2), etcd.lock(key)
    assert await first.acquire()
    assert await second.acquire(timeout=None)
    assert not await first.is_acquired()


async def test_a_lease_is_refreshed_and_takes_its_keys_with_it(etcd, key):
    lease = await etcd.lease(60)
    await etcd.put(key, b"value", lease=lease)
    assert (await lease.refresh()).TTL == 60
    assert await lease.keys() == [key]
    await lease.revoke()
    assert await etcd.get(key) is None
    assert await lease.remaining_ttl() == -1


async def test_a_watch_replays_from_a_revision(etcd, key):
    start = (await etcd.put(key, b"1")).header.revision
    await etcd.put(key, b"2")
    watch = await etcd.watch(key, start_revision=start)
    await etcd.delete(key)
    events = aiter(watch)
    seen = [await anext(events) for _ in range(3)]
    await watch.cancel()
    assert [(event.kind, event.kv.value) for event in seen] == [
        (aetcd.EventKind.PUT, b"1"),
        (aetcd.EventKind.PUT, b"2"),
        (aetcd.EventKind.DELETE, b""),
    ]
