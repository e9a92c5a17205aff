"""Incremental background work: arming inherited leases, indexing, snapshots, and the audit's jobs.

Normally a slice of each runs in the same turn. When a part of a snapshot is due in a turn that has
applied many commands, they run one per turn with apply paused. The entry's answers then go out
first, and peers and reads are served in between.
"""

from collections import deque
from collections.abc import Callable

from raftlock.raft import Raft
from raftlock.replica.apply.applier import Applier
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.scheduler import Scheduler, Stage

EVERY_US = 50_000


class Maintenance:
    """Runs a slice of each background task regularly, and after each long apply."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        raft: Raft,
        applier: Applier,
        leadership: Leadership,
        snapshots: Snapshots,
        recorder: AuditRecorder,
        clock: LeaseClock,
        effects: Effects,
    ) -> None:
        self._raft = raft
        self._applier = applier
        self._leadership = leadership
        self._snapshots = snapshots
        self._recorder = recorder
        self._clock = clock
        self._effects = effects
        self._deferred: deque[Callable[[int], None]] = deque()
        self._recovered_index = raft.last_index
        """The last log index at startup."""
        self._task = scheduler.task(self._run, Stage.BACKGROUND, every_us=EVERY_US)
        self.wake = applier.wake_maintenance = leadership.wake_maintenance = self._task.wake

    def _run(self, now_us: int) -> None:
        self._run_slices(now_us)
        self._feed_audit(now_us)
        applier = self._applier
        has_more = applier.deferred_free.parts or applier.table.index.wants_turn
        if self._deferred or has_more or self._leadership.leases.wants_turn:
            self._task.wake()
        for due_us in (self._snapshots.wake_us, self._recorder.wake_us):
            if due_us is not None:
                self._task.wake_at(due_us)

    def _feed_audit(self, now_us: int) -> None:
        applier = self._applier
        # Until the recovered log is applied, the table may show an outdated `audit_full` policy.
        # Acting on it could delete audit segments that the cluster has since chosen to keep.
        if applier.applied_index >= min(self._recovered_index, self._raft.last_index):
            self._recorder.at_limit(applier.table.settings.audit_full)
        self._effects.audit_jobs += self._recorder.take_jobs(now_us)

    def _run_slices(self, now_us: int) -> None:
        """Run the next deferred task. If there is none, run all, or defer them if that is too slow."""
        if self._deferred:
            self._deferred.popleft()(now_us)
        elif self._should_defer(now_us):
            self._deferred.extend(
                (self._maintain_timers, self._maintain_table, self._save_snapshot_part)
            )
        else:
            self._maintain_timers(now_us)
            self._maintain_table(now_us)
            self._save_snapshot_part(now_us)
        self._applier.maintained(has_more=bool(self._deferred))

    def _should_defer(self, now_us: int) -> bool:
        """Return whether this turn would include both a long apply and a part of a snapshot."""
        part_us = self._snapshots.wake_us
        return self._applier.needs_maintenance and part_us is not None and part_us <= now_us

    def _maintain_timers(self, _now_us: int) -> None:
        if self._leadership.serving:
            self._leadership.leases.arm_slice(self._applier.table, self._clock.stamp_us)

    def _maintain_table(self, _now_us: int) -> None:
        self._applier.table.index.maintain()
        if self._applier.deferred_free.parts:
            self._applier.deferred_free.free()

    def _save_snapshot_part(self, now_us: int) -> None:
        job = self._snapshots.next_part(self._applier.table, self._applier.applied_index, now_us)
        if job is not None:
            self._effects.jobs.append(job)
