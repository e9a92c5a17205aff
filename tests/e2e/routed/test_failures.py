"""HTTP through shard 0, while the nodes of shard 1 fail."""

import asyncio
import contextlib
import shutil
import signal

import aiohttp
import pytest

from raftlock.client import Client
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.e2e.node import log_of, wait_until
from tests.e2e.routed.conftest import HANG_S, Api, logs_of, until
from tests.e2e.shard_set import ShardSet
from tests.e2e.test_shards import called

pytestmark = [pytest.mark.e2e]


@contextlib.asynccontextmanager
async def running(folder, *, nodes):
    """Yield a set whose shard 1 has so many nodes, and a client of the only node of shard 0."""
    shards = ShardSet(folder)
    shards.shards[1].ids = tuple(range(1, nodes + 1))
    try:
        await asyncio.to_thread(shards.start_all)
        async with aiohttp.ClientSession() as session, asyncio.timeout(3 * HANG_S):
            yield shards, Api(session, shards.shards[0].http(1))
        assert "Traceback" not in logs_of(shards)
    finally:
        shards.stop_all()


async def linked_node(api):
    status = await until(lambda: api.get("Status", "/statusz", shard=1), lambda s: "members" in s)
    return status["id"]


@pytest.mark.parametrize(
    "how",
    [
        signal.SIGKILL,
        pytest.param(signal.SIGTERM, marks=pytest.mark.slow),
        pytest.param(signal.SIGSTOP, marks=pytest.mark.slow),
    ],
    ids=lambda how: how.name,
)
async def test_waiters_and_watches_outlive_the_linked_node(tmp_path, how):
    async with running(tmp_path, nodes=5 if how == signal.SIGKILL else 3) as (shards, api):
        remote, name = shards.shards[1], shards.name_on(1)
        grant = await api.hold(name)
        waiters = []
        for owner, key in (("leaves", None), ("plain", None), ("keyed", "k")):
            wait = api.acquire(name, owner, key=key, blocking=True, timeout=600)
            waiters.append(asyncio.create_task(wait))
            await api.has_waiters(name, len(waiters))
        async with api.watch(prefix="") as events:
            await events.through("synced")

            remote.signal(lost := await linked_node(api), how)
            await until(lambda: linked_node(api), lambda node_id: node_id != lost)
            if how == signal.SIGKILL:
                remote.kill(await remote.leader(other_than=lost))
            waiters.pop(0).cancel()
            await api.has_waiters(name, 2)

            for waiter in waiters:
                assert (await api.post("release", grant))["success"]
                granted = await waiter
                assert granted.get("lockToken", 0) > grant["lockToken"], granted
                grant["lockToken"] = granted["lockToken"]
            await api.post("release", grant)
            kinds = [kind for _ in range(3) for kind, _ in await events.through("ended")]
        # A wait that has lasted long ends in an offer.
        told = " ".join(kinds).replace("offered taken_up", "granted")
        assert told == "ended granted ended granted ended"


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP], ids=lambda how: how.name)
async def test_a_shard_that_is_down_affects_only_its_names(tmp_path, how):
    async with running(tmp_path, nodes=1) as (shards, api):
        remote, own, name = shards.shards[1], shards.name_on(0), shards.name_on(1)
        grant = await api.hold(name)
        waiter = asyncio.create_task(api.acquire(name, blocking=True, timeout=600))
        await api.has_waiters(name, 1)
        async with api.watch(prefix="") as events:
            await events.through("synced")

            remote.signal(1, how)
            mine = await api.hold(own, ttl=60)
            await api.shown("Shard 1 Unreachable", "Shard 0 Healthy")
            renewed, released, *problems, page, search, seen = await asyncio.gather(
                api.many("renew", grant, mine),
                api.many("release", grant | {"lockToken": 1}, mine | {"lockToken": 1}),
                waiter,
                api.acquire(name),
                api.get("Locks", "/api/v1/locks"),
                api.get("Records", "/api/v1/audit"),
                api.shown("Unavailable", lock=name),
                api.shown("are missing from this list", view="locks"),
                events.through("closed"),
            )

        assert [problem["outcome"] for problem in problems] == ["unknown", *["not_taken"] * 3]
        assert all(problem["detail"].startswith("shard 1: ") for problem in problems)
        for down, up in (renewed, released):
            assert (down["status"], down["detail"][:9], up["success"]) == (503, "shard 1: ", True)
        # The lease has been running while the response waited for the other shard.
        assert 0 < renewed[1]["expiresInMs"] < 56_000
        assert seen == [("granted", own), ("closed", "disconnected")]
        assert ("shard 1: " in page, own in search) == (True, True)
        assert len((await api.get("Locks", "/api/v1/locks", shard=0))["locks"]) == 1

        # The waiter that was told "unknown" is withdrawn once its shard is back.
        remote.kill(1)
        remote.start(1)
        await api.has_waiters(name, 0)
        assert (await api.post("release", grant))["released"]


