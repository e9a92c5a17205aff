"""Applies committed entries to this node's lock table, a bounded amount per turn."""

from collections import deque
from collections.abc import Sequence

from raftlock.locks import LockTable
from raftlock.locks.state_machine import Group
from raftlock.replica.apply.deferred_free import DeferredFree
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.members.membership import Members
from raftlock.replica.watches.journal import Journal
from raftlock.telemetry.counters import Counters
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index
from raftlock_wire.invariant import check
from raftlock_wire.keys import KeyEvent

APPLY_COMMANDS_MAX = 500
"""A turn starts no further entry after this many commands, steps or names. The node must keep
answering its leader, and candidates, whose elections take four of its turns."""
KEY_WORK_A_COMMAND = 20
"""This much work on keys counts as one more command. It also bounds the bytes of a turn's answers."""
APPLY_ENTRIES_MAX = 32
"""The same for entries, each of which has a fixed cost of some dozens of commands."""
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
GATHER_FROM = 16
GATHER_US = 50_000
GATHER_SIZE = 256 << 10
"""After an entry of GATHER_FROM commands, a follower lets entries accumulate up to this time or
size. Applied back to back, they find the table in the CPU cache, and delay no log write. It does
not while a key is watched, because that is how etcd's clients wait for a lock."""
YIELD_US = 25_000
"""For this long after that, apply pauses for each log write, because the disk thread hardly gets
the GIL otherwise, and the leader waits for that write. The bound is needed because a slow disk
always has a write in progress."""


