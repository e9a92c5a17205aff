"""No block runs on without its lock: after an outer release, in a generator, or under `close()`."""

import asyncio
import concurrent.futures
import contextlib
import functools
import gc
import io
from typing import Annotated

import httpx
import pytest
from fastapi import Depends, FastAPI

from raftlock.client import AsyncClient, Client, ClientClosed, Deadlock, LockLost
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode
from tests.unit.client.programs import run_program

BOTH = pytest.mark.parametrize("ttl", [None, 30], ids=["in the session", "own lease"])


@pytest.fixture
def node():
    with contextlib.closing(FakeNode()) as running:
        yield running


@pytest.fixture
def client(node):
    with Client(node.endpoint) as running:
        yield running


@pytest.fixture
async def async_client(node):
    async with AsyncClient(node.endpoint) as running:
        yield running


def released(node):
    return [request[2] for request in node.seen(Op.RELEASE)]


async def take_away(node, lock):
    node.take_away(lock.resource, lock.token)
    await lock.lost.wait()


# Re-entry


def test_an_outer_release_waits_for_the_reentered_blocks(node, client):
    with client.lock("r") as outer:
        with client.lock("r", shared=True, reentrant=True) as inner:
            outer.release()
            with client.lock("r", reentrant=True) as innermost:
                assert innermost.token == outer.token
            with pytest.raises(Deadlock):
                client.acquire("r", wait=1)
            assert (outer.held, inner.held, released(node)) == (False, True, [])
        assert released(node) == ["r"]
    assert released(node) == ["r"]


async def test_a_reentered_block_that_outlives_the_outer_one_is_still_cancelled(node, async_client):
    async def work():
        async with contextlib.AsyncExitStack() as stack:
            async with async_client.lock("r"):
                inner = await stack.enter_async_context(async_client.lock("r", reentrant=True))
            assert released(node) == []
            node.take_away("r", inner.token)
            await asyncio.Event().wait()

    with pytest.raises(LockLost, match="taken away"):
        await work()


def test_a_reentry_is_told_when_its_grant_is_released(client):
    outer, inner = client.acquire("r", reentrant=True), client.acquire("r", reentrant=True)
    outer.release()
    assert inner.lost.is_set()

    with (
        client.lock("s") as outer,
        pytest.raises(LockLost, match="re-entered was released"),
        client.lock("s", reentrant=True),
    ):
        client.release_token("s", outer.token)


# Decorators


def steps(ran):
    ran.append("body")
    yield


async def async_steps(ran):
    ran.append("body")
    yield


async def coroutine(ran):
    ran.append("body")


class Later:
    def __init__(self, ran):
        self.ran = ran

    def __await__(self):
        return coroutine(self.ran).__await__()


LAZY = {
    "context manager": contextlib.contextmanager(steps),
    "async context manager": contextlib.asynccontextmanager(async_steps),
    "returned context manager": lambda ran: contextlib.contextmanager(steps)(ran),
    "generator": lambda ran: steps(ran),
    "async generator": lambda ran: async_steps(ran),
    "generator expression": lambda ran: (ran.append(step) for step in "ab"),
    "map": lambda ran: map(ran.append, "ab"),
    "coroutine": lambda ran: coroutine(ran),
    "wrapped generator": functools.wraps(steps)(lambda ran: enumerate(steps(ran))),
    "future": lambda _: concurrent.futures.Future(),
}


@pytest.mark.parametrize("function", [*LAZY.values(), lambda ran: Later(ran)], ids=[*LAZY, "await"])
def test_decorator_refuses_deferred_work(node, client, function):
    ran = []
    with pytest.raises(TypeError, match="would run after the lock is released"):
        client.lock("r")(function)(ran)
    assert (ran, released(node)) == ([], ["r"])


@pytest.mark.parametrize(
    "function", [coroutine, async_steps, lambda ran: asyncio.create_task(coroutine(ran))]
)
async def test_async_decorator_refuses_deferred_work(async_client, function):
    @async_client.lock("r")
    async def job(ran):
        return function(ran)

    ran = []
    with pytest.raises(TypeError, match="would run after the lock is released"):
        await job(ran)
    assert ran == []


