"""A leader whose disk is full, or does not answer, lets another node lead (decision 17).

It owns when that was last tried. It must not know what is written.
"""

from raftlock.raft import Raft, Role
from raftlock.server.effects import Effects
from raftlock.server.writing import Writing
from raftlock_wire.ids import NO_NODE

HAND_OVER_EVERY_US = 60_000_000
"""A leader whose disk is full hands over at most so often: where all disks are full, nobody else can do better."""


def hand_over(raft: Raft, now_us: int) -> bool:
    """Begin to transfer leadership to the member that is furthest. Return whether there is one to try."""
    target = raft.transfer_target()
    if raft.role is not Role.LEADER or target == NO_NODE:
        return False
    raft.transfer(target, now_us)
    return True


class DiskGuard:
    """Watches the writes of the log. One that takes longer than `stuck_us` is stuck."""

    def __init__(self, *, raft: Raft, writing: Writing, effects: Effects, stuck_us: int) -> None:
        self._raft = raft
        self._writing = writing
        self._effects = effects
        self._stuck_us = stuck_us
        self._handed_over_us: int | None = None
        self._counted_from_us = 0
        """When the write under way would have begun without this node's stalls since; of no effect on a later write."""

    def stalled(self, missed_us: int) -> None:
        """Learn that this node was not running for so long: nor could it see the end of a write."""
        since_us = self._writing.since_us
        if since_us is not None:
            self._counted_from_us = max(self._counted_from_us, since_us) + missed_us

    def turn(self, now_us: int) -> None:
        """Try a full disk again, and hand leadership over if another node can do better."""
        raft, writing = self._raft, self._writing
        stuck = (
            writing.since_us is not None
            and now_us - max(writing.since_us, self._counted_from_us) > self._stuck_us
        )
        if writing.room and not stuck:
            return
        writing.try_room(now_us)
        if raft.role is not Role.LEADER or raft.transferring:
            return
        last_us = self._handed_over_us
        # Where every disk is that slow a hand-over only costs an election, again and again: another one must be faster.
        if stuck and raft.disk_lags:
            self._hand_over("disk_slow", now_us)
        elif not writing.room and (last_us is None or now_us - last_us >= HAND_OVER_EVERY_US):
            self._handed_over_us = now_us
            self._hand_over("disk_full", now_us)

    def _hand_over(self, why: str, now_us: int) -> None:
        if hand_over(self._raft, now_us):
            self._effects.notice("handing_over", why=why)
