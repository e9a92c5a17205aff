"""The thread that reads records for clients, and how fast it may go: it and the loop take turns at the interpreter.

Whoever waits for the interpreter gets it at once only when the other gives it up. So the thread works for a slice and
then rests for longer if anything came for the loop meanwhile: the loop waits for a slice, or for one entry to be decoded,
and has most of the time to itself. A node that nobody else asks anything reads without a rest.
"""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from raftlock.audit.segments.backfill import Part
from raftlock.audit.segments.reader import Directory
from raftlock.replica.audit.query_jobs import PartJob, RecordsJob, RecordsRead, RecordsRunner
from raftlock.server.runtime.disk_thread import DiskThread

SLICE_S = 0.000_2
REST = 3
"""So many times as long as it worked it rests."""
PAGE_S = 0.5
"""A page ends after so long, whatever it has: a client gives up an attempt after two seconds."""


def paced(
    came: Callable[[], int],
    *,
    clock: Callable[[], float] = time.perf_counter,
    rest: Callable[[float], None] = time.sleep,
) -> Callable[[], bool]:
    """Return what a page calls after each record: it rests when a slice is over, and says whether there is time left.

    `came`: how many frames the loop was sent so far.
    """
    began = clock()
    until = began + PAGE_S
    seen = came()

    def goes_on() -> bool:
        nonlocal began, seen
        now = clock()
        if now - began >= SLICE_S:
            before, seen = seen, came()
            rest(REST * (now - began) if seen != before else 0)
            began = now = clock()
        return now < until

    return goes_on


def records_thread(
    directory: Path | None,
    *,
    came: Callable[[], int],
    done: Callable[[RecordsJob | PartJob, RecordsRead | Part], None],
    failed: Callable[[BaseException], None],
) -> DiskThread[RecordsJob | PartJob]:
    """Return the started thread. `directory` None: this node keeps no audit. `came`: see `paced`."""
    runner = RecordsRunner(
        None if directory is None else Directory(directory), pace=partial(paced, came)
    )
    thread = DiskThread(runner, name="raftlock-records", done=done, failed=failed)
    thread.start()
    return thread
