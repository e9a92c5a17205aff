"""Applies committed entries to this node's lock table, a bounded amount per turn."""

from collections import deque
from collections.abc import Sequence
from typing import Protocol

from raftlock.locks import Applied, LockTable
from raftlock.locks.state_machine import Group, Spill
from raftlock.raft import Raft
from raftlock.replica.apply.deferred_free import DeferredFree
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.members.membership import Members
from raftlock.replica.scheduler import Scheduler, Stage, wake_nobody
from raftlock.telemetry.counters import Counters
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index
from raftlock_wire.invariant import check

APPLY_COMMANDS_MAX = 500
"""A turn starts no further entry after this many commands, steps or names. The node must keep
answering its leader, and candidates, whose elections take four of its turns."""
KEY_WORK_A_COMMAND = 20
"""This much work on keys counts as one more command. It also bounds the bytes of a turn's answers."""
APPLY_ENTRIES_MAX = 32
"""The same for entries, each of which has a fixed cost of some dozens of commands."""
LONG_TURN_COMMANDS = 256
"""After this many commands, maintenance runs at once, so that it keeps up on a machine of any speed."""
FAR_BEHIND = 64
CATCH_UP_FACTOR = 4
"""With more than FAR_BEHIND entries to apply, a turn applies this many times as much. Until the
node has caught up, it would be slow to serve as a leader."""
AWAITED_AFTER_US = 100_000
"""If the leader has committed nothing without this node's disk for this long, the majority
depends on it. A node that is far behind then lets a log write go first after each turn that
applied, but for no longer than that turn took."""
REST_US = 100_000
"""How long a node that is far behind pauses apply when it loses its leader. The next leader needs
its vote and its disk, and each step of the election would wait for a long turn."""
GATHER_US = 50_000
GATHER_SIZE = 256 << 10
"""After applying, a follower lets entries accumulate up to this time or size. Applied back to back,
they find the code and the table in the CPU cache, and delay no log write."""
AWAITED_FOR_US = 1_000_000
"""It does not for this long after a client has watched or read its table."""
YIELD_US = 25_000
"""For this long after that, apply pauses for each log write, because the disk thread hardly gets
the GIL otherwise, and the leader waits for that write. The bound is needed because a slow disk
always has a write in progress."""


class Observer(Protocol):
    """A component that follows the changes of the table."""

    def applied(self, entry: Entry, applied: Applied) -> None:
        """Follow an entry."""

    def installed(self, index: int) -> None:
        """Continue after a snapshot, of whose entries nothing is known."""


