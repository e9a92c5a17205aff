"""One running client, while the shards of its set stop, move and are replaced."""

import contextlib
import itertools
import shutil

import pytest

from raftlock.admin.bootstrap import bootstrap
from raftlock.client import Client, OutcomeUnknown, Unavailable
from tests.e2e.conftest import Cluster
from tests.e2e.node import wait_until
from tests.e2e.shard_set import ShardSet

pytestmark = pytest.mark.e2e
PATIENT = {"request_timeout": 60, "session_ttl": 120}


@pytest.fixture
def shards(tmp_path):
    running = ShardSet(tmp_path)
    try:
        running.start_all()
        yield running
    finally:
        running.stop_all()


def wipe(cluster):
    cluster.kill(1)
    shutil.rmtree(cluster.folder / "node-1")


def after_reset(watch):
    """Return the cause of the next reset, and the names that are held after it."""
    reset = next(change for change in watch if change.kind == "reset")
    holders = itertools.takewhile(lambda change: change.kind != "synced", watch)
    return reset.cause, [holder.resource for holder in holders]


def has_answer(call):
    with contextlib.suppress(Unavailable):
        return call()


@pytest.mark.slow
def test_a_shard_is_down_then_a_stranger_has_its_address_and_then_it_is_replaced(shards):
    lost, healthy = shards.shards
    here, there = shards.name_on(1), shards.name_on(0)
    with (
        Client(lost.endpoints, **PATIENT) as client,
        Client(shards.endpoints, request_timeout=0.5) as hasty,
        client.watch(prefix="") as watch,
    ):
        old_id, gone = client.shards().shards[0].cluster_id, client.acquire(there)
        assert after_reset(watch)[0] == "start"
        wait_until(lambda: has_answer(hasty.shards))

        wipe(lost)
        kept = client.acquire(here)
        wait_until(lambda: not watch.connected)
        with pytest.raises((Unavailable, OutcomeUnknown), match=r"^shard \d: "):
            next(hasty.list_pages())
        with pytest.raises(Unavailable, match=r"^shard 0: no node could be reached"):
            hasty.acquire(there)
        assert [info.resource for info in client.shard(1).list()] == [here]

        settings, lost.environment[1] = lost.environment[1], {}
        lost.start_all()
        with pytest.raises(Unavailable, match=r"^shard 0: no node could be reached"):
            hasty.acquire(there)
        assert client.shards().shards[0].cluster_id == old_id

        wipe(lost)
        lost.environment[1] = settings
        lost.start(1)
        new_id = bootstrap({1: lost.peer(1)}, wait_s=60)
        with Client(lost.endpoints, **PATIENT) as admin:
            assert (admin.shards().set_id, admin.members().cluster_id) == ("", new_id)
        with Client(healthy.endpoints, **PATIENT) as admin:
            admin.replace_shard(0, old_cluster_id=old_id, cluster_id=new_id, reason="disk lost")
        shards.wait_until_joined()
        client.shard(0).shorten_recovery_wait(0, reason="a test")

        assert after_reset(watch) == ("unknown", [here])
        assert client.acquire(there).token > gone.token
        assert (gone.held, kept.held, client.check(here, kept.token)) == (False, True, True)


def test_a_client_finds_a_shard_whose_members_have_all_moved(shards):
    first, moving = shards.shards
    moving.start(2)
    with Client(first.endpoints, **PATIENT) as client, Client(first.endpoints, **PATIENT) as admin:
        client.shards()
        shard = admin.shard(1)
        wait_until(lambda: "listening" in (moving.folder / "node-2.log").read_text())
        old, new = shard.members().members[0], shard.identify_node(moving.peer(2))
        addresses = {"peer_address": moving.peer(2), "client_address": moving.endpoint(2)}
        shard.add_member(2, incarnation=new.incarnation, reason="move", **addresses)
        wait_until(lambda: all(member.behind == 0 for member in shard.members().members))
        shard.promote_member(2, incarnation=new.incarnation, reason="move")
        shard.remove_member(1, incarnation=old.incarnation, reason="move")
        wait_until(lambda: admin.shards().shards[1].addresses == (moving.endpoint(2),))

        # The removed node still runs, and still believes that it is the shard.
        assert client.acquire(shards.name_on(1)).held


@pytest.mark.slow
def test_a_client_follows_its_endpoint_into_sets_of_any_size(tmp_path):
    ports = []
    running = []

    def replace_by(count):
        for old in running:
            old.stop_all()
        folder = tmp_path / str(len(running))
        folder.mkdir()
        service = ShardSet(folder, count) if count > 1 else Cluster(folder)
        last = service.shards[-1] if count > 1 else service
        last.ids = (1,)
        ports[:] = ports or [last._ports[1][0]]
        last.place(1, [*ports, *last._ports[1][1:]])
        running.append(service)
        service.start_all()
        return last.endpoints

    names = [f"x-{n}" for n in range(8)]
    try:
        with Client(replace_by(1), **PATIENT) as client, client.watch(prefix="x") as watch:
            assert after_reset(watch) == ("start", [])
            for count in (2, 2, 1):
                locks = [client.acquire(name, ttl=3) for name in names]
                replace_by(count)

                assert client.list() == []
                assert len(client.shards().shards) == count
                assert after_reset(watch) == ("unknown", [])
                wait_until(lambda locks=locks: not any(lock.held for lock in locks))
                for lock in locks:
                    lock.release()
    finally:
        for service in running:
            service.stop_all()
