"""The replica's side of the audit: what was applied on its way to the audit thread, and what must wait for it.

It owns the records of a turn and the bound on those under way. It must not know files or hashes.
"""

from typing import Any

from raftlock.audit import DROPPED, CutRule, Finished, Held, Oldest, Recorded, encode_results
from raftlock.locks import Applied
from raftlock.replica.audit.jobs import (
    AtLimitJob,
    AuditJob,
    CheckpointJob,
    FitJob,
    InstallAuditJob,
    RecordJob,
    ShippedJob,
    ShowJob,
)
from raftlock.replica.effects import Notice
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.limits import AUDIT_UNDER_WAY_SIZE_MAX

SHOW_AFTER_US = 500_000
"""What was applied is on the disk for readers at the latest so long afterwards, and the time of one job."""
JOB_SIZE = 512 << 10
"""Several turns make one job: to hand a job over and back costs more than what it does for a small batch."""
_BLOCK_SIZE = CutRule().block_size


class AuditRecorder:
    """Records what is applied, in order, without doing any of it itself."""

    def __init__(self, *, on: bool, ships: bool = False, at_limit: str = "") -> None:
        """`ships`: finished segments go to a store, and what it lacks is kept for it. `at_limit`: what was chosen at the
        bootstrap for the time when that runs out of room.
        """
        self.on = on
        self._chosen = at_limit
        self._at_limit: str | None = None
        """What the audit thread was told to do there; None: nothing yet, and it deletes nothing that the store lacks."""
        self._limit_known = False
        """Whether it acts by that."""
        self._ships = on and ships
        self._shipped: tuple[tuple[int, int], ...] | None = None
        """What the store has, as the shipper last said; None: it has not seen the store yet."""
        self.full = False
        """Whether acquires are refused until the store has more of the audit (audit_full)."""
        self.oldest: Oldest | None = None
        """How far back this node's records reach; None: it has none."""
        self._records: list[Recorded] = []
        self._size = 0
        self._under_way_size = 0
        self._jobs: list[AuditJob] = []
        if self._ships:
            self._jobs.append(ShippedJob(None))
        self._checkpoint: int | None = None
        self._state: bytes | None = None
        self._show_due_us: int | None = None
        self._tail_us = 0
        """What was applied until then has a block's worth of records behind it when the job under way is full."""
        self.recorded_index = 0
        """Up to which index the audit thread has taken what was applied, since the start of the process."""
        self.entries_recorded = 0
        self.commands_recorded = 0
        self.finished = {"segment": 0, "gap": 0, "dropped": 0}
        """Segments that were finished, gaps that were noted, and segments that were deleted before they were shipped,
        since the start of the process."""

    @property
    def has_room(self) -> bool:
        """Return whether more may be applied: what the audit thread has not done yet is bounded (decision 16)."""
        return self._under_way_size + self._size < AUDIT_UNDER_WAY_SIZE_MAX

    @property
    def under_way_size(self) -> int:
        """Return how many bytes were applied and are not recorded yet."""
        return self._under_way_size + self._size

    def applied(self, entry: Entry, applied: Applied, *, commands: int, version: int) -> None:
        """Take an applied entry with its results."""
        if not self.on:
            return
        results = b""
        if entry.kind is EntryKind.BATCH:
            # Here and now, while the answers are warm, and the audit thread needs no interpreter for them. What it goes
            # on with is bytes, which no garbage collector looks at (decision 15).
            results = encode_results(applied)
        self._records.append(Recorded(entry, results, commands, version))
        self._size += len(entry.data) + len(results)

    def checkpoint(self, index: int) -> None:
        """Ask for the state at an index, the last one applied: a snapshot of it must carry it."""
        self._state = None
        if self.on:
            self._flush()
            self._checkpoint = index
            self._jobs.append(CheckpointJob(index))

    @property
    def awaits_checkpoint(self) -> bool:
        """Return whether the state that was asked for is not there yet."""
        return self._checkpoint is not None

    @property
    def state(self) -> bytes | None:
        """Return the state that was asked for; None where there is no audit."""
        return self._state

    def installed(self, index: int, state: bytes | None) -> None:
        """Go on after a snapshot that the leader sent."""
        self._checkpoint = self._state = None
        if self.on:
            self._flush()
            self._jobs.append(InstallAuditJob(index, state))

    def job_done(self, job: AuditJob, result: Any) -> list[Finished]:
        """Take a job back, done. Return the segments that it finished."""
        match job:
            case RecordJob(records, size):
                self._under_way_size -= size
                self.recorded_index = records[-1].entry.index
                self.entries_recorded += len(records)
                self.commands_recorded += sum([recorded.commands for recorded in records])
                finished: list[Finished] = result
                if finished and self._ships:
                    self._jobs.append(ShippedJob(self._shipped))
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

    def _take_held(self, held: Held) -> list[Finished]:
        self.full = held.full and self._limit_known
        return self._count(held.dropped)

    def take_back(self, job: AuditJob, result: Any) -> list[Notice]:
        """Take a job back, done. Return what an operator wants to know of it."""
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
        """Learn what the store has, as often as anybody likes. None: it is not known yet."""
        if self._ships and spans != self._shipped:
            self._shipped = spans
            self._jobs.append(ShippedJob(spans))

    def at_limit(self, audit_full: str) -> None:
        """Learn what the cluster wants when unshipped segments run out of room; empty: nobody has changed that since the bootstrap."""
        wanted = audit_full or self._chosen
        if self._ships and wanted != self._at_limit:
            self._at_limit = wanted
            self._jobs.append(AtLimitJob(refuse=wanted == "refuse_acquires"))

    def show(self) -> None:
        """Let readers see everything now: the node is being stopped."""
        if self.on:
            self._flush()
            self._jobs.append(ShowJob())

    def take_jobs(self, now_us: int) -> list[AuditJob]:
        """Return what this turn wants done."""
        if self._size >= JOB_SIZE:
            self._flush()
            # Readers find all but its tail in full blocks. Under load the next job comes before that must be shown, which
            # takes a new file and a rename each time.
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
            self._under_way_size += self._size
            self._records.clear()
            self._size = 0

    @property
    def wake_us(self) -> int | None:
        """Return when readers must be shown what is new; None if nothing is."""
        return self._show_due_us
