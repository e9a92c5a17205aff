"""A thread that writes and syncs (decision 3), for the log or the audit: jobs go in, and come back in order."""

import asyncio
import contextlib
import queue
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

GIVE_WAY_S = 0.000_001
"""The shortest sleep. Linux adds 50 us, and in those a thread that waits has woken up."""


class Runner[JobT](Protocol):
    """Does a job and returns its result."""

    def run(self, job: JobT) -> Any:
        """Do one job. What it raises ends the process."""


class DiskThread[JobT]:
    """Runs jobs one after the other, off the loop. The number of jobs under way is bounded by the replica."""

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
        self._given = 0
        self._finished = 0
        """Only the thread counts this one up."""
        self._loop = asyncio.get_running_loop()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def submit(self, job: JobT) -> None:
        """Give it a job; `done` is called on the loop with the result."""
        self._given += 1
        self._jobs.put(job)

    def give_way(self) -> None:
        """Sleep briefly if the thread has a job, so that a busy event loop cannot starve it of the GIL.

        A thread that waits for the GIL forces a switch only after a whole switch interval, and CPython (`take_gil`) restarts
        that wait whenever the GIL is released. The loop releases it between two iterations, but takes it back before the
        thread has woken up. So back-to-back iterations shorter than the interval would block a log write, and with it every
        commit, for as long as they continue. A shorter interval only moves the threshold; a real sleep hands the GIL over.
        """
        if self._finished < self._given:
            time.sleep(GIVE_WAY_S)

    def stop(self) -> None:
        """Finish what was given, and end the thread."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        self._tell_name()
        while (job := self._jobs.get()) is not None:
            try:
                result = self._runner.run(job)
            except BaseException as error:  # noqa: BLE001 - whatever failed here, the process must not go on (decision 12)
                self._loop.call_soon_threadsafe(self._failed, error)
                return
            self._finished += 1
            self._loop.call_soon_threadsafe(self._done, job, result)

    def _tell_name(self) -> None:
        """Give the thread its name in the system too, where that is Linux: `top -H` and `ps -L` show who works."""
        with contextlib.suppress(OSError):
            Path(f"/proc/self/task/{threading.get_native_id()}/comm").write_text(self._thread.name)
