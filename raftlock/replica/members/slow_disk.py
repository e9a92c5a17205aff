"""Transfers leadership away from a leader whose disk is full or stuck.

Nodes may share a disk, or a host that stalls all their disks, and a transfer then only costs an
election. That followers have an entry which the leader is still writing proves nothing: they may
have finished just before the stall, or first after it. So the leader proposes one more entry as a
trial, and steps aside only if the followers are well ahead with that one too.
"""

from raftlock.raft import Raft, Role
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.effects import Effects
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire.ids import NO_NODE

CHECK_EVERY_US = 20_000
TRANSFER_EVERY_US = 60_000_000
"""The least time between transfers for a full disk, since every disk may be full."""


def start_transfer(raft: Raft, now_us: int) -> bool:
    """Start a transfer to the member that could serve soonest. Return False if there is none."""
    target = raft.transfer_target()
    if raft.role is not Role.LEADER or target == NO_NODE:
        return False
    raft.transfer(target, now_us)
    return True


class DiskGuard:
    """Watches log writes. One is stuck after `stuck_us`, and a lead of half that is well ahead."""

    def __init__(
        self,
        scheduler: Scheduler,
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
        self._transferred_us: int | None = None
        self._counted_from_us = 0
        """The start of the current write, moved forward by this node's own stalls since."""
        self._lags_since_us: int | None = None
        """Since when entries commit without this leader's disk, likewise moved forward."""
        self._task = scheduler.task(self._check, Stage.BACKGROUND, every_us=CHECK_EVERY_US)

    def stalled(self, missed_us: int) -> None:
        """Discount a time in which this node was not running, and could not see a write finish."""
        since_us = self._log_writer.since_us
        if since_us is not None:
            self._counted_from_us = max(self._counted_from_us, since_us) + missed_us
        if self._lags_since_us is not None:
            self._lags_since_us += missed_us

    def _check(self, now_us: int) -> None:
        """Try a full disk again, and transfer leadership if another node can do better."""
        raft, log_writer = self._raft, self._log_writer
        if log_writer.since_us is None or raft.role is not Role.LEADER or not raft.disk_lags:
            self._lags_since_us = None
        elif self._lags_since_us is None:
            self._lags_since_us = now_us
        elif now_us - self._lags_since_us >= self._stuck_us // 2 and not raft.transferring:
            self._handle_disk_lag(log_writer.since_us, now_us)
        is_late = log_writer.since_us is not None and now_us - log_writer.since_us >= CHECK_EVERY_US
        if is_late or self._lags_since_us is not None:
            # A lag must be seen when it begins, and be unbroken, so no turn may be missed.
            self._task.retry()
        if not log_writer.room:
            self._without_room(now_us)

    def _handle_disk_lag(self, since_us: int, now_us: int) -> None:
        if self._proposer.on_trial:
            self._start_transfer("disk_slow", now_us)
        elif now_us - max(since_us, self._counted_from_us) > self._stuck_us:
            self._proposer.want_trial()

    def _without_room(self, now_us: int) -> None:
        self._log_writer.retry_preallocation(now_us)
        if self._raft.role is not Role.LEADER or self._raft.transferring:
            return
        if self._transferred_us is None or now_us - self._transferred_us >= TRANSFER_EVERY_US:
            self._transferred_us = now_us
            self._start_transfer("disk_full", now_us)

    def _start_transfer(self, why: str, now_us: int) -> None:
        if start_transfer(self._raft, now_us):
            self._effects.notice("handing_over", why=why)
