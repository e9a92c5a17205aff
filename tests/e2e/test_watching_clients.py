"""Watches and elections of both Python clients, on real nodes."""

import asyncio
import gc
import itertools
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftlock.client import (
    AsyncClient,
    Client,
    Leader,
    Lock,
    LockLost,
    NotAcquired,
    SyncLock,
    Unavailable,
)
from raftlock.client.core.watch import BACKLOG_MAX
from raftlock.client.observe.election import VALUE_SIZE_MAX
from raftlock_wire.limits import SHORT_WAIT_MS_MAX
from tests.e2e.conftest import free_ports
from tests.e2e.test_cli import CommandLine

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("watching")]


@pytest.fixture
def client(steady):
    with Client(steady.endpoints, owner="me") as client:
        yield client


def take(changes, count):
    return list(itertools.islice(changes, count))


def until(condition):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.01)


def synced(watch):
    """Read a watch's start, and return its holders."""
    return list(itertools.takewhile(lambda change: change.kind != "synced", watch))[1:]


def has_connection(client):
    return bool(client._engine.client._watches.lines.by_shard)


@pytest.mark.smoke
def test_a_watch_begins_with_the_holders_and_resumes_from_a_cursor(client):
    before = client.acquire("life:a", metadata={"k": "v"})
    # Any node serves a watch, and a follower may not have the grant yet.
    watch = client.watch(prefix="life:")
    seen = take(watch, 3)
    assert (seen[0].kind, seen[0].cause) == ("reset", "start")
    (first,) = [change for change in seen if change.token]
    assert (first.token, first.owner, first.metadata) == (before.token, "me", {"k": "v"})
    cursor = watch.cursor

    client.acquire("lifeless").release()
    both = client.acquire(["life:b", "life:c"], limit=4, weight=2)
    client.force_release("life:c", both.token, reason="test", now=True)
    before.release()
    changes = take(watch, 5)

    assert [(c.kind, c.resource, c.token, c.cause, c.weight, c.limit) for c in changes] == [
        ("granted", "life:b", both.token, "", 2, 4),
        ("granted", "life:c", both.token, "", 2, 4),
        ("ended", "life:b", both.token, "forced", 2, 4),
        ("ended", "life:c", both.token, "forced", 2, 4),
        ("ended", "life:a", before.token, "released", 1, 1),
    ]
    assert take(client.watch(prefix="life:", cursor=cursor), 5) == changes
    assert take(client.watch(prefix="life:", cursor=changes[0].cursor), 4) == changes[1:]
    foreign = next(client.watch("life:a", cursor="another-cluster:5:0"))
    assert (foreign.kind, foreign.cause) == ("reset", "unknown")


async def test_no_change_is_lost_or_repeated_when_the_node_of_a_watch_dies(cluster):
    """Under load, twice: first the leader, which is the only node that the reader is told of."""
    tokens = {f"job:{number}": [] for number in range(4)}
    stop = False

    async def work(client, name):
        while not stop:
            async with client.lock(name, wait=60) as lock:
                tokens[name].append(lock.token)

    async with (
        AsyncClient(cluster.endpoints, request_timeout=60, session_ttl=60) as writer,
        AsyncClient(cluster.endpoint(await cluster.leader()), request_timeout=60) as reader,
        asyncio.timeout(100),
    ):
        watch = reader.watch(prefix="job:")
        assert [(await anext(watch)).kind for _ in range(2)] == ["reset", "synced"]
        workers = [asyncio.create_task(work(writer, name)) for name in tokens]
        core, _ = reader._watches.lines.by_shard[0]
        seen, killed = [], []
        for _ in range(2):
            seen += [await anext(watch) for _ in range(100)]
            killed.append(core.node_id)
            cluster.kill(core.node_id)
            while not watch.connected or core.node_id == killed[-1]:
                seen.append(await anext(watch))
            cluster.start(killed[-1])
        stop = True
        await asyncio.gather(*workers)
        await writer.acquire("job:last")
        while (change := await anext(watch)).resource != "job:last":
            seen.append(change)

    assert len(set(killed)) == 2
    assert {change.resource for change in seen} == set(tokens)
    for name, granted in tokens.items():
        expected = [(kind, token) for token in granted for kind in ("granted", "ended")]
        assert [(c.kind, c.token) for c in seen if c.resource == name] == expected


async def test_a_slow_reader_has_a_bounded_backlog_and_misses_nothing(steady):
    names = [f"flood:{number}" for number in range(64)]
    async with AsyncClient(steady.endpoints) as client, asyncio.timeout(60):
        slow, quick = client.watch(prefix="flood:"), client.watch("flood:0")
        for watch in (slow, slow, quick, quick):
            await anext(watch)
        for _ in range(40):
            async with client.lock(names):
                pass
        kinds = [(await anext(quick)).kind for _ in range(80)]

        assert kinds == ["granted", "ended"] * 40
        assert len(slow._feed.changes.backlog) <= 2 * BACKLOG_MAX
        assert [(await anext(slow)).resource for _ in range(80 * 64)] == names * 80


