"""Both Python clients on a healthy set of three shards, given one address."""

import asyncio
import itertools
import multiprocessing
import pickle

import pytest

from raftlock.client import AsyncClient, AuditQuestion, Client, Deadlock, NotAcquired
from raftlock_wire import limits
from tests.e2e.node import wait_until
from tests.e2e.shard_set import ShardSet

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("shard_clients")]
PATIENT = {"request_timeout": 60, "session_ttl": 120}


@pytest.fixture(scope="module")
def shards(tmp_path_factory):
    running = ShardSet(tmp_path_factory.mktemp("set"), count=3)
    try:
        running.start_all()
        yield running
    finally:
        running.stop_all()


@pytest.fixture
def client(shards):
    with Client(shards.shards[1].endpoints, **PATIENT) as running:
        yield running
        running.close(timeout=60)


@pytest.fixture
def names(shards, request):
    """A name on each shard, with a prefix that no other test has."""
    return [shards.name_on(number, request.node.name) for number in range(3)]


def until_synced(watch):
    return [*itertools.takewhile(lambda change: change.kind != "synced", watch)]


@pytest.mark.smoke
def test_every_call_about_a_name_reaches_its_shard(client, names):
    for name in names:
        lock = client.acquire(name, ttl=60)
        lock.change_ttl(90)
        lock.change_metadata({"a": "b"})
        info = client.get(name)
        assert (info.token, info.ttl, info.metadata) == (lock.token, 90, {"a": "b"})
        assert client.check(name, lock.token)
        assert client.renew_token(name, lock.token)
        assert client.release_token(name, lock.token)
        assert not lock.held

        with client.election(name).campaign("me") as term:
            assert client.election(name).leader().token == term.token
        other = client.acquire(name, ttl=60, renew=False)
        assert client.force_release(name, other.token, reason="a test", now=True)
        assert client.describe(name).forcings[0].token == other.token
        question = AuditQuestion(resource=name, operation="force_release")
        wait_until(lambda question=question: list(client.audit_records(question)))


def test_sessions_are_opened_only_on_shards_in_use_and_all_are_closed(shards, client, names):
    def sessions():
        return [(status := shard.status(1)) and status.sessions for shard in shards.shards]

    wait_until(lambda: sessions() == [0, 0, 0])
    assert (client.get(names[1]), client.list(prefix=names[1])) == (None, [])
    client.acquire(names[0])
    client.acquire(names[2], ttl=100)
    wait_until(lambda: sessions() == [1, 0, 1])

    client.close(timeout=60)
    wait_until(lambda: sessions() == [0, 0, 0])
    with Client(shards.endpoints, **PATIENT) as other:
        assert other.get(names[2]) is None


def test_names_acquired_together_need_one_placement_key(shards, client):
    with client.lock(["{order:1}:pay", "{order:1}:ship"]) as lock:
        assert client.get("{order:1}:ship").token == lock.token
    with pytest.raises(ValueError, match="different placement keys"):
        client.acquire([shards.name_on(0, "a"), shards.name_on(0, "b")])


def test_blocks_nest_across_shards(shards, client, names):
    with Client(shards.endpoints, **PATIENT) as other:
        other.acquire(names[2])
        with client.lock(names[0]) as outer, client.lock(names[1], wait=30):
            with client.lock(names[0], reentrant=True) as again:
                assert again.token == outer.token
            with pytest.raises(Deadlock):
                client.acquire(names[0], wait=30)
            with pytest.raises(NotAcquired, match="TIMEOUT"), client.lock(names[2], wait=0.05):
                pass


async def test_a_list_merges_the_shards_in_order(shards, monkeypatch):
    monkeypatch.setattr(limits, "LIST_PAGE_MAX", 7)
    names = [f"listed/{letter}{n}" for letter in "aé\U0001f512\uff5e" for n in range(20)]
    async with AsyncClient(shards.shards[2].endpoints, owner="lister", **PATIENT) as client:
        await asyncio.gather(*map(client.acquire, names))
        by_prefix = await client.list(prefix="listed/")
        by_owner = await client.list(owner="lister")
        parts = [await client.shard(n).list(prefix="listed/") for n in range(3)]
        with pytest.raises(ValueError, match=r"client\.shard\(n\)"):
            await client.list(session=1)
        in_session = await client.shard(1).list(session=parts[1][0].session)

    in_order = sorted(names, key=str.encode)
    assert [info.resource for info in by_prefix] == in_order
    assert [info.resource for info in by_owner] == in_order
    assert (all(parts), sum(map(len, parts))) == (True, len(names))
    assert {info.resource for info in in_session} == {info.resource for info in parts[1]}


def test_a_watch_merges_the_shards_and_one_cursor_resumes_all(client, names, request):
    prefix = request.node.name
    locks = [client.acquire(name) for name in names]
    with client.watch(prefix=prefix) as watch:
        reset, *holders = until_synced(watch)
        for lock in locks:
            lock.release()
        first = next(watch)
    with client.watch(prefix=prefix, cursor=first.cursor) as watch:
        changes = [first, next(watch), next(watch)]
        cursor = watch.cursor
    client.acquire(names[2])
    with client.watch(names[2], cursor=cursor) as watch:
        granted = next(watch)

    assert (reset.kind, [holder.resource for holder in holders]) == ("reset", sorted(names))
    assert sorted((c.kind, c.resource) for c in changes) == [("ended", n) for n in sorted(names)]
    assert (granted.kind, granted.resource) == ("granted", names[2])


def test_a_reset_of_one_shard_shows_the_holders_of_all(client, names, request):
    prefix = request.node.name
    for name in names:
        client.acquire(name)
    with client.watch(prefix=prefix) as watch:
        until_synced(watch)
        parts = watch.cursor.split(",")
    parts[1] = f"{'0' * 32}:1:0"

    for cursor in (",".join(parts), parts[0]):
        with client.watch(prefix=prefix, cursor=cursor) as watch:
            reset, *holders = until_synced(watch)
        assert (reset.cause, [holder.resource for holder in holders]) == ("unknown", sorted(names))


def test_administration_needs_a_shard(shards, client, names):
    found = client.shards()

    assert (bool(found.set_id), found.connected) == (True, 1)
    for info, cluster in zip(found.shards, shards.shards, strict=True):
        assert info.addresses == tuple(cluster.endpoints)
        assert client.shard(info.number).members().cluster_id == info.cluster_id
    for call in (client.members, client.settings, client.audit_page):
        with pytest.raises(ValueError, match="has 3 shards"):
            call()
    with pytest.raises(ValueError, match="there is no shard 3"):
        client.shard(3).members()
    with pytest.raises(ValueError, match="belongs to shard 2, not to 0"):
        client.shard(0).acquire(names[2])


def take_all(client, names):
    with client:
        assert all(client.acquire(name) for name in names)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forks_and_pickles_route_by_themselves(client, names):
    kept = client.acquire(names[0])
    child = multiprocessing.get_context("fork").Process(target=take_all, args=(client, names[1:]))
    child.start()
    child.join()
    with pickle.loads(pickle.dumps(client.shard(2))) as copy:
        cluster_id = copy.members().cluster_id

    assert (child.exitcode, client.check(names[0], kept.token)) == (0, True)
    assert cluster_id == client.shards().shards[2].cluster_id
