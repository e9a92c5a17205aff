"""Clients that are not closed in the ordinary way: in a finalizer, dropped, left open at exit, or sent to a worker."""

import asyncio
import contextlib
import functools
import gc
import multiprocessing
import pickle
import ssl
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor

import pytest

from raftlock.client import AsyncClient, Client
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode
from tests.unit.client.programs import output_of, run_program


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    with contextlib.closing(FakeNode()) as running:
        yield running


@pytest.mark.parametrize("call", ["client.close", "lock.release"])
@pytest.mark.parametrize(
    "beside",
    ["", "threading.Thread(target=time.sleep, args=(3600,), daemon=True).start()"],
    ids=["alone", "beside a daemon thread"],
)
def test_a_finalizer_at_exit_does_not_hang(node: FakeNode, call: str, beside: str) -> None:
    """The client's thread no longer runs by then."""
    program = f"""
        import threading, time, warnings
        warnings.simplefilter("ignore", ResourceWarning)
        class Service:
            def __init__(self):
                self.client = Client(NODE)
                self.lock = self.client.acquire("a", ttl=60)
            def __del__(self):
                self.{call}()
                print("finalized")
        service = Service()
        {beside}
    """

    assert output_of(node, program) == "finalized"


@pytest.mark.parametrize("call", ["close", "release"])
def test_a_finalizer_on_the_clients_own_thread_releases(node: FakeNode, call: str) -> None:
    """The garbage collector runs on whichever thread allocates."""
    with Client(node.endpoint) as client:
        lock = client.acquire("a", ttl=60)
        assert lock is not None
        returned: list[None] = []
        finalizer = client.close if call == "close" else lock.release
        client._running().post(lambda: returned.append(finalizer()))
        node.wait_for(Op.RELEASE)

    assert returned == [None]


def test_a_dropped_client_warns_and_closes(node: FakeNode) -> None:
    """Not while the program has one of its locks: that still needs it."""
    lock = Client(node.endpoint).acquire("a", ttl=60, renew=False)
    assert lock is not None
    gc.collect()
    lock.change_ttl(30)

    with pytest.warns(ResourceWarning, match="unclosed raftlock Client"):  # noqa: PT031 - it may be freed on its own thread
        del lock
        node.wait_for_end(0)
    assert (len(node.seen(Op.CLOSE_SESSION)), node.seen(Op.RELEASE)) == (1, [])


def test_garbage_collection_releases_no_lock(node: FakeNode) -> None:
    """The program may be doing the protected work. The client closes when its last lock has ended."""
    with pytest.warns(ResourceWarning, match="unclosed raftlock Client"):  # noqa: PT031 - it may be freed on its own thread
        token = Client(node.endpoint).acquire("a", ttl=3).token  # type: ignore[union-attr]
        node.wait_for(Op.RENEW)
    assert node.seen(Op.RELEASE) == node.seen(Op.CLOSE_SESSION) == []

    node.take_away("a", token)
    node.wait_for_end(0)


def test_locks_are_released_at_exit_after_all_exit_handlers(node: FakeNode) -> None:
    """Also after those that were registered before the import. The end of the program calls no `on_lost`."""
    prelude = """
        import atexit
        atexit.register(lambda: print(lock.held, client.check("a", lock.token)))
    """
    program = """
        import os
        client = Client(NODE)
        lock = client.acquire("a", ttl=60)
        lock.on_lost(lambda _: os._exit(1))
        client.acquire("left", ttl=60, renew=False)
    """

    assert output_of(node, program, prelude=prelude) == "True True"
    assert [request[2] for request in node.seen(Op.RELEASE)] == ["a"]
    assert len(node.seen(Op.CLOSE_SESSION)) == 1


def test_locks_that_a_daemon_thread_may_use_are_left_to_expire(node: FakeNode) -> None:
    """Released, they could be granted to somebody else while that thread still works."""
    program = """
        import threading, time
        client = Client(NODE)
        client.acquire("a")
        threading.Thread(target=time.sleep, args=(3600,), daemon=True).start()
    """
    done = run_program(node, program)

    assert "ResourceWarning: unclosed raftlock Client at exit" in done.stderr
    assert (done.returncode, node.seen(Op.CLOSE_SESSION)) == (0, [])


def test_the_exit_of_a_forked_child_releases_nothing_of_its_parent(node: FakeNode) -> None:
    """The child runs the exit handlers too."""
    program = """
        import os, sys, warnings
        warnings.simplefilter("ignore")
        client = Client(NODE)
        lock = client.acquire("a", ttl=60)
        if (pid := os.fork()) == 0:
            sys.exit()
        os.waitpid(pid, 0)
        print(client.check("a", lock.token), flush=True)
        os._exit(0)
    """

    assert (output_of(node, program), node.seen(Op.RELEASE)) == ("True", [])


async def test_a_dropped_async_client_warns_and_closes(node: FakeNode) -> None:
    """Its task would otherwise keep the connection and the session for as long as the loop runs."""
    client = AsyncClient(node.endpoint)
    client.start()
    async with client.lock("a"):
        pass

    with pytest.warns(ResourceWarning, match="unclosed raftlock AsyncClient"):  # noqa: PT031 - freed by either
        del client
        await asyncio.sleep(0)
        gc.collect()
    await asyncio.to_thread(node.wait_for_end, 0)
    assert len(node.seen(Op.CLOSE_SESSION)) == 1


def test_an_async_client_that_outlives_its_loop_warns(node: FakeNode) -> None:
    """Nothing can be sent any more."""
    program = """
        import asyncio
        client = AsyncClient(NODE)
        async def main():
            client.start()
            await client.acquire("a")
        asyncio.run(main())
    """
    done = run_program(node, program)

    assert "ResourceWarning: unclosed raftlock AsyncClient" in done.stderr
    assert (done.returncode, "Traceback" in done.stderr) == (0, False)


def lock_in_worker(client: Client) -> bool:
    with client.lock("worker") as lock:
        return lock.held


def test_a_pool_worker_gets_a_client_of_its_own(node: FakeNode) -> None:
    """With its own owner and session, which it need not close. The parent's lock is not disturbed."""
    with (
        Client(node.endpoint) as client,
        client.lock("parent") as lock,
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool,
    ):
        held = pool.submit(lock_in_worker, client).result(60)
        node.wait_for_end(1)

        assert (held, lock.held) == (True, True)
    assert len({request[6] for request in node.seen(Op.ACQUIRE)}) == 2


def test_unpicklable_object_error_names_the_alternative(node: FakeNode) -> None:
    """A TLS context can be given as a function that makes it."""
    with Client(node.endpoint) as client, client.lock("a") as lock:
        for value, advice in (
            (lock, "pass its resource and token"),
            (AsyncClient(node.endpoint), "pass a Client"),
            (
                Client(node.endpoint, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)),
                "a function that creates one",
            ),
        ):
            with pytest.raises(TypeError, match=advice):
                pickle.dumps(value)

    made = Client(node.endpoint, tls=functools.partial(ssl.SSLContext, ssl.PROTOCOL_TLS_CLIENT))
    assert isinstance(pickle.loads(pickle.dumps(made)), Client)
