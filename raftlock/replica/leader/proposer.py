"""Proposes a leader's batches to Raft, and starts its ReadIndex rounds."""

from raftlock.locks import LockTable
from raftlock.raft import Raft, Role
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.leader.batcher import BATCH_SIZE_MAX, BATCHES_A_WRITE, Batch
from raftlock.replica.leader.leadership import Leadership
from raftlock.telemetry.counters import Counters
from raftlock_wire.entry import EntryKind
from raftlock_wire.ids import Index

STAMP_EVERY_US = 500_000
"""How far the log's last stamp may lag behind the lease clock while anything depends on it (L6)."""
KEEP_ALIVE_ROUNDS_US = 75_000
"""The least time since the last round before keep-alives alone start another.

A round costs a turn on every node, and a thousand sessions would ask for 300 a second. Until then,
keep-alives share the round of the next heartbeat, entry or read.
"""
_NO_GROUPS = b"\x90"


class Proposer:
    """Tracks a leader's batches from their proposal until they are applied."""

    def __init__(
        self,
        *,
        raft: Raft,
        leadership: Leadership,
        log_writer: LogWriter,
        counters: Counters | None,
    ) -> None:
        self._raft = raft
        self._leadership = leadership
        self._log_writer = log_writer
        self._counters = counters
        self._batches: dict[Index, Batch] = {}
        self._own_round_us = 0
        """When keep-alives may next start a round, on the lease clock."""
        self._trial_wanted = False
        self.on_trial = False
        """Whether the last entry is a trial: it was proposed during an unfinished log write."""

    def __len__(self) -> int:
        return len(self._batches)

    @property
    def allowed(self) -> bool:
        """Return whether an entry may be proposed now."""
        # Group commit: requests accumulate into the next batch while the log is being written.
        return (
            (self._log_writer.since_us is None or self._trial_wanted)
            and self._leadership.serves_from is not None
            and self._raft.role is Role.LEADER
            and not self._raft.transferring
        )

    @property
    def wants_turn(self) -> bool:
        """Return whether an entry could be proposed, or a round started, at once."""
        leadership = self._leadership
        if leadership.serving and leadership.reads.wants_round and leadership.reads.is_pressing:
            return True
        return self.allowed and (
            bool(leadership.batcher) or leadership.leases.behind or self._trial_wanted
        )

    def want_trial(self) -> None:
        """Allow one entry, even an empty one, during this write, to test whether others can write."""
        self._trial_wanted = True

    def propose(self, table: LockTable, *, stamp_us: int, wall_us: int) -> None:
        """Start a round if one is wanted, and propose the pending batch, or a stamp that is due."""
        leadership = self._leadership
        if (
            leadership.serving
            and leadership.reads.wants_round
            and self._should_start_round(stamp_us)
        ):
            self._begin_round(stamp_us)
        if not self.allowed:
            return
        self.on_trial, self._trial_wanted = self._log_writer.since_us is not None, False
        if leadership.batcher:
            self._propose_batches(table, stamp_us, wall_us)
        elif self.on_trial or (
            table.needs_clock and stamp_us - self._raft.last_stamp_us >= STAMP_EVERY_US
        ):
            self._append(_NO_GROUPS, stamp_us, wall_us)

    def heartbeat_is_due(self, stamp_us: int) -> None:
        """Let the heartbeat that is about to be sent begin a round, if one is wanted."""
        leadership = self._leadership
        if leadership.serving and leadership.reads.wants_round and self._raft.role is Role.LEADER:
            self._begin_round(stamp_us)

    def had_round_lately(self, stamp_us: int) -> bool:
        """Return whether this node leads, and keep-alives would get no round of their own now."""
        return stamp_us < self._own_round_us

    def _should_start_round(self, stamp_us: int) -> bool:
        """Return whether a caller waits for a round, an entry would carry it, or there was none for a while."""
        leadership = self._leadership
        is_carried = bool(leadership.batcher) and self.allowed
        return leadership.reads.is_pressing or is_carried or not self.had_round_lately(stamp_us)

    def _begin_round(self, stamp_us: int) -> None:
        self._own_round_us = stamp_us + KEEP_ALIVE_ROUNDS_US
        number = self._raft.start_round()
        self._leadership.reads.round_begins(number)
        if self._counters is not None:
            self._counters.round_began(number)

    def _propose_batches(self, table: LockTable, stamp_us: int, wall_us: int) -> None:
        """Propose as much as one log write takes, which is nearly always one entry."""
        leadership, size = self._leadership, 0
        for _ in range(BATCHES_A_WRITE):
            batch = leadership.take_batch(table)
            index = self._append(batch.data, stamp_us, wall_us)
            self._batches[index] = batch
            if self._counters is not None:
                requests = sum([len(group.requests) for group in batch.groups])
                self._counters.proposed(index, requests, len(batch.data))
            size += len(batch.data)
            if size >= BATCH_SIZE_MAX or not leadership.batcher:
                break

    def _append(self, data: bytes, stamp_us: int, wall_us: int) -> Index:
        return self._raft.propose(
            EntryKind.BATCH,
            data,
            stamp_us=stamp_us,
            wall_us=max(wall_us, self._raft.last_wall_us),
        )

    def applied(self, index: Index) -> Batch | None:
        """Remove and return the batch of an entry, or None if this leader did not propose it."""
        batch = self._batches.pop(index, None)
        if batch is not None:
            self._leadership.batcher.applied(batch)
        return batch

    def end(self) -> list[Batch]:
        """Remove and return the unapplied batches, after a loss of leadership."""
        batches = list(self._batches.values())
        self._batches.clear()
        self._own_round_us = 0
        self._trial_wanted = self.on_trial = False
        return batches
