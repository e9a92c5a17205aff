"""Decides when to save a full or incremental snapshot, and feeds it to the disk in paced parts."""

from collections.abc import Callable

from raftlock.locks import LockTable
from raftlock.locks.snapshot.dirty import increment_pays
from raftlock.locks.snapshot.writer import SnapshotStream
from raftlock.raft import PeerView
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.disk import SaveSnapshotJob
from raftlock_wire.entry import ENTRY_OVERHEAD_SIZE, Entry, EntryKind, SnapshotMeta
from raftlock_wire.ids import Index, Term
from raftlock_wire.limits import PROMOTE_BEHIND_MAX
from raftlock_wire.membership import Membership

PART_SIZE = 256 << 10
"""Bytes per part, which bounds the time that a turn spends on a snapshot."""
LOG_SHARE = 4
"""The log may grow to a quarter of the last snapshot's size before a full snapshot.

It is kept in memory, and at startup a byte of log takes about 40 times as long as a byte of
snapshot.
"""
LATE_FACTOR = 4
"""How many times longer a leader lets the log grow while a member catches up.

Beyond that, a snapshot is cheaper to send.
"""
AWAY_US = 10_000_000
"""A member that is silent for this long is not catching up.

The limit is generous, because a member answers late while it loads a snapshot.
"""
SMALL_TABLE_FACTOR = 4
EARLIEST_SHARE = 8
"""A small table is saved when the log is four times its size, but at least an eighth of the log's limit.

This costs a busy node a few percent of its time and keeps restarts short: the cluster is
unavailable while a majority replays its logs.
"""
CALM_US = 10_000_000
CALM_SHARE = 16
CALM_SIZE_MAX = 8 << 20
"""A node is *calm* if its log takes CALM_US to grow by one step (a sixteenth of its limit, at most
CALM_SIZE_MAX).

A calm node saves a large table as early as a small one; otherwise the log of a burst would remain
for hours, and be replayed at every restart. CALM_US is about the time to save a million locks:
starting sooner risks competing with load that returns.
"""
STAGGER = 16
"""Each node saves up to three sixteenths early, depending on its id.

All have the same log, and would otherwise save at the same moment.
"""
PAUSE_US = 25_000
PACED_SHARE = 4
"""The pause between parts shrinks to zero as the log grows by a quarter of its limit.

Without pauses, a snapshot would take all of a busy node's spare time and delay its clients.
"""


