"""Shared locks, semaphores, lists and what `get` and `list` show of them, on the real rules."""

import asyncio
import math
import pickle
import time
from datetime import timedelta
from types import SimpleNamespace

import pytest

from raftlock.client import AsyncClient, Claim, LockLost, NotAcquired
from raftlock_wire import limits
from raftlock_wire.messages import GrantState


@pytest.fixture
async def client(lock_service):
    async with AsyncClient(lock_service.endpoint, owner="me") as running:
        yield running


async def queued(client, name, count, names=None, **options):
    """Start an acquire, and return its task once it is the queue's waiter number `count`."""
    task = asyncio.create_task(client.acquire(names or name, **{"wait": 60, **options}))
    while (await client.describe(name)).waiters < count:
        assert not task.done()
    return task


def test_readers_share_and_a_semaphore_counts_weights(lock_service):
    client = lock_service.client()
    with client.lock("cache", shared=True), client.lock("gpus", limit=8, weight=5):
        assert client.acquire("cache", shared=True)
        assert client.acquire("cache") is None
        assert client.acquire("gpus", limit=8, weight=4) is None
        assert client.acquire(Claim("gpus", limit=8, weight=3))
        gpus = client.describe("gpus")

    assert (gpus.weight, gpus.limit, gpus.holder_count) == (8, 8, 2)


def test_a_list_is_one_grant_or_none(lock_service):
    client, other = lock_service.client(owner="me"), lock_service.client()
    claims = (Claim("schema", shared=True), Claim("table"), Claim("gpus", limit=8, weight=3))
    with client.lock(claims) as lock:
        assert lock.claims == claims
        assert {i.claim: i.token for i in client.list()} == dict.fromkeys(claims, lock.token)
        with pytest.raises(NotAcquired, match=r"'table'.*held by 'me'"), other.lock(["x", "table"]):
            pass
        timed_out = other.try_acquire([Claim("schema", shared=True), "table"], wait=0.02)
        assert client.get("x") is None
        assert client.release_token("gpus", lock.token)

    assert (timed_out.resource, timed_out.holder) == ("table", "me")
    assert (lock.held, client.list()) == (False, [])


async def test_get_shows_holders_and_queue_over_several_pages(client, monkeypatch):
    readers = [await client.acquire("r", shared=True, owner=f"r{n}") for n in range(5)]
    waiting = [await queued(client, "r", n + 1, owner=f"w{n}") for n in range(3)]
    small = SimpleNamespace(LIST_PAGE_MAX=2, NUMBER_MAX=limits.NUMBER_MAX)
    monkeypatch.setattr("raftlock.client.listing.limits", small)
    found, part = await client.get("r"), await client.describe("r", entries_max=3)

    assert (found.owner, found.token, found.waiters) == ("r0", readers[0].token, 3)
    assert [info.token for info in found.holders] == [lock.token for lock in readers]
    assert [(i.owner, i.claim.kind) for i in found.queue] == [
        (f"w{n}", "exclusive") for n in range(3)
    ]
    assert 0 <= found.queue[-1].age < found.holders[0].age < 60
    assert (len(part.holders), part.queue, part.holder_count, part.waiters) == (3, (), 5, 3)
    assert await client.list(owner="w1") == []
    assert [i.resource for i in await client.list(owner="w1", waiting=True)] == ["r"]
    for task in waiting:
        task.cancel()


async def test_a_name_with_only_waiters_shows_no_holder(client):
    await client.acquire("taken")
    waiting = await queued(client, "free", 1, ["taken", "free"], owner="both")
    found = await client.get("free")

    assert (found.state, found.token, found.owner, found.holders) == (GrantState.WAITING, 0, "", ())
    assert [info.owner for info in found.queue] == ["both"]
    with pytest.raises(NotAcquired, match="an earlier acquire is waiting"):
        await client.lock("free").__aenter__()
    waiting.cancel()


@pytest.mark.parametrize("now", [True, False])
@pytest.mark.parametrize("ttl", [None, 1])
def test_a_holder_is_told_who_forced_it_out(lock_service, ttl, now):
    client, admin = lock_service.client(session_ttl=1), lock_service.client()
    block = client.lock("r", shared=True, ttl=ttl)
    lock = block.__enter__()
    admin.force_release("r", lock.token, reason="stuck\x1b[2J", now=now)
    assert lock.lost.wait(30)
    with pytest.raises(LockLost, match=r"force-released by 127.0.0.1:\d+: 'stuck\\x1b") as lost:
        block.__exit__(None, None, None)

    assert admin.describe("r").forcings == (lost.value.forcing,)
    assert pickle.loads(pickle.dumps(lost.value)).forcing.token == lock.token


def test_metadata_is_changed_while_the_lock_is_held(lock_service):
    client = lock_service.client()
    lock = client.acquire("r", metadata={"step": "1"})
    lock.change_metadata({"step": "2"})
    lock.change_metadata({"step": "3"})
    assert client.get("r").metadata == {"step": "3"}
    client.force_release("r", lock.token, reason="enough")

    with pytest.raises(LockLost, match="enough"):
        lock.change_metadata({"step": "4"})


@pytest.mark.parametrize("ttl", [None, timedelta(minutes=5)])
def test_a_minimum_hold_outlives_its_block_and_client_and_then_ends(lock_service, ttl):
    client, other = lock_service.client(), lock_service.client()
    began = time.monotonic()
    with client.lock("report", ttl=ttl, min_hold=timedelta(milliseconds=400)):
        pass
    client.close(timeout=timedelta(seconds=5))

    assert other.acquire("report", wait=5)
    assert time.monotonic() - began >= 0.4


def test_release_token_ends_a_minimum_hold(lock_service):
    client = lock_service.client()
    lock = client.acquire("report", min_hold=3_600)

    assert (client.release_token("report", lock.token), client.get("report")) == (True, None)


async def test_an_endless_wait_outlasts_the_protocols_limit(client, monkeypatch):
    holder = await client.acquire("r")
    monkeypatch.setattr("raftlock.client.locking.acquiring.limits", SimpleNamespace(WAIT_MS_MAX=20))
    waiting = await queued(client, "r", 1, wait=math.inf)
    joined = set()
    while len(joined) < 3:
        assert not waiting.done()
        joined |= {info.since for info in (await client.get("r")).queue}
    await holder.release()

    assert (await waiting).held


async def test_an_endless_wait_outlasts_its_session(lock_service):
    lock_service.client().acquire("r", ttl=600, renew=False)
    async with AsyncClient(lock_service.endpoint, session_ttl=1, request_timeout=0.1) as client:
        waiting = asyncio.create_task(client.acquire("r", wait=math.inf))
        reader = lock_service.client()
        while not (queue := reader.get("r").queue):
            await asyncio.sleep(0.005)
        with lock_service.unreachable():
            await asyncio.sleep(1.2)
            lock_service.revoke("r")

        assert (await waiting).handle.session != queue[0].session
