"""A leader whose disk is full, or does not answer, lets another node lead (decision 17).

It owns when that was last tried. It must not know what is written.

Nodes may share a disk, or a host that holds all their disks up. A hand-over then only costs an election. That the others
have an entry which the leader is still writing proves nothing: they may have been done just before the stall, or be the first
after it. So one more entry is proposed as a trial, and the leader goes only if they are well ahead with that one too.
"""

from raftlock.raft import Raft, Role
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.effects import Effects
from raftlock.replica.leader.proposer import Proposer
from raftlock_wire.ids import NO_NODE

HAND_OVER_EVERY_US = 60_000_000
"""A leader whose disk is full hands over at most so often: where all disks are full, nobody else can do better."""


def hand_over(raft: Raft, now_us: int) -> bool:
    """Begin to transfer leadership to the member that would serve soonest. Return whether there is one to try."""
    target = raft.transfer_target()
    if raft.role is not Role.LEADER or target == NO_NODE:
        return False
    raft.transfer(target, now_us)
    return True


class DiskGuard:
    """Watches the writes of the log. One that takes longer than `stuck_us` is stuck; half of that is well ahead."""

    def __init__(
        self,
        *,
        raft: Raft,
        log_writer: LogWriter,
        proposer: Proposer,
        effects: Effects,
        stuck_us: int,
    ) -> None:
        self._raft = raft
        self._log_writer = log_writer
        self._proposer = proposer
        self._effects = effects
        self._stuck_us = stuck_us
        self._handed_over_us: int | None = None
        self._counted_from_us = 0
        """When the write under way would have begun without this node's stalls since; of no effect on a later write."""
        self._lags_since_us: int | None = None
        """Since when all is committed without this leader's disk, without its stalls too."""

    def stalled(self, missed_us: int) -> None:
        """Learn that this node was not running for so long: nor could it see the end of a write."""
        since_us = self._log_writer.since_us
        if since_us is not None:
            self._counted_from_us = max(self._counted_from_us, since_us) + missed_us
        if self._lags_since_us is not None:
            self._lags_since_us += missed_us

    def turn(self, now_us: int) -> None:
        """Try a full disk again, and hand leadership over if another node can do better."""
        raft, log_writer = self._raft, self._log_writer
        if log_writer.since_us is None or raft.role is not Role.LEADER or not raft.disk_lags:
            self._lags_since_us = None
        elif self._lags_since_us is None:
            self._lags_since_us = now_us
        elif now_us - self._lags_since_us >= self._stuck_us // 2 and not raft.transferring:
            self._left_behind(log_writer.since_us, now_us)
        if not log_writer.room:
            self._without_room(now_us)

    def _left_behind(self, since_us: int, now_us: int) -> None:
        if self._proposer.on_trial:
            self._hand_over("disk_slow", now_us)
        elif now_us - max(since_us, self._counted_from_us) > self._stuck_us:
            self._proposer.want_trial()

    def _without_room(self, now_us: int) -> None:
        self._log_writer.try_room(now_us)
        if self._raft.role is not Role.LEADER or self._raft.transferring:
            return
        if self._handed_over_us is None or now_us - self._handed_over_us >= HAND_OVER_EVERY_US:
            self._handed_over_us = now_us
            self._hand_over("disk_full", now_us)

    def _hand_over(self, why: str, now_us: int) -> None:
        if hand_over(self._raft, now_us):
            self._effects.notice("handing_over", why=why)
