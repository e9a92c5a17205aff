"""Batches applied entries into jobs for the audit thread, and tracks their progress.

The backlog is bounded: apply pauses when the audit thread falls too far behind.
"""

from typing import Any

from raftlock.audit import (
    DROPPED,
    CutRule,
    Finished,
    Oldest,
    Recorded,
    RetentionResult,
    encode_results,
)
from raftlock.locks import Applied
from raftlock.replica.effects import Notice
from raftlock.replica.jobs.audit import (
    AtLimitJob,
    AuditJob,
    CheckpointJob,
    FitJob,
    InstallAuditJob,
    RecordJob,
    ShippedJob,
    ShowJob,
)
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.limits import AUDIT_UNDER_WAY_SIZE_MAX

SHOW_AFTER_US = 500_000
"""An applied entry is visible to readers within this time, plus the duration of one job."""
JOB_SIZE = 512 << 10
"""Bytes per job.

Batching across turns pays, because a thread handoff costs more than a small job.
"""
_BLOCK_SIZE = CutRule().block_size


class AuditRecorder:
    """Turns applied entries into audit jobs, in order."""

    def __init__(self, *, on: bool, ships: bool = False, at_limit: str = "") -> None:
        """Create a recorder, which does nothing unless `on` is set.

        With `ships`, finished segments go to an object store and are kept until they are shipped.
        `at_limit` is the `audit_full` policy chosen at bootstrap.
        """
        self.on = on
        self._bootstrap_policy = at_limit
        self._at_limit: str | None = None
        """The policy last sent to the audit thread.

        Until it has one, it deletes nothing unshipped.
        """
        self._limit_known = False
        """Whether the audit thread has applied a policy."""
        self._ships = on and ships
        self.shipped_spans: tuple[tuple[int, int], ...] | None = None
        """The index ranges that the shipper last reported; None until it has reached the store."""
        self.full = False
        """Whether acquires are refused until more segments have been shipped (`audit_full`)."""
        self.oldest: Oldest | None = None
        """This node's oldest record, or None if it has none."""
        self._records: list[Recorded] = []
        self._size = 0
        self._in_flight_size = 0
        self._jobs: list[AuditJob] = []
        if self._ships:
            self._jobs.append(ShippedJob(None))
        self._checkpoint: int | None = None
        self._state: bytes | None = None
        self._show_due_us: int | None = None
        self._tail_us = 0
        """The last time at which the pending job still had room for a whole block.

        Once the job is full, everything applied until then lies in complete blocks.
        """
        self.recorded_index = 0
        """The last index that the audit thread has recorded since the process started."""
        self.installed_index = 0
        """The last snapshot that was received since then."""
        self.entries_recorded = 0
        self.commands_recorded = 0
        self.finished = {"segment": 0, "gap": 0, "dropped": 0}
        """Counts since the process started: finished segments, gaps, and segments deleted unshipped."""

    @property
    def has_room(self) -> bool:
        """Return whether the audit backlog is small enough to apply more entries."""
        return self._in_flight_size + self._size < AUDIT_UNDER_WAY_SIZE_MAX

    @property
    def under_way_size(self) -> int:
        """Return the number of bytes applied but not yet recorded."""
        return self._in_flight_size + self._size

    def applied(self, entry: Entry, applied: Applied, *, commands: int, version: int) -> None:
        """Buffer an applied entry with its results."""
        if not self.on:
            return
        results = b""
        if entry.kind is EntryKind.BATCH:
            # Encode on the event loop, while the results are in the CPU cache. The audit thread
            # then hardly needs the GIL, and the backlog is bytes, which the garbage collector
            # ignores.
            results = encode_results(applied)
        self._records.append(Recorded(entry, results, commands, version))
        self._size += len(entry.data) + len(results)

    def checkpoint(self, index: int) -> None:
        """Request the audit state at `index`, the last applied one, for a snapshot to include."""
        self._state = None
        if self.on:
            self._flush()
            self._checkpoint = index
            self._jobs.append(CheckpointJob(index))

    @property
    def awaits_checkpoint(self) -> bool:
        """Return whether a requested checkpoint is still pending."""
        return self._checkpoint is not None

    @property
    def state(self) -> bytes | None:
        """Return the state from the last checkpoint, or None if auditing is off."""
        return self._state

    def installed(self, index: int, state: bytes | None) -> None:
        """Resume from a snapshot received from the leader."""
        self._checkpoint = self._state = None
        self.installed_index = index
        if self.on:
            self._flush()
            self._jobs.append(InstallAuditJob(index, state))

    def job_done(self, job: AuditJob, result: Any) -> list[Finished]:
        """Handle a completed job, and return the segments that it finished or dropped."""
        match job:
            case RecordJob(records, size):
                self._in_flight_size -= size
                self.recorded_index = records[-1].entry.index
                self.entries_recorded += len(records)
                self.commands_recorded += sum([recorded.commands for recorded in records])
                finished: list[Finished] = result
                if finished and self._ships:
                    self._jobs.append(ShippedJob(self.shipped_spans))
                return self._count(finished)
            case ShippedJob() | AtLimitJob():
                self._limit_known = self._limit_known or isinstance(job, AtLimitJob)
                return self._take_held(result)
            case FitJob():
                self.oldest = result.oldest
                return self._take_held(result.held)
            case CheckpointJob(index):
                if index == self._checkpoint:
                    self._checkpoint, self._state = None, result
            case _:
                pass
        return []

    def _take_held(self, held: RetentionResult) -> list[Finished]:
        self.full = held.full and self._limit_known
        return self._count(held.dropped)

    def handle_completion(self, job: AuditJob, result: Any) -> list[Notice]:
        """Handle a completed job, and return the events to log."""
        was_full = self.full
        finished = self.job_done(job, result)
        notices = []
        if self.full != was_full:
            notices.append(Notice("audit_has_room" if was_full else "audit_full", {}))
        for first, last, digest, reason in finished:
            span = {"first": first, "last": last}
            if reason:
                notices.append(Notice("audit_gap", {**span, "why": reason}))
            else:
                notices.append(Notice("audit_segment", {**span, "digest": digest.hex()}))
        return notices

    def _count(self, finished: list[Finished]) -> list[Finished]:
        for segment in finished:
            kind = (
                "dropped" if segment.reason == DROPPED else "gap" if segment.reason else "segment"
            )
            self.finished[kind] += 1
        return finished

    def shipped(self, spans: tuple[tuple[int, int], ...] | None) -> None:
        """Record the shipped index ranges, or None if they are unknown.

        Repeated calls are cheap.
        """
        if self._ships and spans != self.shipped_spans:
            self.shipped_spans = spans
            self._jobs.append(ShippedJob(spans))

    def at_limit(self, audit_full: str) -> None:
        """Set the cluster's `audit_full` policy.

        An empty string means the one chosen at bootstrap.
        """
        wanted = audit_full or self._bootstrap_policy
        if self._ships and wanted != self._at_limit:
            self._at_limit = wanted
            self._jobs.append(AtLimitJob(refuse=wanted == "refuse_acquires"))

    def show(self) -> None:
        """Make all records visible to readers now, before the node stops."""
        if self.on:
            self._flush()
            self._jobs.append(ShowJob())

    def take_jobs(self, now_us: int) -> list[AuditJob]:
        """Return the jobs that are due."""
        if self._size >= JOB_SIZE:
            self._flush()
            # Readers can see complete blocks, so only the tail needs a ShowJob, which costs a new
            # file and a rename. Under load, the next job completes that tail before it is due.
            self._show_due_us = self._tail_us + SHOW_AFTER_US
        elif self._records and self._show_due_us is None:
            self._show_due_us = now_us + SHOW_AFTER_US
        if self._show_due_us is not None and now_us >= self._show_due_us:
            self._show_due_us = None
            self._flush()
            self._jobs.append(ShowJob())
        if self.on and self._size <= JOB_SIZE - _BLOCK_SIZE:
            self._tail_us = now_us
        jobs, self._jobs = self._jobs, []
        return jobs

    def _flush(self) -> None:
        if self._records:
            self._jobs.append(RecordJob(tuple(self._records), self._size))
            self._in_flight_size += self._size
            self._records.clear()
            self._size = 0

    @property
    def wake_us(self) -> int | None:
        """Return when new records must be made visible, or None if there are none."""
        return self._show_due_us
