"""Proposes a leader's batches to Raft, and starts its ReadIndex rounds."""

from collections.abc import Callable, Iterable

from raftlock.locks import Applied, LockTable
from raftlock.raft import Raft, Role
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.leader.batcher import BATCH_SIZE_MAX, BATCHES_A_WRITE, Batch
from raftlock.replica.leader.due_commands import has_sweeps
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.telemetry.counters import Counters
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index

STAMP_EVERY_US = 500_000
"""How far the log's last stamp may lag behind the lease clock while anything depends on it (L6)."""
FORGET_EVERY_US = 20_000
"""The same while keyed outcomes are overdue, of which each entry forgets a bounded number."""
KEEP_ALIVE_ROUNDS_US = 75_000
"""The least time since the last round before keep-alives alone start another.

A round costs a turn on every node, and a thousand sessions would ask for 300 a second. Until then,
keep-alives share the round of the next heartbeat, entry or read.
"""
TURN_EVERY_US = 30_000
"""A leader never sleeps longer than this, so a longer gap on the lease clock means a stall (L7).

It also bounds how late a new deadline is seen. Guarantee 4 allows 250 ms.
"""
NEW_WAIT_US = 5_000
"""A wait may be far shorter than any lease, so its deadline is looked at sooner."""
_NO_GROUPS = b"\x90"


def _stamp_every_us(table: LockTable) -> int:
    return FORGET_EVERY_US if table.keyed.has_overdue(table.stamp_us) else STAMP_EVERY_US


class Proposer:
    """Tracks a leader's batches from their proposal until they are applied."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        raft: Raft,
        leadership: Leadership,
        log_writer: LogWriter,
        table: Callable[[], LockTable],
        clock: LeaseClock,
        handled_until_us: Callable[[int], int],
        check_every_us: int,
        counters: Counters | None,
    ) -> None:
        """`handled_until_us` returns, given the lease clock, up to when all input is handled (L3)."""
        self._table = table
        self._clock = clock
        self._handled_until_us = handled_until_us
        self._check_every_us = check_every_us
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
        self._has_due = False
        """Whether something has fallen due that is not in a batch yet."""
        self._due_task = scheduler.task(self._collect_due, Stage.COMMANDS)
        self._task = scheduler.task(self._propose, Stage.PROPOSE)
        leadership.batcher.wake = leadership.reads.wake = self._task.wake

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
    def waits_for_log(self) -> bool:
        """Return whether an entry would be proposed as soon as the log write is done."""
        return self._has_due or bool(self._leadership.batcher)

    def begin(self) -> None:
        """Start a leadership."""
        self._due_task.wake()

    def want_trial(self) -> None:
        """Allow one entry, even an empty one, during this write, to test whether others can write."""
        self._trial_wanted = True
        self._task.wake()

    def follow(self, table: LockTable, applied: Applied, now_us: int) -> None:
        """Plan the commands that an applied entry calls for: sweeps, or the end of a short wait."""
        if has_sweeps(table):
            self._due_task.wake()
        elif applied.queued:
            self._due_task.wake_at(now_us + NEW_WAIT_US, NEW_WAIT_US)

    def _collect_due(self, now_us: int) -> None:
        """Add what has fallen due to the next batch, and wait for the next deadline."""
        leadership, task = self._leadership, self._due_task
        if leadership.serves_from is None:
            return
        task.wake_at(now_us + self._check_every_us, TURN_EVERY_US - self._check_every_us)
        if not leadership.serving:
            return
        table, stamp_us, allowed = self._table(), self._clock.stamp_us, self.allowed
        if allowed:
            # Only when they can be proposed at once. A lease that falls due during a log write can
            # then still be renewed.
            leadership.due.propose(table, stamp_us, self._handled_until_us(stamp_us))
        if table.needs_clock:
            self._task.wake_at(
                now_us + self._raft.last_stamp_us + _stamp_every_us(table) - stamp_us
            )
        due_us, is_behind = leadership.leases.next_us(), leadership.leases.behind
        is_overdue = due_us is not None and due_us <= stamp_us
        self._has_due = is_behind or is_overdue or (not allowed and has_sweeps(table))
        if is_behind and allowed:
            task.wake()
        elif self._has_due:
            task.retry()
        elif due_us is not None:
            task.wake_at(now_us + due_us - stamp_us)

    def _propose(self, _now_us: int) -> None:
        """Start a round if one is wanted, and propose the pending batch, or a stamp that is due."""
        leadership, stamp_us = self._leadership, self._clock.stamp_us
        if leadership.reads.wants_round:
            if leadership.serving and self._should_start_round():
                self._begin_round(stamp_us)
            else:
                self._task.retry()
        if self.allowed:
            table = self._table()
            self.on_trial, self._trial_wanted = self._log_writer.since_us is not None, False
            if leadership.batcher:
                self._propose_batches(table)
            elif self.on_trial or (
                table.needs_clock and stamp_us - self._raft.last_stamp_us >= _stamp_every_us(table)
            ):
                self._append(_NO_GROUPS)
        if len(leadership.batcher):
            self._task.retry()

    def heartbeat_is_due(self) -> None:
        """Let the heartbeat that is about to be sent begin a round, if one is wanted."""
        leadership = self._leadership
        if leadership.serving and leadership.reads.wants_round and self._raft.role is Role.LEADER:
            self._begin_round(self._clock.stamp_us)

    @property
    def had_round_lately(self) -> bool:
        """Return whether this node leads, and keep-alives would get no round of their own now."""
        return self._clock.stamp_us < self._own_round_us

    def _should_start_round(self) -> bool:
        """Return whether a caller waits for a round, an entry would carry it, or there was none for a while."""
        leadership = self._leadership
        if leadership.reads.is_urgent or not self.had_round_lately:
            return True
        return bool(leadership.batcher) and self.allowed

    def _begin_round(self, stamp_us: int) -> None:
        self._own_round_us = stamp_us + KEEP_ALIVE_ROUNDS_US
        number = self._raft.start_round()
        self._leadership.reads.round_begins(number)
        if self._counters is not None:
            self._counters.round_began(number)

    def _propose_batches(self, table: LockTable) -> None:
        """Propose as much as one log write takes, which is nearly always one entry."""
        leadership, size = self._leadership, 0
        for _ in range(BATCHES_A_WRITE):
            batch = leadership.take_batch(table)
            index = self._append(batch.data)
            self._batches[index] = batch
            if self._counters is not None:
                requests = sum([len(group.requests) for group in batch.groups])
                self._counters.proposed(index, requests, len(batch.data))
            size += len(batch.data)
            if size >= BATCH_SIZE_MAX or not leadership.batcher:
                break

    def _append(self, data: bytes) -> Index:
        return self._raft.propose(
            EntryKind.BATCH,
            data,
            stamp_us=self._clock.stamp_us,
            wall_us=max(self._clock.wall_us, self._raft.last_wall_us),
        )

    def principals_in(self, entries: Iterable[Entry]) -> set[str] | None:
        """Return whose requests these entries hold, or None unless all are unapplied batches."""
        principals: set[str] = set()
        for entry in entries:
            if (batch := self._batches.get(entry.index)) is None:
                return None
            principals |= {run[0] for one in batch.groups if one.origin for run in one.contents}
        return principals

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
        self._trial_wanted = self.on_trial = self._has_due = False
        return batches