class Applier:
    """Applies what is committed, in order, each entry once."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        table: LockTable,
        applied_index: Index,
        raft: Raft,
        clock: LeaseClock,
        proposer: Proposer,
        log_writer: LogWriter,
        leadership: Leadership,
        members: Members,
        snapshots: Snapshots,
        recorder: AuditRecorder,
        effects: Effects,
        counters: Counters | None,
    ) -> None:
        self.table = table
        self.applied_index = applied_index
        self._heard = (Index(0), 0, 0)
        """What the leader had committed, its term, and when this node heard of it."""
        self._fresh_us = 0
        self._passed_us = 0
        """When the leader had last committed what was not durable here."""
        self._raft = raft
        self._clock = clock
        self._proposer = proposer
        self._log_writer = log_writer
        self._leadership = leadership
        self._members = members
        self._snapshots = snapshots
        self._recorder = recorder
        self._effects = effects
        self._counters = counters
        self.entries: deque[Entry] = deque()
        """Committed, and to be applied in this order."""
        self.deferred_free = DeferredFree()
        self.observers: list[Observer] = []
        self._awaited_until_us = 0
        self.spill: Spill | None = None
        """Takes the transitions of a large entry early. The observers then see only its last ones."""
        self.unmaintained_count = 0
        """The commands that were applied since maintenance last ran."""
        self.wake_maintenance = wake_nobody
        self.paused = False
        """Whether deferred maintenance runs first."""
        self._election_pause_until_us = self._gathers_until_us = self._yields_until_us = 0
        self._gathered_size = 0
        self._busy_since_us: int | None = None
        """When the last turn began, if it left many entries unapplied."""
        self._task = scheduler.task(self._run, Stage.APPLY)

    def __len__(self) -> int:
        return len(self.entries)

    def heard(self, commit_index: Index, now_us: int, *, durable_index: Index) -> None:
        """Record the leader's commit index, and this node's durable index at that time."""
        if commit_index > durable_index:
            self._passed_us = now_us
        heard_us = self._heard[2]
        if now_us != heard_us:
            # Keep the earlier index until it is applied: under load there is always a newer one.
            if not self._has_applied_heard():
                return
            self._fresh_us = heard_us
        self._heard = (commit_index, self._raft.term, now_us)

    def _has_applied_heard(self) -> bool:
        # Until it has committed an entry of its own term, a leader announces too low a commit index.
        # After a restart of all nodes, most of the log may be beyond it.
        (index, term, _), applied = self._heard, self.applied_index
        return applied >= index and (self._raft.state.log.term_at(applied) or 0) >= term

    @property
    def fresh_us(self) -> int:
        """Return when the table last held everything that the leader was known to have committed."""
        return self._heard[2] if self._has_applied_heard() else self._fresh_us

    def installed(self, table: LockTable, index: Index) -> None:
        """Continue from the table of a snapshot that the leader sent."""
        self.deferred_free.add(self.table.give_up())
        self.table = table
        self.applied_index = index
        self.entries.clear()
        for observer in self.observers:
            observer.installed(index)

    @property
    def _is_far_behind(self) -> bool:
        return len(self.entries) > FAR_BEHIND

    def leader_lost(self, now_us: int) -> None:
        """Handle the loss of a link to the leader."""
        if self._is_far_behind and now_us >= self._election_pause_until_us:
            self._election_pause_until_us = now_us + REST_US

    def committed(self, entries: Sequence[Entry]) -> None:
        """Queue entries that Raft has committed."""
        self.entries += entries
        self._gathered_size += sum([len(entry.data) for entry in entries])
        self._task.wake()

    def awaited(self, now_us: int) -> None:
        """Note that a client depends on this node's table, so that entries are applied promptly."""
        if now_us >= self._awaited_until_us:
            self._task.wake()
        self._awaited_until_us = now_us + AWAITED_FOR_US

    @property
    def needs_maintenance(self) -> bool:
        """Return whether so much was applied that maintenance must not wait."""
        return self.unmaintained_count >= LONG_TURN_COMMANDS

    def maintained(self, *, has_more: bool) -> None:
        """Note that maintenance has run. While it `has_more` that was deferred, apply pauses."""
        if self.paused and not has_more:
            self._task.wake()
        self.paused, self.unmaintained_count = has_more, 0

    def _run(self, now_us: int) -> None:
        if not self.entries:
            return
        if self._leadership.serves_from is None and (until_us := self._pause_until_us(now_us)):
            self._task.wake_at(until_us)
        elif not self.paused and self._recorder.has_room:
            self._apply(now_us)
            if self.entries:
                self._task.wake()
            return
        self._task.retry()

    def _pause_until_us(self, now_us: int) -> int:
        """Return until when a follower leaves its entries unapplied, or 0 if it applies them now."""
        since_us, self._busy_since_us = self._busy_since_us, None
        if since_us is not None and now_us - self._passed_us >= AWAITED_AFTER_US:
            self._yields_until_us = now_us + min(now_us - since_us, YIELD_US)
        if now_us < self._election_pause_until_us:
            return self._election_pause_until_us
        if self._gathers_until_us and now_us >= self._awaited_until_us:
            is_full = self._gathered_size >= GATHER_SIZE or len(self.entries) >= APPLY_ENTRIES_MAX
            if now_us < self._gathers_until_us and not is_full:
                return self._gathers_until_us
            self._yields_until_us = min(now_us, self._gathers_until_us) + YIELD_US
        self._gathers_until_us = 0
        is_writing = self._log_writer.since_us is not None
        return self._yields_until_us if is_writing and now_us < self._yields_until_us else 0

    def _apply(self, now_us: int) -> None:
        """Apply as much as one turn may, and let the leader answer it."""
        leadership = self._leadership
        commands, most = 0, APPLY_COMMANDS_MAX
        if not leadership.serving and self._is_far_behind:
            most *= CATCH_UP_FACTOR
        for _ in range(min(len(self.entries), APPLY_ENTRIES_MAX)):
            if commands >= most or (commands and not self._recorder.has_room):
                break
            entry = self.entries.popleft()
            check(entry.index == self.applied_index + 1, "entries are applied in order, each once")
            batch = self._proposer.applied(entry.index)
            if batch is not None:
                groups: Sequence[Group] = batch.contents
            elif entry.kind is EntryKind.BATCH:
                groups = self.table.decode(entry.data)
            else:
                groups = ()
            version = self.table.version
            applied = self.table.apply(
                entry.index, entry.stamp_us, entry.wall_us, groups, self.spill
            )
            if self.table.version != version:
                self._effects.notice(
                    "version_raised", version=self.table.version, index=entry.index
                )
            self.applied_index = entry.index
            self._snapshots.applied(entry)
            count = sum(map(len, groups)) - 2 * len(groups)
            self._recorder.applied(entry, applied, commands=count, version=version)
            for observer in self.observers:
                observer.applied(entry, applied)
            work = max(count, applied.steps, applied.names)
            commands += 1 + work + applied.key_work // KEY_WORK_A_COMMAND
            if self._counters is not None:
                self._counters.applied(entry.index)
            if leadership.serving:
                leadership.applied(self.table, batch, applied, self._clock.stamp_us)
                self._proposer.follow(self.table, applied, now_us)
            elif entry.index == leadership.serves_from:
                leadership.serve(self.table)
                self._effects.notice("serving", term=entry.term)
            if entry.kind is EntryKind.MEMBERSHIP:
                self._members.applied(entry)
        self._raft.applied(self.applied_index)
        self.unmaintained_count += commands
        if self.needs_maintenance:
            self.wake_maintenance()
        if not self.entries:
            self._gathers_until_us, self._gathered_size = now_us + GATHER_US, 0
        elif self._is_far_behind:
            self._busy_since_us = now_us
