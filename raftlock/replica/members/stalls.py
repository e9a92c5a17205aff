"""Stall detection: time in which this node did not run is not blamed on its peers or its disk.

The cause may be a long turn, a busy CPU or a paused machine.
"""

from raftlock.raft import Raft
from raftlock.replica.members.slow_disk import DiskGuard
from raftlock.replica.scheduler import Scheduler, Stage


class Stalls:
    """Counts at most a quarter of an election timeout between two turns towards any timeout.

    If the whole machine was paused, nothing on it could send, answer or write. Some time must still
    count, so that a node whose every turn is late eventually times out.
    """

    def __init__(
        self, scheduler: Scheduler, *, raft: Raft, disk_guard: DiskGuard, election_min_us: int
    ) -> None:
        self._raft = raft
        self._disk_guard = disk_guard
        self._counted_us = election_min_us // 4
        # Shorter than the counted time, so that a slightly late timer is not taken for a stall.
        self._turn_every_us = election_min_us // 5
        self._last_turn_us: int | None = None
        self._task = scheduler.task(self._run, Stage.STALLS)

    def _run(self, now_us: int) -> None:
        # In every turn, and with idle turns in between: without them, a stall would look like a
        # silent leader.
        self._task.wake_at(now_us, self._turn_every_us)
        last_turn_us, self._last_turn_us = self._last_turn_us, now_us
        if last_turn_us is None:
            return
        missed_us = now_us - last_turn_us - self._counted_us
        if missed_us > 0:
            self._raft.stalled(missed_us)
            self._disk_guard.stalled(missed_us)
