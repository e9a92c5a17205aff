"""Scheduling of incremental background work: arming inherited leases, indexing, and snapshots.

Normally all three run at the end of every tick. When a part of a snapshot is due in a turn that has
applied many commands, they run one per turn with apply paused. The entry's answers then go out
first, and peers and reads are served in between.
"""

from collections import deque
from collections.abc import Callable

from raftlock.replica.apply.applier import Applier
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leases.clock import LeaseClock

LONG_TURN_COMMANDS = 256
"""A turn that has applied this many commands defers any expensive maintenance."""


class Maintenance:
    """Runs a slice of each background task at the end of a tick."""

    def __init__(
        self,
        *,
        applier: Applier,
        leadership: Leadership,
        snapshots: Snapshots,
        clock: LeaseClock,
        effects: Effects,
    ) -> None:
        self._applier = applier
        self._leadership = leadership
        self._snapshots = snapshots
        self._clock = clock
        self._effects = effects
        self._deferred: deque[Callable[[int], None]] = deque()

    @property
    def wake_us(self) -> int | None:
        """Return 0 (wake immediately) while a task is deferred, otherwise None."""
        return 0 if self._deferred else None

    @property
    def follow_long_apply(self) -> bool:
        """Return whether this turn applied enough commands to create significant background work."""
        return self._applier.commands_in_turn >= LONG_TURN_COMMANDS

    def turn(self, now_us: int) -> None:
        """Run the next deferred task.

        If there is none, run all tasks, or defer them if that is too slow.
        """
        applier = self._applier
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
        applier.paused = bool(self._deferred)

    def _should_defer(self, now_us: int) -> bool:
        """Return whether this turn would include both a long apply and a part of a snapshot."""
        part_us = self._snapshots.wake_us
        return self.follow_long_apply and part_us is not None and part_us <= now_us

    def _maintain_timers(self, _now_us: int) -> None:
        if self._leadership.serving:
            self._leadership.leases.arm_slice(self._applier.table, self._clock.stamp_us)

    def _maintain_table(self, _now_us: int) -> None:
        self._applier.maintain()

    def _save_snapshot_part(self, now_us: int) -> None:
        job = self._snapshots.next_part(self._applier.table, self._applier.applied_index, now_us)
        if job is not None:
            self._effects.jobs.append(job)
