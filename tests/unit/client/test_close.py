"""close() under a client's own locks: whoever holds one is told that it is lost, before anybody else can have it."""

import asyncio
import queue
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from raftlock.client import AsyncClient, Client, ClientClosed, LockLost, Unavailable
from raftlock.client.core import core as session
from raftlock.client.core import retry as asking
from raftlock.client.errors import TooManyRequests
from raftlock.transport.tls import called
from raftlock_wire.messages import Op
from tests.pem import Signer
from tests.unit.client.fake_node import FakeNode

BOTH = pytest.mark.parametrize("ttl", [None, 30.0], ids=["in the session", "own lease"])


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    running = FakeNode()
    yield running
    running.close()


@BOTH
def test_a_block_whose_client_was_closed_lost_its_lock(node: FakeNode, ttl: float | None) -> None:
    """`lost` is set, the callback is called, and the block ends with LockLost, which says why."""
    called: queue.SimpleQueue[int] = queue.SimpleQueue()
    told: list[object] = []
    client = Client([node.endpoint])

    def body() -> None:
        with client.lock("r", ttl=ttl) as lock:
            lock.on_lost(lambda lost: called.put(lost.token))
            client.close()
            told.extend([lock.held, lock.lost.is_set(), called.get(timeout=60) == lock.token])

    with pytest.raises(LockLost, match="the client was closed"):
        body()

    assert told == [False, True, True]


@BOTH
async def test_closing_cancels_the_bodies(node: FakeNode, ttl: float | None) -> None:
    """The body of another task is cancelled, and LockLost leaves its block; its lease is released."""
    inside = asyncio.Event()
    lost: list[bool] = []

    async def body() -> None:
        async with client.lock("r", ttl=ttl) as lock:
            lock.on_lost(lambda it: lost.append(it.lost.is_set()))
            inside.set()
            await asyncio.Event().wait()

    client = AsyncClient([node.endpoint])
    client.start()
    task = asyncio.create_task(body())
    await inside.wait()
    await client.close(timeout=60)
    with pytest.raises(LockLost, match="the client was closed"):
        await task

    ended = (len(node.seen(Op.RELEASE)), len(node.seen(Op.CLOSE_SESSION)))
    assert (lost, ended) == ([True], (1, 1))


def test_a_lock_that_is_left_to_its_ttl_outlives_its_client(node: FakeNode) -> None:
    """It is not released and not lost by close(): the clock says when it ends."""
    with Client([node.endpoint]) as client:
        left = client.acquire("r", ttl=3_600, renew=False)
        assert left is not None
    held = left.held

    assert (held, left.lost.is_set(), node.seen(Op.RELEASE)) == (True, False, [])


async def test_closed_client_does_not_report_a_successful_release(node: FakeNode) -> None:
    """Nothing goes out any more: the lock is held until its ttl is over, and no timer runs on for it."""
    async with AsyncClient([node.endpoint]) as client:
        left = await client.acquire("r", ttl=3_600, renew=False)
        assert left is not None
    left.release_later()

    assert (left.held, node.seen(Op.RELEASE)) == (True, [])
    assert not client._router.first.link._alarm.is_set


async def test_a_body_may_close_its_own_client(node: FakeNode) -> None:
    """Its block ends with LockLost; the release and the end of the session are asked to their answers all the same."""

    async def body() -> None:
        async with client, client.lock("r", ttl=30):
            await client.close(timeout=60)

    client = AsyncClient([node.endpoint])
    with pytest.raises(LockLost, match="the client was closed"):
        await body()

    task = asyncio.current_task()
    assert task is not None
    assert task.cancelling() == 0
    assert (len(node.seen(Op.RELEASE)), len(node.seen(Op.CLOSE_SESSION))) == (1, 1)


async def test_closing_waits_for_the_next_connection(node: FakeNode) -> None:
    """`close()` during a failover releases the locks over the next connection, instead of leaving them until their TTL."""
    client = AsyncClient([node.endpoint])
    client.start()
    assert await client.acquire("r", ttl=3_600) is not None
    node.hang_up()
    while client._router.first.link.wire is not None:
        await asyncio.sleep(0)
    await client.close(timeout=60)

    assert (len(node.seen(Op.RELEASE)), len(node.seen(Op.CLOSE_SESSION))) == (1, 1)


async def test_a_lock_that_was_released_in_time_is_not_lost_by_close(node: FakeNode) -> None:
    """What its holder gave back is no loss: nobody is called."""
    lost: list[int] = []
    async with AsyncClient([node.endpoint]) as client:
        lock = await client.acquire("r", ttl=30)
        assert lock is not None
        lock.on_lost(lambda it: lost.append(it.token))
        await lock.release()

    assert (lost, lock.lost.is_set(), lock.overtaken) == ([], False, False)


async def test_pending_calls_fail_on_close(node: FakeNode) -> None:
    """A question without an answer, and an acquire in its queue, end with ClientClosed: nobody waits for ever."""
    client = AsyncClient([node.endpoint])
    client.start()
    node.queues = True
    acquiring = asyncio.create_task(client.acquire("r", wait=600))
    await asyncio.to_thread(node.wait_for, Op.ACQUIRE)
    node.silent = True
    asking = asyncio.create_task(client.check("r", 1))
    await asyncio.to_thread(node.wait_for, Op.CHECK)
    await client.close(timeout=0)

    got = await asyncio.gather(acquiring, asking, return_exceptions=True)
    assert [type(one) for one in got] == [ClientClosed, ClientClosed]