def log_size_due(log_size_max: int, last_size: int, *, increment: bool, calm: bool) -> int:
    """Return the log size, in bytes, at which to save again after a snapshot of `last_size` bytes."""
    worth = 0 if calm else last_size * SMALL_TABLE_FACTOR
    due = min(max(log_size_max // EARLIEST_SHARE, worth, 1), log_size_max)
    return due if increment else max(due, last_size // LOG_SHARE)


def _is_catching_up(peer: PeerView) -> bool:
    heard = peer.heard_us is not None and peer.heard_us < AWAY_US
    return heard and peer.behind > PROMOTE_BEHIND_MAX


class Snapshots:
    """Saves the table when the log since the last snapshot has grown enough."""

    def __init__(
        self,
        *,
        log_size_max: int,
        membership: Membership,
        recorder: AuditRecorder,
        effects: Effects,
        newest: SnapshotMeta | None = None,
        node_id: int = 0,
        peers: Callable[[], list[PeerView]] = list,
    ) -> None:
        """`newest` is the snapshot loaded at startup. `peers` returns a leader's followers."""
        self._effects = effects
        self._peers = peers
        self._wait_logged = False
        """Whether `snapshot_waits` has been logged for the next snapshot."""
        self._room_changed = False
        """Whether free space changed since the last snapshot began.

        If so, the next one may be what frees the disk, and does not wait for lagging members.
        """
        self._sixteenths = STAGGER - node_id % 4
        self._recorder = recorder
        self._log_size_max = log_size_max
        self._log_size = 0
        self._step_size = min(max(log_size_max // CALM_SHARE, 1), CALM_SIZE_MAX)
        self._step: int | None = None
        self._step_us = 0
        """When the log grew to its current number of steps."""
        self._covered_size = self._uncut_size = 0
        """Bytes of log that the last snapshot covers, and bytes kept because a snapshot ran out of space."""
        self._last_size = self._file_size = newest.size if newest is not None else 0
        """Bytes that the last snapshot wrote, and the size of its file.

        They differ after an increment.
        """
        self._saved_index = newest.index if newest is not None else 0
        self._base = newest
        """The snapshot that the current or next one can extend as an increment."""
        self._superseded = False
        """Whether a snapshot from the leader was installed after our last one began."""
        self._saved_size = 0
        self._membership = membership.encode()
        self._last = (Term(0), 0, 0)
        self._stream: SnapshotStream | None = None
        self._first: SnapshotMeta | None = None
        self._part_in_flight = False
        self._next_us = 0
        self._streamed = False
        self._no_room_for: SnapshotMeta | None = None

    @property
    def wake_us(self) -> int | None:
        """Return when the next part is due, or None if there is none or it is blocked."""
        waits = self._part_in_flight or (self._streamed and self._recorder.awaits_checkpoint)
        return None if self._stream is None or waits else self._next_us

    def applied(self, entry: Entry) -> None:
        """Count an applied entry, and keep the metadata for a snapshot at its index."""
        self._log_size += len(entry.data) + ENTRY_OVERHEAD_SIZE
        self._last = (entry.term, entry.stamp_us, entry.wall_us)
        if entry.kind is EntryKind.MEMBERSHIP:
            self._membership = entry.data

    def installed(self, meta: SnapshotMeta) -> None:
        """Reset after installing a snapshot from the leader."""
        self._log_size = self._covered_size = self._uncut_size = 0
        self._last_size = self._file_size = meta.size
        self._saved_index, self._base, self._superseded = meta.index, meta, True
        self._last = (meta.term, meta.stamp_us, meta.wall_us)
        self._membership = meta.membership
        self._stream = None
        self._first = None
        self._streamed = False

    def no_room(self, meta: SnapshotMeta) -> bool:
        """Record that a snapshot from the leader did not fit.

        Return True the first time for each.
        """
        known, self._no_room_for = self._no_room_for == meta, meta
        return not known

    def part_saved(self) -> None:
        """Handle the completion of the part in flight."""
        self._part_in_flight = False

    def ended(self, meta: SnapshotMeta | None) -> None:
        """Handle the end of a snapshot. `meta` is None if it was aborted.

        The table has already reset its record of changes, so the snapshot after an aborted one is
        full.
        """
        self._base = None if self._superseded else meta
        if meta is None:
            self._uncut_size += self._covered_size
        else:
            self._uncut_size, self._file_size = 0, meta.size
            self._saved_index = max(self._saved_index, meta.index)

    def room_changed(self) -> None:
        """Retry a snapshot that ran out of space.

        The log that it would truncate may be what fills the disk, and on a full disk the log does
        not grow enough to trigger another.
        """
        self._room_changed = True
        if self._uncut_size:
            self._log_size += self._uncut_size
            self._uncut_size = self._last_size = 0

    def next_part(
        self, table: LockTable, applied_index: Index, now_us: int
    ) -> SaveSnapshotJob | None:
        """Return the next part to save; begin a snapshot when the log has grown enough."""
        step = self._log_size // self._step_size
        if step != self._step:
            self._step, self._step_us = step, now_us
        if self._part_in_flight or now_us < self._next_us:
            return None
        if self._stream is None:
            # A retry can be due without any new entry. Never save an index twice: Raft would know
            # the snapshot by metadata that no longer matches its bytes.
            if applied_index <= self._saved_index or not self._is_due(table, now_us):
                return None
            self._begin(table, applied_index)
        paced = self._log_size_max // PACED_SHARE + 1
        self._next_us = now_us + PAUSE_US * max(0, paced - self._log_size) // paced
        return self._part()

    def _is_due(self, table: LockTable, now_us: int) -> bool:
        """Return whether to begin a snapshot now. Clear `_base` if it must be a full one."""
        sizes, calm = (self._log_size_max, self._last_size), now_us - self._step_us >= CALM_US
        due = log_size_due(*sizes, increment=True, calm=calm)
        if not self._has_grown(due) or self._waits_for_member():
            return False
        if self._base is not None and not increment_pays(table, self._base.size):
            self._base = None
        return self._has_grown(log_size_due(*sizes, increment=self._base is not None, calm=calm))

    def _has_grown(self, size: int) -> bool:
        return self._log_size * STAGGER >= size * self._sixteenths

    def _waits_for_member(self) -> bool:
        """Return whether to postpone the snapshot for a member that is catching up.

        A new snapshot deletes the old one and the log that the member is receiving, so under load
        it would have to start over indefinitely. The limit is based on the size of the whole file,
        because that is what the member would be sent, however small the increments are.
        """
        due = log_size_due(self._log_size_max, self._file_size, increment=False, calm=False)
        if self._room_changed or self._log_size >= due * LATE_FACTOR:
            return False
        peers = self._peers()
        if not self._has_grown(due):
            # Wait even for a silent member: it may be loading its own snapshot after a restart.
            return any(peer.behind > PROMOTE_BEHIND_MAX for peer in peers)
        late = next(filter(_is_catching_up, peers), None)
        if late is None:
            return False
        if not self._wait_logged:
            self._wait_logged = True
            self._effects.notice("snapshot_waits", member=late.node_id, behind=late.behind)
        return True

    def _part(self) -> SaveSnapshotJob | None:
        assert self._stream is not None
        chunks: list[bytes] = []
        size = 0
        chunk: bytes | None = b""
        while size < PART_SIZE:
            chunk = self._stream.next_step()
            if chunk is None:
                self._streamed = True
                break
            if not chunk:
                # An empty chunk ends this turn's work: small items such as sessions are slow per
                # byte.
                break
            chunks.append(chunk)
            size += len(chunk)
        self._saved_size += size
        # A snapshot allows the log to be truncated, so the audit records of those entries must be
        # durable first.
        last = self._streamed and not self._recorder.awaits_checkpoint
        if not chunks and not last:
            return None
        first, self._first = self._first, None
        if last:
            self._stream = None
            self._streamed = False
            self._last_size = self._saved_size
        self._part_in_flight = True
        audit_state = self._recorder.state if last else None
        return SaveSnapshotJob(first, tuple(chunks), last, audit_state, self._base)

    def _begin(self, table: LockTable, applied_index: Index) -> None:
        term, stamp_us, wall_us = self._last
        self._first = SnapshotMeta(applied_index, term, stamp_us, wall_us, self._membership, 0, b"")
        self._stream = table.begin_snapshot(increment=self._base is not None)
        self._recorder.checkpoint(applied_index)
        self._covered_size, self._log_size = self._log_size, 0
        self._saved_size = 0
        self._room_changed = self._wait_logged = self._superseded = False