class Applier:
    """Applies what is committed, in order, each entry once."""

    def __init__(
        self,
        *,
        table: LockTable,
        applied_index: Index,
        proposer: Proposer,
        log_writer: LogWriter,
        leadership: Leadership,
        members: Members,
        snapshots: Snapshots,
        recorder: AuditRecorder,
        journal: Journal,
        effects: Effects,
        counters: Counters | None,
    ) -> None:
        self.table = table
        self.applied_index = applied_index
        self._heard = (Index(0), 0)
        """What the leader had committed, and when this node heard of it."""
        self._fresh_us = 0
        self._ticked_us = 0
        self._passed_us = 0
        """When the leader had last committed what was not durable here."""
        self._proposer = proposer
        self._log_writer = log_writer
        self._leadership = leadership
        self._members = members
        self._snapshots = snapshots
        self._recorder = recorder
        self._journal = journal
        self._effects = effects
        self._counters = counters
        self.entries: deque[Entry] = deque()
        """Committed, and to be applied in this order."""
        self.deferred_free = DeferredFree()
        self.commands_in_turn = 0
        """Applied since the last `tick`."""
        self.paused = False
        """Whether deferred maintenance runs first."""
        self.key_events: list[KeyEvent] | None = None
        """The changes that the watches of keys have not taken yet. None while there is no watch."""
        self._rests_until_us: int | None = None
        self._gathers_until_us: int | None = None
        self._yields_until_us: int | None = None
        self._was_large = False
        """Whether the last entry that was applied is one after which the next ones gather."""

    def __len__(self) -> int:
        return len(self.entries)

    def heard(self, commit_index: Index, now_us: int, *, durable_index: Index) -> None:
        """Record the leader's commit index, and this node's durable index at that time."""
        if commit_index > durable_index:
            self._passed_us = now_us
        index, heard_us = self._heard
        if now_us != heard_us:
            # Keep the earlier index until it is applied: under load there is always a newer one.
            if self.applied_index < index:
                return
            self._fresh_us = heard_us
        self._heard = (commit_index, now_us)

    @property
    def fresh_us(self) -> int:
        """Return when the table last held everything that the leader was known to have committed."""
        index, heard_us = self._heard
        return heard_us if self.applied_index >= index else self._fresh_us

    def installed(self, table: LockTable, index: Index) -> None:
        """Continue from the table of a snapshot that the leader sent."""
        self.deferred_free.add(self.table.give_up())
        self.table = table
        self.applied_index = index
        self.entries.clear()
        self._journal.installed(index)

    @property
    def _is_far_behind(self) -> bool:
        return len(self.entries) > FAR_BEHIND

    def leader_lost(self, now_us: int) -> None:
        """Handle the loss of a link to the leader."""
        if self._is_far_behind and self._rests_until_us is None:
            self._rests_until_us = now_us + REST_US

    def tick(self, now_us: int) -> None:
        """Start or end the pauses of apply. A leader has none."""
        has_applied, self.commands_in_turn = self.commands_in_turn > 0, 0
        took_us, self._ticked_us = now_us - self._ticked_us, now_us
        if self._leadership.serves_from is not None:
            self._rests_until_us = self._gathers_until_us = self._yields_until_us = None
            return
        if self._rests_until_us is not None and now_us >= self._rests_until_us:
            self._rests_until_us = None
        if self._yields_until_us is not None and now_us >= self._yields_until_us:
            self._yields_until_us = None
        if has_applied and self._is_far_behind and now_us - self._passed_us >= AWAITED_AFTER_US:
            self._yields_until_us = now_us + min(took_us, YIELD_US)
        if self.key_events is not None:
            self._gathers_until_us = None
        elif self._gathers_until_us is not None:
            size = sum([len(entry.data) for entry in self.entries])
            if now_us >= self._gathers_until_us or size >= GATHER_SIZE:
                self._gathers_until_us, self._yields_until_us = None, now_us + YIELD_US
        elif self._was_large and not self.entries:
            self._was_large = False
            self._gathers_until_us = now_us + GATHER_US

    @property
    def wake_us(self) -> int | None:
        """Return when the current pause of apply ends, or None if there is none."""
        yields_until_us = None if self._log_writer.since_us is None else self._yields_until_us
        gathers_until_us = self._gathers_until_us if self.key_events is None else None
        return self._rests_until_us or gathers_until_us or yields_until_us

    @property
    def _may_apply(self) -> bool:
        return not self.paused and self.wake_us is None and self._recorder.has_room

    @property
    def wants_turn(self) -> bool:
        """Return whether more could be applied, or freed, at once."""
        return (bool(self.entries) and self._may_apply) or bool(self.deferred_free.parts)

    def maintain(self) -> None:
        """Do a slice of the work on the table's name index, and of freeing replaced containers."""
        self.table.index.maintain()
        if self.deferred_free.parts:
            self.deferred_free.free()

    def apply(self, stamp_us: int) -> None:
        """Apply what is committed, as much of it as one turn may, and let the leader answer it."""
        leadership = self._leadership
        commands, most = 0, APPLY_COMMANDS_MAX
        if self._is_far_behind and not leadership.serving:
            most *= CATCH_UP_FACTOR
        last_index = self.applied_index + APPLY_ENTRIES_MAX
        while (
            self.entries and commands < most and self.applied_index < last_index and self._may_apply
        ):
            entry = self.entries.popleft()
            check(entry.index == self.applied_index + 1, "entries are applied in order, each once")
            batch = self._proposer.applied(entry.index)
            if batch is not None:
                groups: Sequence[Group] = [group.content for group in batch.groups]
            elif entry.kind is EntryKind.BATCH:
                groups = self.table.decode(entry.data)
            else:
                groups = ()
            version = self.table.version
            applied = self.table.apply(entry.index, entry.stamp_us, entry.wall_us, groups)
            if self.table.version != version:
                self._effects.notice(
                    "version_raised", version=self.table.version, index=entry.index
                )
            self.applied_index = entry.index
            self._snapshots.applied(entry)
            count = sum(map(len, groups)) - 2 * len(groups)
            self._recorder.applied(entry, applied, commands=count, version=version)
            if applied.transitions:
                self._journal.applied(entry.index, entry.wall_us, applied.transitions)
            if self.key_events is not None:
                self.key_events += applied.key_events
            work = max(count, applied.steps, applied.names)
            commands += 1 + work + applied.key_work // KEY_WORK_A_COMMAND
            self._was_large = count >= GATHER_FROM
            if self._counters is not None:
                self._counters.applied(entry.index)
            if leadership.serving:
                leadership.applied(self.table, batch, applied, stamp_us)
            elif entry.index == leadership.serves_from:
                leadership.serve(self.table)
                self._effects.notice("serving", term=entry.term)
            if entry.kind is EntryKind.MEMBERSHIP:
                self._members.applied(entry)
        self.commands_in_turn += commands
