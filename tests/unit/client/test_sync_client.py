"""Client on a real socket, against a node that does as it is told: threads, losses, interrupts, forks."""

import asyncio
import math
import os
import queue
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from unittest.mock import Mock

import pytest

from raftlock.client import (
    AsyncClient,
    Client,
    ClientClosed,
    LockLost,
    OutcomeUnknown,
    SyncLock,
    Unavailable,
    listing,
)
from raftlock.client.clock import client_now_us
from raftlock.client.threads.callbacks import Callbacks
from raftlock.client.threads.latch import Latch
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.client.fake_node import FakeNode

RENEWED_S = 6.0
"""The ttl of locks that must not be lost: a machine that stalls for less than two thirds of it changes nothing."""
forks = pytest.mark.skipif(not hasattr(os, "fork"), reason="this system does not fork")


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    running = FakeNode()
    yield running
    running.close()


@pytest.fixture
def client(node: FakeNode) -> Iterator[Client]:
    """A client of it."""
    with Client([node.endpoint], owner="me") as running:
        yield running
        node.silent = False


def in_thread(function: Callable[[], object]) -> tuple[threading.Thread, list[object]]:
    """Run a function in a thread, and keep what it returns or raises."""
    got: list[object] = []

    def run() -> None:
        try:
            got.append(function())
        except Exception as error:  # noqa: BLE001 - the test looks at it
            got.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    return thread, got


forks = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
"""Python warns of a fork beside threads. Programs do it all the same, and the client must bear it."""


def in_fork(function: Callable[[], object]) -> str:
    """Run a function in a forked child. Return what it returns, as text."""
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        text = "nothing"
        try:
            text = repr(function())
        except BaseException as error:  # noqa: BLE001 - nothing of the child may reach the parent's tests
            text = repr(error)
        finally:
            os.write(writer, text.encode())
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader) as stream:
        text = stream.read()
    os.waitpid(pid, 0)
    return text


def test_it_renews_while_its_user_is_busy(client: Client, node: FakeNode) -> None:
    """A lock is renewed by the client's own thread: its user calls nothing meanwhile."""
    with client.lock("r", ttl=RENEWED_S) as lock:
        node.wait_for(Op.RENEW, 3)

        assert (lock.held, lock.lost.is_set()) == (True, False)
    assert [r[2:] for r in node.seen(Op.RELEASE)] == [("r", lock.token)]


def test_a_lock_is_lost_at_its_deadline_and_the_block_says_so(
    client: Client, node: FakeNode
) -> None:
    """With no answer the lock is lost at the deadline; the body goes on, and its end raises LockLost."""
    began = time.monotonic()
    after: list[object] = []

    def body() -> None:
        with client.lock("r", ttl=3) as lock:
            node.silent = True
            lock.lost.wait(60)
            after.append(time.monotonic() - began >= 2.9)
            after.append((lock.held, lock.remaining, lock.lost.is_set()))

    with pytest.raises(LockLost, match="deadline passed"):
        body()

    assert after == [True, (False, 0.0, True)]


