"""A worker thread for blocking disk I/O, so that a slow fsync never delays heartbeats."""

import asyncio
import contextlib
import queue
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

YIELD_S = 0.000_001
"""The shortest possible sleep. Linux adds 50 us of timer slack, which is enough for a waiting thread to wake."""


class Runner[JobT](Protocol):
    """Executes the jobs of a `DiskThread`."""

    def run(self, job: JobT) -> Any:
        """Run one job and return its result. Any exception ends the process."""


class DiskThread[JobT]:
    """Runs jobs in order, off the event loop. The replica bounds how many are queued."""

    def __init__(
        self,
        runner: Runner[JobT],
        *,
        name: str,
        done: Callable[[JobT, Any], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._runner = runner
        self._done = done
        self._failed = failed
        self._jobs: queue.SimpleQueue[JobT | None] = queue.SimpleQueue()
        self._submitted = 0
        self._finished = 0
        """Written only by the worker thread."""
        self._loop = asyncio.get_running_loop()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def submit(self, job: JobT) -> None:
        """Queue a job. `done` is called with its result on the event loop."""
        self._submitted += 1
        self._jobs.put(job)

    def yield_gil(self) -> None:
        """Sleep briefly if the thread has a job, so that a busy event loop cannot starve it of the GIL.

        A thread that waits for the GIL forces a switch only after a whole switch interval, and CPython (`take_gil`) restarts
        that wait whenever the GIL is released. The loop releases it between two iterations, but takes it back before the
        thread has woken up. So back-to-back iterations shorter than the interval would block a log write, and with it every
        commit, for as long as they continue. A shorter interval only moves the threshold; a real sleep hands the GIL over.
        """
        if self._finished < self._submitted:
            time.sleep(YIELD_S)

    def stop(self) -> None:
        """Finish the queued jobs and stop the thread."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        self._set_os_name()
        while (job := self._jobs.get()) is not None:
            try:
                result = self._runner.run(job)
            except BaseException as error:  # noqa: BLE001 - after a failed write or fsync the disk's state is unknown
                self._loop.call_soon_threadsafe(self._failed, error)
                return
            self._finished += 1
            self._loop.call_soon_threadsafe(self._done, job, result)

    def _set_os_name(self) -> None:
        """Set the thread's name in Linux, for `top -H` and `ps -L`."""
        with contextlib.suppress(OSError):
            Path(f"/proc/self/task/{threading.get_native_id()}/comm").write_text(self._thread.name)