def test_decorator_accepts_completed_work(client):
    ran = []
    listed = functools.wraps(steps)(lambda: list(steps(ran)))
    awaited = functools.wraps(coroutine)(lambda: asyncio.run(coroutine(ran)))
    results = [client.lock("r")(each)() for each in (listed, awaited, lambda: io.StringIO("text"))]

    assert (ran, results[:2], results[2].read()) == (["body", "body"], [[None], None], "text")


# Generators


async def rows(client, ran, pause=None):
    async with client.lock("r") as lock:
        while True:
            yield lock
            ran.append("step")
            if pause is not None:
                await pause()


@pytest.mark.parametrize("step", [lambda step: step, asyncio.ensure_future], ids=["here", "task"])
async def test_a_loss_is_raised_where_a_generator_is_paused(node, async_client, step):
    """Its consumer is outside the block, so it is not cancelled."""
    ran = []
    stream = rows(async_client, ran)
    await take_away(node, await step(anext(stream)))
    await asyncio.sleep(0)
    with pytest.raises(LockLost, match="taken away"):
        await step(anext(stream))

    assert (ran, asyncio.current_task().cancelling()) == ([], 0)


async def test_a_loss_cancels_the_task_that_is_running_the_generator(node, async_client):
    stream = rows(async_client, [], asyncio.Event().wait)
    lock = await anext(stream)
    task = asyncio.ensure_future(anext(stream))
    await asyncio.sleep(0)
    await take_away(node, lock)
    with pytest.raises(LockLost, match="taken away"):
        await task

    assert (task.cancelling(), asyncio.current_task().cancelling()) == (0, 0)


async def test_a_loss_stops_only_its_own_call_of_a_generator(node, async_client):
    lost, kept = rows(async_client, []), rows(async_client, [])
    await anext(kept)
    await take_away(node, await anext(lost))

    assert (await anext(kept)).held
    for stream in (lost, kept):
        await stream.aclose()


async def test_a_loss_stops_a_generator_that_holds_the_lock_indirectly(node, async_client):
    @contextlib.asynccontextmanager
    async def transaction():
        async with async_client.lock("r") as lock:
            yield lock

    async def stream():
        async with contextlib.AsyncExitStack() as stack:
            yield await stack.enter_async_context(transaction())
            pytest.fail("it ran without the lock")

    await take_away(node, await anext(generator := stream()))
    with pytest.raises(LockLost):
        await anext(generator)


async def test_a_paused_generator_encloses_no_wait(node, async_client):
    async for _ in rows(async_client, []):
        break
    async with async_client.lock("r", wait=5):
        gc.collect()
        await asyncio.to_thread(node.wait_for, Op.RELEASE)

    assert node.seen(Op.ACQUIRE_CLAIMS) == []


def test_a_generator_encloses_only_the_waits_that_it_makes(node, client):
    def stream():
        with client.lock("r") as lock:
            yield lock.token
            client.acquire("own", wait=1)
            client.acquire("r", wait=1)

    token = next(generator := stream())
    with client.lock("r", reentrant=True) as again:
        assert again.token == token
    client.acquire("r", wait=1)
    with pytest.raises(Deadlock):
        next(generator)

    assert [(r[5][0][0], r[10]) for r in node.seen(Op.ACQUIRE_CLAIMS)] == [("own", (("r", token),))]


async def test_a_generator_that_another_task_runs_is_not_reentered(async_client):
    resume = asyncio.Event()
    stream = rows(async_client, [], resume.wait)
    theirs = await anext(stream)
    task = asyncio.ensure_future(anext(stream))
    await asyncio.sleep(0)
    async with async_client.lock("r", reentrant=True) as ours:
        assert ours.token != theirs.token
    resume.set()
    await task
    await stream.aclose()