async def test_unsent_call_leaves_no_state(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """A client with too much under way refuses the next call, perhaps for hours: nothing may pile up from it."""
    monkeypatch.setattr(asking, "REQUESTS_MAX", 0)
    monkeypatch.setattr(session, "REQUESTS_MAX", 0)
    async with AsyncClient([node.endpoint]) as client:
        with pytest.raises(TooManyRequests):
            await client.check("r", 1)
        with pytest.raises(TooManyRequests):
            await client.acquire("r")

        assert not client._dispatcher.waiting._calls


async def test_a_closed_client_says_that_it_is_closed(node: FakeNode) -> None:
    """Every later use raises ClientClosed, also start(); closing again does nothing."""
    client = AsyncClient([node.endpoint])
    with pytest.raises(RuntimeError, match="not started"):
        await client.get("r")
    async with client:
        await client.check("r", 1)
    await client.close()

    with pytest.raises(ClientClosed, match="the client is closed"):
        await client.get("r")
    with pytest.raises(ClientClosed, match="the client is closed"):
        await client.acquire("r")
    with pytest.raises(ClientClosed, match="the client is closed"):
        client.start()


def test_a_client_says_that_it_belongs_to_another_loop(node: FakeNode) -> None:
    """Used on a loop that did not start it, it would wait for answers that nobody reads there."""

    async def use() -> bool:
        client.start()
        return await client.check("r", 1)

    client = AsyncClient([node.endpoint])
    with asyncio.Runner() as first, asyncio.Runner() as second:
        assert first.run(use())
        for ask in (use, client.close, lambda: client.check("r", 1)):
            with pytest.raises(RuntimeError, match="belongs to the event loop that started it"):
                second.run(ask())
        first.run(client.close())


def test_lock_is_a_context_manager(node: FakeNode) -> None:
    """`with` on what acquire returned releases it at the end; it has one block, and none once it is over."""
    with Client([node.endpoint]) as client:
        lock = client.acquire("r", ttl=30)
        assert lock is not None
        with lock as inside:
            held = inside.held
            with pytest.raises(RuntimeError, match="already in use by a `with` block"):
                lock.__enter__()
        with pytest.raises(RuntimeError, match="already in use by a `with` block"):
            lock.__enter__()
        over = client.acquire("r", ttl=30)
        assert over is not None
        over.release()
        with pytest.raises(LockLost, match="it was released"):
            over.__enter__()

    assert (inside, held, lock.held, len(node.seen(Op.RELEASE))) == (lock, True, False, 2)


def test_the_block_of_a_lock_ends_with_its_loss(node: FakeNode) -> None:
    """As that of client.lock(): LockLost, with the error of the body as its cause."""

    def body() -> None:
        lock = client.acquire("r", ttl=30)
        assert lock is not None
        with lock:
            client.close()
            raise KeyError("x")

    client = Client([node.endpoint])
    with pytest.raises(LockLost, match="the client was closed") as caught:
        body()

    assert repr(caught.value.__cause__) == "KeyError('x')"


async def test_async_lock_is_a_context_manager(node: FakeNode) -> None:
    """It is released at the end; the body of one that is lost is cancelled; one that is over has no block."""

    async def body() -> None:
        async with lost:
            entered.set()
            await asyncio.Event().wait()

    entered = asyncio.Event()
    async with AsyncClient([node.endpoint]) as client:
        lock, lost = await client.acquire("r", ttl=30), await client.acquire("s", ttl=30)
        assert lock is not None
        assert lost is not None
        async with lock as inside:
            held = inside.held
        released = len(node.seen(Op.RELEASE))
        with pytest.raises(LockLost, match="it was released"):
            await lock.__aenter__()
        task = asyncio.create_task(body())
        await entered.wait()
    with pytest.raises(LockLost, match="the client was closed"):
        await task

    assert (inside, held, lock.held, released) == (lock, True, False, 1)


async def test_close_does_not_wait_for_the_peers_tls_shutdown(tmp_path: Path) -> None:
    """With TLS an end has two sides. One that says nothing would keep the connection of a closed client for 30 s."""
    signer = Signer(tmp_path, "s")
    context = called(*signer.sign("node", "127.0.0.1"))
    client_is_closed = threading.Event()

    def node() -> None:
        with context.wrap_socket(listening.accept()[0], server_side=True) as tls:
            client_is_closed.wait(60)
            with socket.socket(fileno=tls.detach()) as silent, suppress(ConnectionResetError):
                silent.settimeout(20)
                while silent.recv(1_000):
                    pass

    with socket.create_server(("127.0.0.1", 0)) as listening:
        ended = asyncio.create_task(asyncio.to_thread(node))
        endpoint = f"127.0.0.1:{listening.getsockname()[1]}"
        client = AsyncClient([endpoint], tls=signer.caller("ann"), request_timeout=0.5)
        client.start()
        with pytest.raises(Unavailable):
            await client.get("r")
        await client.close()
        client_is_closed.set()
        await ended