@pytest.mark.slow
async def test_a_waiter_does_not_move_to_a_cluster_that_replaces_its_shard(tmp_path):
    async with running(tmp_path, nodes=1) as (shards, api):
        remote, name = shards.shards[1], shards.name_on(1)
        old_id = (await api.get("Status", "/statusz", shard=1))["cluster_id"]
        await api.hold(name)
        waiter = asyncio.create_task(api.acquire(name, blocking=True, timeout=600))
        await api.has_waiters(name, 1)

        remote.kill(1)
        shutil.rmtree(remote.folder / "node-1")
        await asyncio.to_thread(remote.start_all)
        await remote.leader()
        new_id = (await asyncio.to_thread(remote.status, 1)).cluster_id

        def replace():
            with called(shards.shards[0]) as caller:
                assert caller.ask(Op.REPLACE_SHARD, 1, old_id, new_id, "lost")[1] == Status.OK

        await asyncio.to_thread(replace)

        assert (await waiter)["outcome"] == "unknown"
        await until(
            lambda: api.get("Status", "/statusz", shard=1), lambda s: s.get("cluster_id") == new_id
        )
        # Its withdrawal has been given up, and not sent to a cluster in which its session's ID is another's.
        gauge = "raftlock_http_withdrawals_in_progress 0"
        await until(
            lambda: asyncio.to_thread(shards.shards[0].get, 1, "/metrics"),
            lambda got: gauge in got[1],
        )


async def test_other_shards_are_refused_until_the_set_has_formed(tmp_path):
    shards = ShardSet(tmp_path)
    (own, late), name = shards.shards, shards.name_on(1)
    try:
        await asyncio.to_thread(own.start_all)
        await own.leader()
        async with aiohttp.ClientSession() as session:
            api = Api(session, own.http(1))
            await until(lambda: api.get("Status", "/statusz"), lambda status: "id" in status)
            problem = await api.acquire(name)

            await asyncio.to_thread(late.start_all)
            await asyncio.to_thread(shards.wait_until_joined)
            await api.hold(name)
    finally:
        shards.stop_all()

    assert (problem["status"], problem["outcome"]) == (503, "not_taken")
    assert problem["detail"].startswith("shard 1: the set of shards has not formed")


async def test_a_shard_is_found_after_all_its_members_have_changed(tmp_path):
    async with running(tmp_path, nodes=1) as (shards, api):
        remote = shards.shards[1]
        grant = await api.hold(shards.name_on(1))

        def move():
            remote.start(2)
            wait_until(lambda: "listening" in log_of(remote, 2))
            with Client(remote.endpoint(1)) as whole:
                client = whole.shard(1)
                new = {"incarnation": client.identify_node(remote.peer(2)).incarnation}
                addresses = {"peer_address": remote.peer(2), "client_address": remote.endpoint(2)}
                client.add_member(2, **new, **addresses, reason="move")
                wait_until(lambda: all(one.behind == 0 for one in client.members().members))
                client.promote_member(2, **new, reason="move")
                old = client.members().members[0].incarnation
                client.remove_member(1, incarnation=old, reason="move")

        await asyncio.to_thread(move)

        # The removed node still runs, and accepts links.
        assert (await api.post("release", grant))["released"]
        assert await linked_node(api) == 2
