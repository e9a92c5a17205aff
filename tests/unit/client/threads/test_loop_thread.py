"""Calls into the loop's thread: no caller depends on another, even on one that is interrupted."""

import asyncio
import threading
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftlock.client.threads import calls, loop_thread
from raftlock.client.threads.latch import Latch
from raftlock.client.threads.loop_thread import LoopThread


@pytest.fixture
def loop() -> Iterator[LoopThread]:
    running = LoopThread("loop under test", ended=lambda: None)
    yield running
    running.stop()
    running.join()


async def seven() -> int:
    return 7


def test_threads_wake_each_other_and_then_the_loop(loop, monkeypatch) -> None:
    monkeypatch.setattr(calls, "RELAY_TIMEOUT_S", 3_600)
    barrier = asyncio.Barrier(8)

    with ThreadPoolExecutor(8) as pool:
        for _ in range(3):
            waits = [pool.submit(loop.run, barrier.wait) for _ in range(8)]
            assert sorted(wait.result(60) for wait in waits) == list(range(8))


def test_a_thread_that_cannot_run_holds_up_no_other(loop, monkeypatch) -> None:
    """Three calls end together. Whichever thread is woken first stays stuck until two return."""
    barrier, first, returned = asyncio.Barrier(3), threading.Lock(), threading.Semaphore(0)
    wait, passed = Latch.wait, []

    def stuck_if_first(latch: Latch, timeout: float) -> bool:
        if (over := wait(latch, timeout)) and first.acquire(blocking=False):
            passed.extend(returned.acquire(timeout=10) for _ in range(2))
        return over

    def call() -> None:
        loop.run(barrier.wait)
        returned.release()

    with monkeypatch.context() as patch, ThreadPoolExecutor(3) as pool:
        patch.setattr(Latch, "wait", stuck_if_first)
        for _ in range(3):
            pool.submit(call)

    assert passed == [True, True]


def handle_signal_before_next_wake_up(monkeypatch, handler) -> None:
    wake = asyncio.BaseEventLoop.call_soon_threadsafe

    def interrupted(*arguments, **options):
        monkeypatch.setattr(asyncio.BaseEventLoop, "call_soon_threadsafe", wake)
        handler()
        return wake(*arguments, **options)

    monkeypatch.setattr(asyncio.BaseEventLoop, "call_soon_threadsafe", interrupted)


def test_an_interrupted_wake_up_strands_nothing(loop, monkeypatch) -> None:
    """What is posted meanwhile relies on that wake-up."""
    ran = threading.Event()

    def handler() -> None:
        loop.post(ran.set)
        raise KeyboardInterrupt

    handle_signal_before_next_wake_up(monkeypatch, handler)
    with pytest.raises(KeyboardInterrupt):
        loop.post(lambda: None)

    assert ran.wait(10)


def test_a_signal_handler_may_call_in_the_middle_of_a_call(loop, monkeypatch) -> None:
    monkeypatch.setattr(loop_thread, "WAIT_SLICE_S", 0.01)
    inner = []
    handle_signal_before_next_wake_up(monkeypatch, lambda: inner.append(loop.run(seven)))

    assert (loop.run(seven), inner) == (7, [7])


def test_a_posted_function_that_fails_stops_no_other(loop, caplog) -> None:
    ran = threading.Event()

    def post_both() -> None:
        loop.post(lambda: 1 / 0)
        loop.post(ran.set)

    loop.post(post_both)

    assert ran.wait(10)
    assert "ZeroDivisionError" in caplog.text


def test_the_loop_keeps_no_result(loop) -> None:
    """A lock refers to its client, whose finalizer must run when the program drops both."""

    async def result() -> threading.Event:
        return threading.Event()

    freed = weakref.ref(loop.run(result))

    assert freed() is None
