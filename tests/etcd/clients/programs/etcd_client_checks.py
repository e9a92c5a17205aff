"""etcd-client-py (Rust's etcd-client): the Lock service, against the server at ETCD_ENDPOINT."""

import asyncio
import os
import uuid

import pytest
from etcd_client import (
    Client,
    ClientError,
    Compare,
    CompareOp,
    CondVar,
    EtcdLockOption,
    Txn,
    TxnOp,
    WatchEventType,
)


def new_client():
    return Client([f"http://{os.environ['ETCD_ENDPOINT']}"])


def locked(name, **options):
    return new_client().with_lock(EtcdLockOption(lock_name=name, **options))


@pytest.fixture
async def etcd():
    """An open connection. It also keeps the library's runtime up between locks."""
    async with new_client().connect() as connection:
        yield connection


@pytest.fixture
def key():
    return uuid.uuid4().hex.encode()


async def test_a_lock_protects_a_counter(etcd, key):
    counter = key + b"-counter"
    await etcd.put(counter, b"0")

    async def add_three():
        for _ in range(3):
            async with locked(key, ttl=60) as holder:
                await holder.put(counter, b"%d" % (int(bytes(await holder.get(counter))) + 1))

    await asyncio.gather(*(add_three() for _ in range(4)))
    assert bytes(await etcd.get(counter)) == b"12"


async def test_a_waiter_that_times_out_leaves_the_queue(etcd, key):
    async with locked(key):
        with pytest.raises(ClientError, match="deadline has elapsed"):
            async with locked(key, timeout=0.5):
                pass
        # Well within the 60 s after which the waiter's lease would remove its key anyway.
        async with asyncio.timeout(30):
            while len(await etcd.get_prefix(key)) > 1:
                await asyncio.sleep(0.02)
    assert await etcd.get_prefix(key) == []


async def test_a_lock_passes_on_after_its_ttl(etcd, key):
    async with locked(key, ttl=3):
        before = await etcd.get_prefix(key)
        async with locked(key, ttl=60):
            [holder] = await etcd.get_prefix(key)
            assert holder not in before


async def test_a_transaction_compares_and_swaps(etcd, key):
    await etcd.put(key, b"old")
    for expected in (True, False):
        swap = Txn().when([Compare.value(key, CompareOp.EQUAL, b"old")])
        assert (await etcd.txn(swap.and_then([TxnOp.put(key, b"new")]))).succeeded() is expected
    assert bytes(await etcd.get(key)) == b"new"


async def test_a_watch_sees_changes_in_order(etcd, key):
    ready, seen = CondVar(), []

    async def watch():
        async for event in etcd.watch_prefix(key, ready_event=ready):
            seen.append((event.event, bytes(event.value)))
            if len(seen) == 2:
                return

    watching = asyncio.create_task(watch())
    await ready.wait()
    await etcd.put(key + b"/a", b"1")
    await etcd.delete(key + b"/a")
    await watching
    assert seen == [(WatchEventType.PUT, b"1"), (WatchEventType.DELETE, b"")]
