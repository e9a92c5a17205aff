"""Time in which this node was not running, which is held against neither its peers nor its disk (decision 17).

It owns when the last turn was. It must not know why a turn is late: a long turn, a busy core, a paused machine.
"""

from raftlock.raft import Raft
from raftlock.replica.leader.slow_disk import DiskGuard
from raftlock_wire.ids import NO_NODE


class Stalls:
    """Counts at most a quarter of an election timeout between two turns.

    Where a whole machine stood still, nobody on it could send, answer or write. A quarter does count, so that a node whose
    every turn is late still comes to its timeouts.
    """

    def __init__(self, *, raft: Raft, disk_guard: DiskGuard, election_min_us: int) -> None:
        self._raft = raft
        self._disk_guard = disk_guard
        self._counted_us = election_min_us // 4
        # Less than what counts: a timer that is a little late is no stall.
        self._turn_every_us = election_min_us // 5
        self._turned_us: int | None = None

    def turn(self, now_us: int) -> None:
        """Begin a turn, before any of its input: what that sets from `now_us` on must not be put off."""
        turned_us, self._turned_us = self._turned_us, now_us
        if turned_us is None:
            return
        missed_us = now_us - turned_us - self._counted_us
        if missed_us > 0:
            self._raft.stalled(missed_us)
            self._disk_guard.stalled(missed_us)

    @property
    def wake_us(self) -> int | None:
        """Return when a turn is due even if nothing comes: who sleeps until its timeout cannot tell a stall from silence."""
        if self._turned_us is None or self._raft.leader_id == NO_NODE:
            return None
        return self._turned_us + self._turn_every_us
