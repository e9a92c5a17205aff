"""The latest run of each job that runs once in a period.

There are few enough of them to be listed at once, so a snapshot needs no observer.
"""

from collections.abc import Iterable
from typing import Annotated

from msgspec import Meta, Struct
from sortedcontainers import SortedList

from raftlock.locks.keys.shares import Shares
from raftlock.locks.store.ledger import Ledger
from raftlock.locks.store.size import RUN_SIZE, text_size
from raftlock_wire import limits


class Run(Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    """The latest run of a job. A job is a resource together with the length of its periods."""

    resource: str
    period_ms: Annotated[int, Meta(ge=limits.PERIOD_MS_MIN, le=limits.PERIOD_MS_MAX)]
    principal: str
    """Whose share it counts towards: that of the job's first run."""
    token: int
    start_us: int
    """The nominal start of the period that it is for."""
    succeeded: bool
    kept_until_us: int


def run_size(run: Run) -> int:
    """Return a run's part of the table's size."""
    return RUN_SIZE + text_size(run.resource)


class Runs:
    """The runs by job, and in the order in which they are forgotten."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.by_job: dict[tuple[str, int], Run] = {}
        self.shares = Shares()
        self._ends: SortedList[tuple[int, str, int]] = SortedList()

    def put(self, run: Run) -> None:
        """Add a run, in place of its job's earlier one."""
        if earlier := self.by_job.get((run.resource, run.period_ms)):
            self.remove(earlier)
        self.by_job[run.resource, run.period_ms] = run
        self._ends.add((run.kept_until_us, run.resource, run.period_ms))
        self.shares.add(run.principal, 1)
        self._ledger.size += run_size(run)

    def remove(self, run: Run) -> None:
        """Forget a run."""
        del self.by_job[run.resource, run.period_ms]
        self._ends.remove((run.kept_until_us, run.resource, run.period_ms))
        self.shares.add(run.principal, -1)
        self._ledger.size -= run_size(run)

    def overdue(self, now_us: int) -> Run | None:
        """Return the run that is to be forgotten first, if its time has come."""
        if not self._ends or self._ends[0][0] > now_us:
            return None
        return self.by_job[self._ends[0][1:]]

    def copy(self) -> list[Run]:
        """Return the runs, in no meaningful order."""
        return list(self.by_job.values())

    def replace(self, runs: Iterable[Run]) -> None:
        """Keep these runs instead of the present ones."""
        for run in self.copy():
            self.remove(run)
        for run in runs:
            self.put(run)