def test_every_way_out_closes_the_watch_and_leaves_the_locks_alone(client):
    lock = client.acquire("kept", ttl=30)
    gc.disable()
    try:
        for _ in client.watch("out"):
            assert has_connection(client)
            break
        until(lambda: not has_connection(client))
        for _ in client.election("out").observe():
            break
        until(lambda: not has_connection(client))
    finally:
        gc.enable()

    with client.watch("out") as watch:
        next(watch)
    assert list(watch) == []

    with ThreadPoolExecutor() as pool:
        watch = client.watch("out")
        synced(watch)
        rest = pool.submit(list, watch)
        watch.close()
        assert rest.result(60) == []
        until(lambda: not has_connection(client))
        assert (lock.held, client.check("kept", lock.token)) == (True, True)

        watch = client.watch("out")
        synced(watch)
        rest = pool.submit(list, watch)
        client.close()
        assert rest.result(60) == []


def test_a_watch_can_be_read_on_after_ctrl_c(client):
    watch = client.watch("interrupted")
    synced(watch)
    timer = threading.Timer(0.1, os.kill, (os.getpid(), signal.SIGINT))
    with pytest.raises(KeyboardInterrupt):  # noqa: PT012 - the signal may come at once
        timer.start()
        next(watch)
    timer.join()
    lock = client.acquire("interrupted")

    assert next(watch).token == lock.token


def test_a_watch_that_reaches_no_node_says_so():
    endpoint = f"127.0.0.1:{free_ports(1)[0]}"
    with (
        Client(endpoint, request_timeout=0.3) as client,
        pytest.raises(Unavailable, match=endpoint),
    ):
        next(client.watch("x"))


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda client: client.watch(), "either a name or a prefix"),
        (lambda client: client.watch("a", prefix="b"), "either a name or a prefix"),
        (lambda client: client.watch(""), "resource"),
        (lambda client: client.watch(prefix="é" * 257), "prefix: must be 0 to 512 bytes"),
        (lambda client: client.watch(prefix=b"a"), "prefix: b'a' is not a string"),
        (lambda client: client.watch("a", cursor="12"), "cursor: '12' is not CLUSTER:INDEX"),
        (lambda client: client.election(""), "resource"),
        (lambda client: client.election("e").campaign(8080), "value: 8080 is not a string"),
        (lambda client: client.election("e").campaign("é" * 501), "value: 1002 bytes, .* 1000"),
    ],
)
def test_bad_arguments_are_named(client, call, words):
    with pytest.raises(ValueError, match=words):
        call(client)


@pytest.mark.smoke
def test_an_election(client, steady):
    election = client.election("chief")
    leaders = election.observe()
    assert (election.leader(), next(leaders)) == (None, None)

    def rival():
        with election.campaign("b", owner="rival") as term:
            return term.token

    with ThreadPoolExecutor() as pool, election.campaign("a") as term:
        assert isinstance(term, SyncLock)
        with Client(steady.endpoints) as other, pytest.raises(NotAcquired):
            other.election("chief").campaign("impatient", wait=0).__enter__()
        heir = pool.submit(rival)
        until(lambda: client.get("chief").waiters == 1)
        term.proclaim("x" * VALUE_SIZE_MAX)
        proclaimed = election.leader()

    assert proclaimed == Leader(value="x" * VALUE_SIZE_MAX, owner="me", token=term.token)
    assert take(leaders, 5) == [
        Leader(value="a", owner="me", token=term.token),
        proclaimed,
        None,
        Leader(value="b", owner="rival", token=heir.result()),
        None,
    ]
    with pytest.raises(LockLost):
        term.proclaim("too late")


async def test_a_candidate_that_died_during_a_long_wait_is_never_the_leader(steady):
    async with AsyncClient(steady.endpoints, owner="me") as client, asyncio.timeout(60):
        election = client.election("throne")
        async with election.campaign("first") as term:
            assert isinstance(term, Lock)
            await term.proclaim("still first")
            leaders, changes = election.observe(), client.watch("throne")
            await anext(changes)
            while await anext(leaders) != await election.leader():
                pass
            with CommandLine(steady).start("elect", "throne", "ghost", "--", "true") as ghost:
                while (await client.get("throne")).waiters == 0:
                    await asyncio.sleep(0.01)
                ghost.kill()
            await asyncio.sleep(SHORT_WAIT_MS_MAX / 1_000)
        while (offer := await anext(changes)).kind != "offered":
            pass
        assert (await election.leader(), offer.metadata) == (None, {"value": "ghost"})
        await client.force_release("throne", offer.token, reason="test")
        assert await election.leader() is None
        await client.force_release("throne", offer.token, reason="test", now=True)

        async with election.campaign("second") as term:
            second = Leader(value="second", owner="me", token=term.token)
            assert [await anext(leaders) for _ in range(2)] == [None, second]
        await leaders.aclose()