def test_the_clock_decides_when_the_clients_thread_is_stuck(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A lock past its deadline is not believed and its block raises LockLost, though the renewing thread hangs."""
    hangs, go_on = threading.Event(), threading.Event()

    async def hang(_: AsyncClient) -> None:
        hangs.set()
        go_on.wait(60)

    def body() -> None:
        with client.lock("r", ttl=30) as lock:
            threads.append(in_thread(lambda: client._ask(hang))[0])
            hangs.wait(60)
            told.append(lock.held)
            later_us = client_now_us() + 30_000_000
            monkeypatch.setattr("raftlock.client.locking.lock.client_now_us", lambda: later_us)
            told.extend([lock.held, lock.lost.is_set()])

    threads: list[threading.Thread] = []
    told: list[bool] = []
    with pytest.raises(LockLost, match="deadline passed"):
        body()
    go_on.set()
    threads[0].join()

    assert told == [True, False, False]


def test_an_error_of_the_body_is_the_cause_of_its_loss(client: Client, node: FakeNode) -> None:
    """A body that fails after it lost its lock raises LockLost with its own error as the cause."""

    def body() -> None:
        with client.lock("r", ttl=30) as lock:
            node.take_away("r", lock.token)
            lock.lost.wait(60)
            raise KeyError("x")

    with pytest.raises(LockLost) as caught:
        body()

    assert repr(caught.value.__cause__) == "KeyError('x')"


def test_body_error_propagates_and_releases_the_lock(client: Client, node: FakeNode) -> None:
    """A body that fails while it holds the lock releases it, and its error goes through."""
    with pytest.raises(KeyError), client.lock("r"):
        raise KeyError("x")

    assert len(node.seen(Op.RELEASE)) == 1


def test_a_callback_that_blocks_holds_up_nothing(
    client: Client, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Callbacks run in a thread of their own: while one blocks the other locks are renewed; an error stops no other."""
    called, go_on = threading.Event(), threading.Event()
    news: queue.SimpleQueue[str] = queue.SimpleQueue()
    monkeypatch.setattr(threading, "excepthook", lambda hook: news.put(str(hook.exc_value)))
    doomed, kept = (
        client.acquire("doomed", ttl=30, renew=False),
        client.acquire("kept", ttl=RENEWED_S),
    )
    assert doomed is not None
    assert kept is not None

    def block(lock: SyncLock) -> None:
        called.set()
        go_on.wait(60)
        raise OSError("reported by threading.excepthook")

    doomed.on_lost(block)
    doomed.on_lost(lambda lock: news.put(lock.resource))
    node.take_away("doomed", doomed.token)
    called.wait(60)
    node.wait_for(Op.RENEW, len(node.seen(Op.RENEW)) + 2)
    held = kept.held
    go_on.set()

    assert held
    # The next callback begins in a new thread, while the old one still reports.
    assert {news.get(timeout=60), news.get(timeout=60)} == {
        "reported by threading.excepthook",
        "doomed",
    }


def test_callbacks_that_got_no_thread_are_called_with_the_next_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A system that has no thread to give once does not end all callbacks of a client."""

    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    called: queue.SimpleQueue[int] = queue.SimpleQueue()
    callbacks = Callbacks()
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        with pytest.raises(RuntimeError, match="can't start"):
            callbacks.call([lambda: called.put(1), lambda: called.put(2)])
    callbacks.call([lambda: called.put(3)])

    assert [called.get(timeout=60) for _ in range(3)] == [1, 2, 3]


def test_a_callback_on_a_lost_lock_is_called_at_once(client: Client, node: FakeNode) -> None:
    """Who listens too late is told at once, in its own thread."""
    lock = client.acquire("r", ttl=0.1, renew=False)
    assert lock is not None
    lock.lost.wait(60)
    where: list[int] = []

    lock.on_lost(lambda lost: where.append(threading.get_ident()))

    assert where == [threading.get_ident()]


def test_many_threads_share_a_client(client: Client, node: FakeNode) -> None:
    """32 threads acquire and release over one connection and one session; each gets its own token."""
    tokens: list[int] = []

    def work(number: int) -> None:
        for turn in range(20):
            with client.lock(f"r:{number}:{turn}", ttl=30) as lock:
                tokens.append(lock.token)

    threads = [in_thread(lambda n=n: work(n)) for n in range(32)]  # type: ignore[misc]
    for thread, _ in threads:
        thread.join()

    assert [got for _, got in threads] == [[None]] * 32
    assert len(set(tokens)) == 32 * 20
    assert (len(node.seen(Op.HELLO)), len(node.seen(Op.OPEN_SESSION))) == (1, 1)


def test_an_interrupted_acquire_leaves_nothing(client: Client, node: FakeNode) -> None:
    """A signal handler that raises (Ctrl-C) ends the wait at once, and the acquire is cancelled."""
    node.queues = True

    def interrupt() -> None:
        node.wait_for(Op.ACQUIRE)
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

    interrupter, _ = in_thread(interrupt)
    with pytest.raises(KeyboardInterrupt):
        client.acquire("r", wait=60)
    interrupter.join()
    node.wait_for(Op.CANCEL)

    assert [r[3:] for r in node.seen(Op.CANCEL)] == [r[3:5] for r in node.seen(Op.ACQUIRE)]


def test_lock_granted_to_an_interrupted_call_is_released(client: Client, node: FakeNode) -> None:
    """A lock that was granted, though its waiter was interrupted before it heard of that, is released."""
    granted, interrupted = threading.Event(), threading.Event()
    engine = client._running()

    async def slow() -> object:
        lock = await engine.client.acquire("r", ttl=30)
        granted.set()
        # The loop is busy: neither the grant nor the interrupt can go further before both are there.
        interrupted.wait(60)
        return lock

    def interrupt() -> None:
        granted.wait(60)
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

    interrupter, _ = in_thread(interrupt)
    with pytest.raises(KeyboardInterrupt):
        engine.run(slow, lambda lock: lock.release_later())  # type: ignore[attr-defined]
    interrupted.set()
    interrupter.join()
    node.wait_for(Op.RELEASE)

    assert len(node.seen(Op.ACQUIRE)) == 1


def test_close_ends_pending_waits(node: FakeNode) -> None:
    """close() closes the session, ends the waiting acquire of another thread, and refuses later calls."""
    client = Client([node.endpoint])
    assert client.acquire("held") is not None
    node.queues = True
    waiting, got = in_thread(lambda: client.acquire("queued", wait=60))
    node.wait_for(Op.ACQUIRE, 2)
    client.close(timeout=60)
    waiting.join()

    with pytest.raises(ClientClosed):
        client.get("r")
    assert [type(one) for one in got] == [ClientClosed]
    assert len(node.seen(Op.CLOSE_SESSION)) == 1
    client.close()


def test_wrong_arguments_are_refused_at_once() -> None:
    """What cannot be is said where it is written, not when the client is first used."""
    for arguments, problem in (
        ({"endpoints": []}, "endpoints: at least one"),
        ({"endpoints": ["here"]}, "endpoints: 'here' is not host:port"),
        ({"session_ttl": 0.5}, "session_ttl: 0.5 is outside the range of 1 to 300 seconds"),
        ({"owner": "x" * 257}, "owner"),
    ):
        with pytest.raises(ValueError, match=problem):
            Client(**arguments)  # type: ignore[arg-type]


@forks
@forks
def test_a_forked_child_has_no_lock_of_its_parent(client: Client, node: FakeNode) -> None:
    """In the child every handle is lost, its block raises LockLost, and releasing it does nothing to the parent's lock."""

    def child() -> object:
        lock.release()
        return lock.held, lock.lost.is_set(), lock.remaining, lock.overtaken, lock.why_lost

    with client.lock("r", ttl=RENEWED_S) as lock:
        text = in_fork(child)
        node.wait_for(Op.RENEW, len(node.seen(Op.RENEW)) + 2)

        assert (text, lock.held, node.seen(Op.RELEASE)) == (
            "(False, True, 0.0, True, 'this process was forked, and the lock belongs to its parent')",
            True,
            [],
        )


@forks
@forks
def test_a_forked_child_opens_its_own_session(client: Client, node: FakeNode) -> None:
    """The child's client uses a connection and session of its own; the parent's go on, untouched."""

    def child() -> object:
        with client.lock("of-the-child", ttl=30) as lock:
            return lock.held

    with client.lock("of-the-parent", ttl=RENEWED_S) as lock:
        text = in_fork(child)
        node.wait_for(Op.RENEW, len(node.seen(Op.RENEW)) + 2)
        kept = lock.held

    assert (text, kept) == ("True", True)
    assert [request[2] for request in node.seen(Op.ACQUIRE)] == [1, 2]
    assert node.connections_with(Op.OPEN_SESSION) == {0, 1}
    assert node.connections_with(Op.RENEW) == {0}


@forks
@pytest.mark.parametrize("answered", [True, False], ids=["connected", "connecting"])
@forks
def test_a_child_does_not_keep_its_parents_connection(node: FakeNode, answered: bool) -> None:
    """When the parent is done the node sees its connection end, though a forked child lives on."""
    node.silent = not answered
    client = Client([node.endpoint])
    client.start()
    node.wait_for(Op.HELLO)
    # The loop listens to a connection a moment after its first message has gone.
    client._running().run(lambda: asyncio.sleep(0))
    if answered:
        assert client.acquire("r") is not None
    hold, let_go = os.pipe()
    if (pid := os.fork()) == 0:
        os.close(let_go)
        os.read(hold, 1)
        os._exit(0)
    client.close()
    node.wait_for_end(0)
    os.close(let_go)
    os.waitpid(pid, 0)
    os.close(hold)


@forks
@forks
def test_a_fork_amid_calls_of_other_threads_does_not_block_the_child(
    client: Client, node: FakeNode
) -> None:
    """However the parent's threads stand at the fork, the child's client works."""
    stop = threading.Event()

    def busy() -> None:
        while not stop.is_set():
            client.check("r", 1)

    threads = [in_thread(busy)[0] for _ in range(4)]
    try:
        texts = [in_fork(lambda: client.check("r", 1)) for _ in range(10)]
    finally:
        stop.set()
        for thread in threads:
            thread.join()

    assert texts == ["True"] * 10


def test_a_leader_that_was_stopped_is_left_for_another_node(node: FakeNode) -> None:
    """A frozen leader accepts connections but never answers. The client probes it, leaves it, and tries another node first.

    Otherwise the client waits seconds longer than the election takes.
    """
    follower = FakeNode()
    follower.leader = node
    try:
        with Client([follower.endpoint, node.endpoint]) as client:
            # The first ones may go to the follower.
            while (before := client.check("r", 1)) and not node.seen(Op.CHECK):
                pass
            node.silent = True
            after = client.check("r", 1)
    finally:
        follower.close()

    assert (before, after) == (True, True)
    # On a busy machine it may have been asked before, too, and answered.
    assert (len(node.seen(Op.HELLO)), len(node.seen(Op.NODE_STATUS)) >= 1) == (1, True)


def test_an_acquire_that_was_never_sent_says_so() -> None:
    """Where no node listens an acquire ends as Unavailable, which names the address and why; nothing is left of it."""
    with socket.create_server(("127.0.0.1", 0)) as nobody:
        address = f"127.0.0.1:{nobody.getsockname()[1]}"
    with Client([address], request_timeout=1) as client:
        with pytest.raises(Unavailable, match=f"{address}: .*refused"):
            client.acquire("r")
        with pytest.raises(Unavailable, match=f"{address}: .*refused"):
            client.get("r")


def test_a_renewal_of_unknown_outcome_is_not_called_lost(node: FakeNode, client: Client) -> None:
    """A lease's own answer may be UNKNOWN where the request's is OK: that is no "not held" (guarantee 9)."""
    held = {}
    for status in (Status.OK, Status.NOT_HELD, Status.ENDING):
        node.renewals = status
        held[status] = client.renew_token("r", 7)

    node.renewals = Status.UNKNOWN
    with pytest.raises(OutcomeUnknown, match="it is unknown whether 'r' was renewed"):
        client.renew_token("r", 7)

    assert held == {Status.OK: True, Status.NOT_HELD: False, Status.ENDING: False}


def test_immediately_interrupted_release_is_still_sent(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client's thread has not begun with it when it hears that nobody waits: the lock would be renewed for good."""
    busy = threading.Event()

    def work() -> None:
        busy.wait(60)

    with Client([node.endpoint]) as client:
        lock = client.acquire("r", ttl=30)
        assert lock is not None
        lock._engine.post(work)
        with monkeypatch.context() as patch:
            patch.setattr(Latch, "wait", Mock(side_effect=KeyboardInterrupt))
            with pytest.raises(KeyboardInterrupt):
                lock.release()
        busy.set()
        node.wait_for(Op.RELEASE)

    assert [request[3] for request in node.seen(Op.RELEASE)] == [lock.token]


@pytest.mark.parametrize("moment", ["held", "overtaken"], ids=["at its begin", "at its end"])
def test_a_block_that_is_interrupted_at_its_edge_keeps_no_lock(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, moment: str
) -> None:
    """The lock is there, and nobody else would ever release it."""
    with Client([node.endpoint]) as client:
        with monkeypatch.context() as patch:
            patch.setattr(SyncLock, moment, property(Mock(side_effect=KeyboardInterrupt)))
            with pytest.raises(KeyboardInterrupt), client.lock("r", ttl=30):
                pass
        node.wait_for(Op.RELEASE)

    assert len(node.seen(Op.RELEASE)) == 1


def test_a_list_fetches_one_page_ahead(
    client: Client, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An empty page is not the end while it has a cursor."""
    monkeypatch.setattr(listing, "PAGE_AHEAD_AGE_MAX_S", math.inf)
    node.cursors = {"": "a", "a": "b", "b": "c"}

    for _, count in zip(client.list_pages(), (2, 3, 4, 4), strict=True):
        client.check("r", 1)  # The node answers in order.
        assert [request[4] for request in node.seen(Op.LIST)] == ["", "a", "b", "c"][:count]


def test_a_slow_reader_of_a_list_gets_a_fresh_page(
    client: Client, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listing, "PAGE_AHEAD_AGE_MAX_S", 0)
    node.cursors = {"": "a", "a": "b"}
    pages = client.list_pages()
    next(pages)
    client.check("r", 1)

    del node.cursors["a"]

    assert list(pages) == [[]]
