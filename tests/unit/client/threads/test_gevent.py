"""Client in a process that gevent has patched, as Gunicorn's and Celery's gevent workers are."""

import contextlib
from collections.abc import Iterator

import pytest

from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode
from tests.unit.client.programs import output_of, run_program

pytestmark = pytest.mark.slow
PATCH = "import gevent.monkey; gevent.monkey.patch_all()\n"


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """A node that grants everything."""
    with contextlib.closing(FakeNode()) as running:
        yield running


PRELOADED = """
    import os, warnings
    warnings.simplefilter("ignore")
    client.check("a", 1)
    if pid := os.fork():
        os._exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    import gevent.monkey; gevent.monkey.patch_all()
"""


@pytest.mark.parametrize(
    ("prelude", "later"), [(PATCH, ""), ("", PRELOADED)], ids=["patched first", "preloaded"]
)
def test_the_program_sees_no_event_loop_and_may_have_two_clients(
    node: FakeNode, prelude: str, later: str
) -> None:
    """Django refuses its ORM where a loop is running. `gunicorn --preload` patches its workers after the fork."""
    program = f"""
    import asyncio
    client = Client(NODE.replace("127.0.0.1", "localhost"))
    {later}
    with client, Client(NODE) as other, client.lock("a") as a, other.lock("b") as b:
        print(a.held, b.held, asyncio._get_running_loop())
    """

    assert output_of(node, program, prelude=prelude) == "True True None"


def test_greenlets_run_while_one_waits_and_a_timeout_withdraws_it(node: FakeNode) -> None:
    """A wait blocks its own greenlet only."""
    node.queues = True
    program = """
        with Client(NODE) as client:
            waiting = gevent.spawn(client.acquire, "a", wait=3600)
            while not all(gevent.pool.Pool().map(lambda n: client.check("b", n), range(1, 200))):
                pass
            waiting.kill()
            print(waiting.dead)
    """

    assert output_of(node, program, prelude=PATCH + "import gevent.pool") == "True"
    assert len(node.seen(Op.CANCEL)) == 1


def test_a_lock_is_renewed_while_a_greenlet_keeps_the_cpu(node: FakeNode) -> None:
    """The program never yields here: its deadline moves all the same."""
    program = """
        with Client(NODE) as client, client.lock("a", ttl=3) as lock:
            least = lock.remaining
            while 0 < (left := lock.remaining) <= least:
                least = left
            print(lock.held)
    """

    assert output_of(node, program, prelude=PATCH) == "True"


def test_a_callback_can_kill_the_greenlet_that_lost_its_lock(node: FakeNode) -> None:
    """Greenlets can be killed from their own thread only. Waiting for `lost` without a timeout is no deadlock to gevent."""
    program = """
        with Client(NODE) as client:
            lock = client.acquire("a", ttl=0.5, renew=False)
            work = gevent.spawn(gevent.sleep, 3600)
            lock.on_lost(lambda _: work.kill())
            work.join()
            print(lock.lost.wait(), client.acquire("b", ttl=0.5, renew=False).lost.wait())
    """

    assert output_of(node, program, prelude=PATCH) == "True True"


def test_a_forked_worker_has_a_connection_of_its_own(node: FakeNode) -> None:
    """The parent goes on over the one that it had."""
    program = """
        import os, warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        with Client(NODE) as client, client.lock("parent") as lock:
            if (pid := os.fork()) == 0:
                with client.lock("child") as own:
                    print(own.held, lock.held, flush=True)
                os._exit(0)
            os.waitpid(pid, 0)
            print(client.check("parent", lock.token))
    """

    assert output_of(node, program, prelude=PATCH) == "True False\nTrue"
    assert node.connections_with(Op.CHECK) == {0}


def test_closed_clients_leave_no_files_open(node: FakeNode) -> None:
    """gevent makes a hub, with files of its own, for each thread that opens a socket."""
    program = """
        import os
        counts = set()
        for _ in range(5):
            with Client(NODE) as client:
                client.check("a", 1)
            counts.add(len(os.listdir("/dev/fd")))
        print(len(counts))
    """

    assert output_of(node, program, prelude=PATCH) == "1"


def test_locks_are_left_to_expire_at_exit(node: FakeNode) -> None:
    """Any greenlet may still be working under one."""
    done = run_program(node, "client = Client(NODE); client.acquire('a', ttl=60)", prelude=PATCH)

    assert ("left to expire" in done.stderr, node.seen(Op.RELEASE)) == (True, [])


def test_a_greenlet_does_not_enter_the_block_of_another(node: FakeNode) -> None:
    """They share a thread, but re-entry is per greenlet."""
    program = """
        with Client(NODE) as client, client.lock("a") as outer:
            own = client.acquire("a", reentrant=True)
            other = gevent.spawn(client.acquire, "a", reentrant=True).get()
            print(own.token == outer.token, other.token == outer.token)
    """

    assert output_of(node, program, prelude=PATCH) == "True False"