async def test_a_context_manager_encloses_and_cancels_its_body(node, async_client):
    @contextlib.asynccontextmanager
    async def transaction():
        async with async_client.lock("r") as lock:
            yield lock

    async def work():
        async with transaction() as lock:
            with pytest.raises(Deadlock):
                await async_client.acquire("r", wait=1)
            node.take_away("r", lock.token)
            await asyncio.Event().wait()

    with pytest.raises(LockLost, match="taken away"):
        await work()


async def test_fastapi_dependencies_hold_their_locks_for_the_request(node, async_client, client):
    app = FastAPI()

    async def in_task():
        async with async_client.lock("task") as lock:
            yield lock

    def in_thread():
        with client.lock("thread") as lock:
            yield lock

    @app.get("/")
    async def handle(
        first: Annotated[object, Depends(in_task)],
        second: Annotated[object, Depends(in_thread)],
        lose: bool = False,
    ):
        if lose:
            node.take_away("task", first.token)
            await asyncio.Event().wait()
        return [first.held, second.held]

    await async_client.check("first connection", 1)
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app") as http:
        assert (await http.get("/")).json() == [True, True]
        assert released(node) == ["thread", "task"]
        with pytest.raises(LockLost, match="taken away"):
            await http.get("/?lose=1")


# Closing


@BOTH
@pytest.mark.parametrize("take", ["lock", "acquire"])
def test_close_keeps_a_lock_until_its_block_ends(node, client, ttl, take):
    def work():
        with getattr(client, take)("in use", ttl=ttl) as lock:
            client.close(timeout=60)
            assert (lock.lost.is_set(), idle.lost.is_set()) == (True, True)
            assert (released(node), node.seen(Op.CLOSE_SESSION)) == (["idle"], [])

    idle = client.acquire("idle", ttl=ttl)
    with pytest.raises(LockLost, match="the client was closed") as caught:
        work()
    node.wait_for_end(0)

    assert caught.value.__cause__ is None
    assert (released(node), len(node.seen(Op.CLOSE_SESSION))) == (["idle", "in use"], 1)


@BOTH
async def test_close_renews_a_lock_while_its_block_cleans_up(node, async_client, ttl):
    async def work():
        async with async_client.lock("r", ttl=ttl and 3):
            try:
                inside.set()
                await asyncio.Event().wait()
            finally:
                await cleaned.wait()

    inside, cleaned = asyncio.Event(), asyncio.Event()
    task = asyncio.create_task(work())
    await inside.wait()
    node.queues = True
    waiting = asyncio.create_task(async_client.acquire("s", wait=600))
    await asyncio.to_thread(node.wait_for, Op.ACQUIRE, 2)
    await async_client.close(timeout=0)
    with pytest.raises(ClientClosed):
        await waiting
    await asyncio.to_thread(node.wait_for, Op.CANCEL)
    renewal = Op.RENEW if ttl else Op.KEEP_ALIVE
    await asyncio.to_thread(node.wait_for, renewal, len(node.seen(renewal)) + 1)
    assert released(node) == node.seen(Op.CLOSE_SESSION) == []

    cleaned.set()
    with pytest.raises(LockLost, match="the client was closed"):
        await task
    await async_client.close(timeout=60)
    assert (released(node), len(node.seen(Op.CLOSE_SESSION))) == (["r"], 1)


def test_the_exit_of_a_program_releases_no_lock_under_a_block(node):
    """A paused generator still runs its cleanup, after the exit handlers."""
    program = """
        client = Client(NODE)
        def rows():
            with client.lock("in use"):
                yield
        next(paused := rows())
        client.acquire("idle")
    """
    done = run_program(node, program)

    assert (done.returncode, released(node), node.seen(Op.CLOSE_SESSION)) == (0, ["idle"], [])
    assert "ResourceWarning: unclosed raftlock Client at exit" in done.stderr


def test_a_program_that_exits_right_after_its_last_block_releases_the_lock(node):
    program = """
        import contextlib
        client = Client(NODE)
        with contextlib.suppress(Exception), client.lock("r"):
            client.close()
    """

    assert (run_program(node, program).stderr, released(node)) == ("", ["r"])
