"""Jobs that write the audit log, and the runner that executes them.

The server runs them on a dedicated thread, and the simulator in simulated time. They run in order
among themselves, but are ordered against disk jobs only where the replica waits for a result.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from raftlock.audit import AuditLog, Oldest, Recorded, RetentionResult
from raftlock.audit.segments.format import Header


class RecordJob(NamedTuple):
    """Record applied entries. Result: the Finished segments."""

    records: tuple[Recorded, ...]
    size: int


class ShowJob(NamedTuple):
    """Make the latest records visible to readers. Result: None."""


class CheckpointJob(NamedTuple):
    """Make the audit log durable up to an index.

    Result: its state, for a snapshot at that index.
    """

    index: int  # type: ignore[assignment]  # shadows tuple.index, which is never used


class InstallAuditJob(NamedTuple):
    """Resume the audit log from a snapshot received from the leader. Result: None."""

    index: int  # type: ignore[assignment]  # shadows tuple.index, which is never used
    state: bytes | None


class ShippedJob(NamedTuple):
    """Record which index ranges have been shipped, and enforce retention. Result: Held."""

    spans: tuple[tuple[int, int], ...] | None
    """None if they are not known yet."""


class AtLimitJob(NamedTuple):
    """Set whether unshipped segments must be kept at any cost, and enforce retention.

    Result: Held.
    """

    refuse: bool


class FitJob(NamedTuple):
    """Measure free disk space, and delete segments to leave room for the WAL. Result: Fitted."""

    spare_size: Callable[[], int]
    """Returns how many more bytes the audit log may use. It does I/O, so the runner calls it."""


class Fitted(NamedTuple):
    """The result of a FitJob."""

    held: RetentionResult
    oldest: Oldest | None


class FillJob(NamedTuple):
    """Fill the end of a gap with a segment fetched from a peer. Result: its Finished, or None."""

    gap_first: int


class FillOpenJob(NamedTuple):
    """Make the open segment whole with blocks fetched from peers. Result: as for a FillJob."""

    lacked: Header


type AuditJob = (
    RecordJob
    | ShowJob
    | CheckpointJob
    | InstallAuditJob
    | FillJob
    | FillOpenJob
    | ShippedJob
    | AtLimitJob
    | FitJob
)


class AuditRunner:
    """Runs jobs on an AuditLog, one at a time. A disk error propagates and ends the process."""

    def __init__(self, log: AuditLog) -> None:
        self._log = log

    def run(self, job: AuditJob) -> Any:
        """Run one job and return its result."""
        match job:
            case RecordJob(records, _):
                return self._log.append(records)
            case ShowJob():
                return self._log.publish_pending()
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
            case FillOpenJob(lacked):
                return self._log.fill_open(lacked)
