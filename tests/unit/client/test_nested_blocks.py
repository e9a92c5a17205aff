"""Blocks inside blocks: re-entry, deadlocks, what an acquire says its caller holds, and decorators."""

import asyncio
import contextlib
import contextvars
import functools
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftlock.client import AsyncClient, Claim, Client, Deadlock, LockLost, NotAcquired
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode

EXCLUSIVE, SHARED = Claim("r"), Claim("r", shared=True)


def of(limit, weight=1):
    return Claim("r", limit=limit, weight=weight)


@pytest.fixture
def client(lock_service):
    return lock_service.client(owner="me")


@pytest.fixture
async def async_client(lock_service):
    async with AsyncClient(lock_service.endpoint) as running:
        yield running


@pytest.fixture
def node():
    with contextlib.closing(FakeNode()) as running:
        yield running


@pytest.mark.parametrize(
    ("outer", "inner", "plainly", "reentrant"),
    [
        (EXCLUSIVE, EXCLUSIVE, "deadlock", "same"),
        (EXCLUSIVE, SHARED, "deadlock", "same"),
        (EXCLUSIVE, of(5, 3), "deadlock", "same"),
        (SHARED, SHARED, "new", "same"),
        (SHARED, EXCLUSIVE, "deadlock", "deadlock"),
        (SHARED, of(5), "new", "new"),
        (of(5, 3), of(5, 2), "new", "same"),
        (of(5, 3), of(5, 3), "deadlock", "same"),
        (of(5, 3), of(5, 4), "deadlock", "deadlock"),
        (of(5), of(2), "new", "new"),
        (["r", "s"], "s", "deadlock", "same"),
        ("r", ["r", "s"], "deadlock", "deadlock"),
    ],
)
def test_inner_block_reenters_deadlocks_or_gets_a_new_lock(
    client, outer, inner, plainly, reentrant
):
    def enter(**options):
        try:
            with client.lock(inner, **options) as again:
                return "same" if again.token == lock.token else "new"
        except Deadlock:
            return "deadlock"

    with client.lock(outer) as lock:
        assert (enter(), enter(reentrant=True)) == (plainly, reentrant)
        assert client.check("r", lock.token)
    assert client.list() == []


def test_a_deadlock_with_oneself_says_what_to_do(client):
    with client.lock("r") as lock:
        with pytest.raises(NotAcquired, match=r"me waits for 'r'.*pass reentrant=True") as caught:
            client.acquire("r", wait=60)
        assert client.try_acquire("r", wait=60).status is Status.DEADLOCK
        assert client.acquire("r") is None

    assert pickle.loads(pickle.dumps(caught.value)).cycle == (("r", "me", "me", lock.token),)


def test_a_block_that_has_ended_or_released_counts_no_more(client):
    with client.lock("r") as first:
        first.release()
        with client.lock("r") as second:
            pass
    with client.lock("r", reentrant=True) as third:
        assert first.token < second.token < third.token
    assert not client._running().client._nesting._inside


def test_only_the_outermost_reentrant_acquire_releases(client):
    outer, inner = client.acquire("r", reentrant=True), client.acquire("r", reentrant=True)
    inner.release()
    inner.release()
    assert (inner.held, outer.held, client.check("r", inner.token)) == (False, True, True)
    outer.release()

    assert client.get("r") is None


def test_a_lost_lock_is_not_entered_again(client, lock_service):
    outer = client.lock("r")
    outer.__enter__()
    inner = client.acquire("r", reentrant=True)
    lock_service.revoke("r")
    assert inner.lost.wait(30)
    with pytest.raises(LockLost):
        client.lock("r", reentrant=True).__enter__()
    with pytest.raises(LockLost):
        outer.__exit__(None, None, None)

    assert client.acquire("r", reentrant=True).held


async def test_a_loss_cancels_nested_blocks_once(async_client, lock_service):
    async def work():
        async with async_client.lock("r"), async_client.lock("r", reentrant=True):
            lock_service.revoke("r", reason="enough")
            await asyncio.Event().wait()

    with pytest.raises(LockLost, match="enough"):
        await work()
    assert asyncio.current_task().cancelling() == 0


