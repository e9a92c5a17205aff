"""How the blocks of locks end when something else goes wrong at the same time."""

import asyncio
import contextlib
import threading
import time
from collections.abc import Iterator

import pytest

from raftlock.client import AsyncClient, Client, ClientClosed, Lock, LockLost, OutcomeUnknown
from raftlock.client.core.handles import Handle, HandleState
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    running = FakeNode()
    yield running
    running.close()


def no_more_answers(node: FakeNode, client: AsyncClient) -> None:
    """Let the node fall silent, and the client give up waiting for it soon."""
    node.silent = True
    client._dispatcher.timeout_ms = 1


async def test_cancellation_propagates_through_an_unanswered_release(node: FakeNode) -> None:
    """A task cancelled inside its `with` block ends as cancelled, even if no node answers the release.

    If the failed release swallowed the cancellation, the worker would keep running.
    """

    async def body() -> None:
        async with client.lock("r", ttl=30):
            no_more_answers(node, client)
            inside.set()
            await asyncio.Event().wait()

    inside = asyncio.Event()
    client = AsyncClient([node.endpoint])
    client.start()
    task = asyncio.create_task(body())
    await inside.wait()
    task.cancel()
    await asyncio.wait({task})
    await client.close(timeout=0)

    assert task.cancelled()


async def test_successful_block_reports_an_unknown_release_outcome(node: FakeNode) -> None:
    """Without an error of the body, that of the release is raised."""
    client = AsyncClient([node.endpoint])
    client.start()
    with pytest.raises(OutcomeUnknown, match="the release of 'r'"):
        async with client.lock("r", ttl=30):
            no_more_answers(node, client)
    await client.close(timeout=0)


def test_ctrl_c_propagates_through_an_unanswered_release(node: FakeNode) -> None:
    """KeyboardInterrupt leaves the block of a thread, and no ordinary exception in its place."""

    def body() -> None:
        with client.lock("r", ttl=30):
            no_more_answers(node, client._running().client)
            raise KeyboardInterrupt

    client = Client([node.endpoint])
    with pytest.raises(KeyboardInterrupt):
        body()
    client.close(timeout=0)


async def test_a_lock_that_was_lost_before_its_caller_had_it_says_so(node: FakeNode) -> None:
    """Lost between the node's answer and the caller's turn: `lost` is set, and a callback is called at once."""
    handle = Handle(
        resource="r", token=7, owner="me", ttl_us=1, session=1, rev=1, own_deadline_us=1
    )
    handle.state = HandleState.LOST
    called: list[int] = []
    lock = Lock(AsyncClient([node.endpoint]), handle)
    lock.on_lost(lambda lost: called.append(lost.token))

    assert (lock.lost.is_set(), called) == (True, [7])


async def test_lost_event_is_set_whenever_it_is_first_accessed(node: FakeNode) -> None:
    """Before the loss or after it; and all who ask have the same one."""
    async with AsyncClient([node.endpoint]) as client:
        watched, other = [await client.acquire(name, ttl=30) for name in "ab"]
        assert watched is not None
        assert other is not None
        event = watched.lost
        assert not watched.lost.is_set()
        for lock in watched, other:
            assert lock.handle.on_lost is not None
            lock.handle.on_lost(lock.handle)

    assert (event.is_set(), other.lost.is_set()) == (True, True)


async def test_late_release_does_not_cancel_the_task_after_the_block(node: FakeNode) -> None:
    """LockLost leaves the block, and that is all: what the task awaits next is not cancelled."""

    async def body() -> None:
        async with client.lock("r", ttl=0.1) as lock:
            while lock.held:
                time.sleep(0.01)
            lock.release_later()

    async with AsyncClient([node.endpoint]) as client:
        with pytest.raises(LockLost, match="deadline passed"):
            await body()
        await asyncio.sleep(0)


async def test_a_block_is_for_one_task_at_a_time(node: FakeNode) -> None:
    """A second task is refused before it asks for the lock, and the first one's stays held; afterwards it is free."""
    async with AsyncClient([node.endpoint]) as client:
        shared = client.lock("r", ttl=30)
        first = asyncio.create_task(shared.__aenter__())
        await asyncio.sleep(0)
        with pytest.raises(RuntimeError, match="in use"):
            await shared.__aenter__()
        lock = await first
        with pytest.raises(RuntimeError, match="in use"):
            await shared.__aenter__()
        held = lock.held
        await shared.__aexit__(None, None, None)
        async with shared as again:
            tokens = {lock.token, again.token}

    assert (held, len(tokens), len(node.seen(Op.ACQUIRE))) == (True, 2, 2)


def test_a_block_is_for_one_thread_at_a_time(node: FakeNode) -> None:
    """A second thread is refused while the first one waits for the lock; a block that was refused is free again."""
    node.queues = True

    def wait() -> None:
        with contextlib.suppress(ClientClosed):
            shared.__enter__()

    client = Client([node.endpoint])
    shared = client.lock("r", wait=60)
    waiting = threading.Thread(target=wait)
    waiting.start()
    node.wait_for(Op.ACQUIRE)
    with pytest.raises(RuntimeError, match="in use"):
        shared.__enter__()
    client.close()
    waiting.join()

    with pytest.raises(ClientClosed):
        shared.__enter__()
