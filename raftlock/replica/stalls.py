"""Stall detection: time in which this node did not run is not blamed on its peers or its disk.

The cause may be a long turn, a busy CPU or a paused machine.
"""

from raftlock.raft import Raft
from raftlock.replica.members.slow_disk import DiskGuard
from raftlock_wire.ids import NO_NODE


class Stalls:
    """Counts at most a quarter of an election timeout between two turns towards any timeout.

    If the whole machine was paused, nothing on it could send, answer or write. Some time must still
    count, so that a node whose every turn is late eventually times out.
    """

    def __init__(self, *, raft: Raft, disk_guard: DiskGuard, election_min_us: int) -> None:
        self._raft = raft
        self._disk_guard = disk_guard
        self._counted_us = election_min_us // 4
        # Shorter than the counted time, so that a slightly late timer is not taken for a stall.
        self._turn_every_us = election_min_us // 5
        self._last_turn_us: int | None = None

    def turn(self, now_us: int) -> None:
        """Account for a stall.

        Call this before handling input, so that timers which the input resets are not extended too.
        """
        last_turn_us, self._last_turn_us = self._last_turn_us, now_us
        if last_turn_us is None:
            return
        missed_us = now_us - last_turn_us - self._counted_us
        if missed_us > 0:
            self._raft.stalled(missed_us)
            self._disk_guard.stalled(missed_us)

    @property
    def wake_us(self) -> int | None:
        """Return when to run an idle turn.

        Without those, a stall would look like a silent leader.
        """
        if self._last_turn_us is None or self._raft.leader_id == NO_NODE:
            return None
        return self._last_turn_us + self._turn_every_us
