"""The thread that does jobs: in order, also beside a loop that never waits, and known to the system by its name."""

import asyncio
import sys
import threading
import time
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from raftlock.server.runtime import disk_thread
from raftlock.server.runtime.disk_thread import DiskThread

PATIENCE_S = 30


class NamesItself:
    """Answers a job with the job, and the name that the system has for the thread."""

    def run(self, job: int) -> Any:
        name = Path(f"/proc/self/task/{threading.get_native_id()}/comm")
        return job, name.read_text().strip() if name.exists() else ""


def results_of(jobs: int) -> list[Any]:
    async def run() -> list[Any]:
        found: list[Any] = []
        ended = asyncio.Event()

        def done(job: int, result: Any) -> None:
            found.append(result)
            if job == jobs - 1:
                ended.set()

        def failed(error: BaseException) -> None:
            found.append(error)
            ended.set()

        thread = DiskThread(NamesItself(), name="raftlock-disk", done=done, failed=failed)
        thread.start()
        for job in range(jobs):
            thread.submit(job)
        await ended.wait()
        thread.stop()
        return found

    return asyncio.run(run())


def test_jobs_come_back_in_order() -> None:
    assert [job for job, _ in results_of(100)] == list(range(100))


@pytest.mark.skipif(sys.platform != "linux", reason="threads have names there")
def test_thread_has_an_os_name() -> None:
    assert {name for _, name in results_of(3)} == {"raftlock-disk"}


async def test_yielding_loop_lets_a_job_finish() -> None:
    """With a switch interval beyond the test's end the thread never asks for the interpreter, as beside short turns."""
    runner, interval = Mock(), sys.getswitchinterval()
    thread = DiskThread[int](runner, name="raftlock-disk", done=Mock(), failed=Mock())
    sys.setswitchinterval(10 * PATIENCE_S)
    try:
        thread.start()
        thread.submit(1)
        until = time.monotonic() + PATIENCE_S
        while not runner.run.called and time.monotonic() < until:
            thread.yield_gil()
        was_run = runner.run.called
    finally:
        sys.setswitchinterval(interval)
        thread.stop()

    assert was_run


async def test_loop_yields_only_while_a_job_is_pending(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else every chore would take longer for nothing."""
    clock = Mock()
    monkeypatch.setattr(disk_thread, "time", clock)
    thread = DiskThread[int](Mock(), name="raftlock-disk", done=Mock(), failed=Mock())

    def sleeps() -> bool:
        clock.reset_mock()
        thread.yield_gil()
        return bool(clock.sleep.called)

    before = sleeps()
    thread.submit(1)
    meanwhile = sleeps()
    thread.start()
    thread.stop()

    assert (before, meanwhile, sleeps()) == (False, True, False)
