"""What the replica wants of the audit, as data, and the one function that does it.

Production runs the jobs on a thread of their own beside the log's; the simulator in simulated time. The order among
them is kept; there is none between them and the jobs of the log, but what the replica waits for.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from raftlock.audit import AuditLog, Held, Oldest, Recorded


class RecordJob(NamedTuple):
    """Record applied entries. Result: the Finished segments."""

    records: tuple[Recorded, ...]
    size: int


class ShowJob(NamedTuple):
    """Let readers see what was recorded last. Result: None."""


class CheckpointJob(NamedTuple):
    """Make everything up to an index durable. Result: the state that a snapshot at that index carries."""

    index: int  # type: ignore[assignment]  # the field's word; nobody calls tuple.index on it


class InstallAuditJob(NamedTuple):
    """Go on after an installed snapshot. Result: None."""

    index: int  # type: ignore[assignment]  # the field's word; nobody calls tuple.index on it
    state: bytes | None


class ShippedJob(NamedTuple):
    """Learn what the store has, and look at the limits. Result: Held."""

    spans: tuple[tuple[int, int], ...] | None
    """None: it is not known yet."""


class AtLimitJob(NamedTuple):
    """Learn whether the cluster keeps unshipped segments at any cost, and look at the limits. Result: Held."""

    refuse: bool


class FitJob(NamedTuple):
    """Measure the disk, and make room on it for the log. Result: Fitted."""

    spare_size: Callable[[], int]
    """Returns how many more bytes the audit may use. It asks the disk, so it is called where the job runs."""


class Fitted(NamedTuple):
    """The result of a FitJob."""

    held: Held
    oldest: Oldest | None


class FillJob(NamedTuple):
    """Put the segment that was fetched from another node in the place of a gap's end. Result: it, Finished, or None."""

    gap_first: int


type AuditJob = (
    RecordJob
    | ShowJob
    | CheckpointJob
    | InstallAuditJob
    | FillJob
    | ShippedJob
    | AtLimitJob
    | FitJob
)


class AuditRunner:
    """Does jobs on an AuditLog, one after the other. An error of the disk passes through: the process ends."""

    def __init__(self, log: AuditLog) -> None:
        self._log = log

    def run(self, job: AuditJob) -> Any:
        """Do one job and return its result."""
        match job:
            case RecordJob(records, _):
                return self._log.append(records)
            case ShowJob():
                return self._log.show()
            case CheckpointJob():
                return self._log.checkpoint()
            case InstallAuditJob(index, state):
                return self._log.install(snapshot_index=index, state=state)
            case ShippedJob(spans):
                return self._log.ship(spans)
            case AtLimitJob(refuse):
                return self._log.at_limit(refuse=refuse)
            case FitJob(spare_size):
                return Fitted(self._log.fit(spare_size()), self._log.oldest())
            case FillJob(gap_first):
                return self._log.fill(gap_first)