def test_other_threads_do_not_inherit_a_block(client):
    with client.lock("r"), ThreadPoolExecutor(1) as pool:
        inherited = contextvars.copy_context().run
        result = pool.submit(inherited, client.try_acquire, "r", reentrant=True).result()

    assert result.status is Status.HELD


def test_a_pool_thread_does_not_keep_the_block_of_an_earlier_request(client):
    """Web frameworks enter and leave a dependency on any thread of a pool."""
    block = client.lock("r")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(contextvars.Context().run, block.__enter__).result()
        later = pool.submit(contextvars.Context().run, client.try_acquire, "r", reentrant=True)
    block.__exit__(None, None, None)

    assert later.result().status is Status.HELD


async def test_an_acquire_names_the_blocks_of_its_own_task(node):
    async with AsyncClient(node.endpoint) as client:
        await client.acquire("handle", reentrant=True)
        async with client.lock("a") as a, client.lock(["b", "c"]) as b:
            await client.acquire("own", wait=1)
            await asyncio.create_task(client.acquire("child", wait=1))
        await client.acquire("after", wait=1)

    holding = {request[5][0][0]: request[10] for request in node.seen(Op.ACQUIRE_CLAIMS)}
    assert holding == {"b": (), "own": (("b", b.token), ("a", a.token))}


def test_only_the_innermost_blocks_are_named_if_there_are_too_many(node):
    with Client(node.endpoint) as client, contextlib.ExitStack() as stack:
        for number in range(70):
            stack.enter_context(client.lock(str(number)))
        client.acquire("r", wait=1)

    (request,) = node.seen(Op.ACQUIRE_CLAIMS)
    assert {name for name, _ in request[10]} == set(map(str, range(6, 70)))


async def test_two_deadlocked_tasks_get_an_error(async_client):
    both_hold = asyncio.Barrier(2)

    async def work(first, second):
        async with async_client.lock(first):
            await both_hold.wait()
            async with async_client.lock(second, wait=30):
                return "done"

    results = await asyncio.gather(work("x", "y"), work("y", "x"), return_exceptions=True)

    assert {type(result) for result in results} == {str, Deadlock}


def test_each_call_of_a_decorated_function_takes_the_lock(client):
    both_inside = threading.Barrier(2)

    @client.lock("r", limit=2, wait=30)
    def job(number):
        """Its docstring."""
        both_inside.wait(30)
        holders = len(client.get("r").holders)
        both_inside.wait(30)
        return number, holders

    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(job, range(4))) == [(number, 2) for number in range(4)]
    assert (job.__doc__, client.get("r")) == ("Its docstring.", None)


async def test_a_decorated_coroutine_excludes_other_tasks_and_may_recurse(async_client):
    steps = []

    @async_client.lock("r", wait=30, reentrant=True)
    async def job(name, depth):
        steps.append(name)
        await asyncio.sleep(0.005)
        if depth:
            await job(name, depth - 1)

    await asyncio.gather(job("a", 2), job("b", 2))

    assert "".join(steps) == "aaabbb"


def generator():
    yield


async def async_generator():
    yield


async def coroutine():
    pass


@pytest.mark.parametrize(
    ("kind", "function", "problem"),
    [
        (Client, generator, "is a generator"),
        (Client, coroutine, "with an AsyncClient's lock"),
        (Client, functools.partial(coroutine), "with an AsyncClient's lock"),
        (Client, classmethod(print), "directly above `def`"),
        (Client, int, "is not a function"),
        (AsyncClient, async_generator, "is a generator"),
        (AsyncClient, print, "with a Client's lock"),
    ],
)
def test_a_decorator_refuses_what_it_could_not_protect(kind, function, problem):
    with pytest.raises(TypeError, match=problem):
        kind("127.0.0.1:1").lock("r")(function)


def test_a_hidden_coroutine_is_refused_instead_of_running_without_the_lock(client):
    @client.lock("r")
    def hidden():
        return coroutine()

    with pytest.raises(TypeError, match="with an AsyncClient's lock"):
        hidden()
