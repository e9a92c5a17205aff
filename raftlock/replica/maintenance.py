"""What a node does in slices beside its requests: deadlines are tidied, grants packed, a snapshot is made.

It owns in which turn each of them has its slice. It must not know what a slice is.

Nearly always they have little to do, and all go at the end of every tick. While a table fills, each takes as long as the
entry did that made the work. Then they get a turn each, and apply waits for them: the entry's answers leave first, and
members and readers are heard in between (decision 17).
"""

from collections import deque
from collections.abc import Callable

from raftlock.replica.apply import Applier
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leases.clock import LeaseClock

LONG_TURN_COMMANDS = 256
"""A turn that has applied so many takes on no chore that is real work."""


class Maintenance:
    """The slices at the end of a turn."""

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
        self._put_off: deque[Callable[[int], None]] = deque()

    @property
    def wake_us(self) -> int | None:
        """Return a time that has passed while a chore waits for its turn, else None."""
        return 0 if self._put_off else None

    @property
    def follow_long_apply(self) -> bool:
        """Return whether this turn has applied so much that it may have left them real work."""
        return self._applier.commands_in_turn >= LONG_TURN_COMMANDS

    def turn(self, now_us: int) -> None:
        """Do a slice of each; or of the next one that was put off; or put them off."""
        applier = self._applier
        if self._put_off:
            self._put_off.popleft()(now_us)
        elif self._are_too_much(now_us):
            self._put_off.extend((self._tidy, self._settle, self._save))
        else:
            self._tidy(now_us)
            self._settle(now_us)
            self._save(now_us)
        applier.paused = bool(self._put_off)

    def _are_too_much(self, now_us: int) -> bool:
        """Return whether two of these would share this turn: a long apply, packing, and a part of a snapshot."""
        part_us, table = self._snapshots.wake_us, self._applier.table
        count = int(self.follow_long_apply) + int(part_us is not None and part_us <= now_us)
        return count == 2 or (count == 1 and table.tenuring.has_due(table.stamp_us))

    def _tidy(self, _now_us: int) -> None:
        if self._leadership.serving:
            self._leadership.leases.arm_slice(self._applier.table, self._clock.stamp_us)
            self._leadership.leases.tidy(self._clock.stamp_us)

    def _settle(self, _now_us: int) -> None:
        self._applier.settle()

    def _save(self, now_us: int) -> None:
        job = self._snapshots.next_part(self._applier.table, self._applier.applied_index, now_us)
        if job is not None:
            self._effects.jobs.append(job)
