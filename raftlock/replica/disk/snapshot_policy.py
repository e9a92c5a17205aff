"""When this node saves a snapshot, whole or as an increment, and its parts on the way to the disk (decision 14).

It owns the stream of the one snapshot being saved. It must not know files.
"""

from collections.abc import Callable

from raftlock.locks import LockTable
from raftlock.locks.snapshot.dirty import increment_pays
from raftlock.locks.snapshot.writer import SnapshotStream
from raftlock.raft import PeerView
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.disk.jobs import SaveSnapshotJob
from raftlock.replica.effects import Effects
from raftlock_wire.entry import ENTRY_OVERHEAD_SIZE, Entry, EntryKind, SnapshotMeta
from raftlock_wire.ids import Index, Term
from raftlock_wire.limits import PROMOTE_BEHIND_MAX
from raftlock_wire.membership import Membership

PART_SIZE = 256 << 10
"""Bytes of one part: what a turn may spend on the snapshot."""
LOG_SHARE = 4
"""Before a whole snapshot the log may grow to a quarter of the last one. It stays in memory, and a start takes 40 times as long to apply a byte
of it as to load one of a snapshot."""
LATE_FACTOR = 4
"""For a member that catches up, a leader lets the log grow to so many times as much: beyond that a snapshot is less to send."""
AWAY_US = 10_000_000
"""A member that was not heard for so long does not catch up. One that loads a snapshot answers late."""
SMALL_TABLE_FACTOR = 4
EARLIEST_SHARE = 8
"""A small table is saved when the log is four times its size, but not before an eighth of the log's bound. That costs a few
percent of a busy node's time, and a node that starts has little to apply: two of three that did so for seconds
left the cluster without service."""
CALM_US = 10_000_000
CALM_SHARE = 16
CALM_SIZE_MAX = 8 << 20
"""A node is calm when its log needs so long to grow by a step: a sixteenth of its bound, and no more than so many bytes. It has time
to spare then, and saves a large table as early as a small one: else what a burst has left would wait for hours, and each start would
apply it again. Not sooner: a million locks take as long to save, and load that comes back meanwhile pays for it."""
STAGGER = 16
"""A node saves up to three sixteenths earlier, by its id: the same log would else have all nodes at it at the same moment."""
PAUSE_US = 25_000
PACED_SHARE = 4
"""Parts have a pause between them, which shrinks to nothing while the log grows by a quarter of its bound. Made at once
they take all that a busy node has to spare, and its clients wait until the last one is done."""


def log_size_due(log_size_max: int, last_size: int, *, increment: bool, calm: bool) -> int:
    """Return after how many bytes of log the next snapshot is saved, the last one having written `last_size` bytes."""
    worth = 0 if calm else last_size * SMALL_TABLE_FACTOR
    due = min(max(log_size_max // EARLIEST_SHARE, worth, 1), log_size_max)
    return due if increment else max(due, last_size // LOG_SHARE)


def _catches_up(peer: PeerView) -> bool:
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
        """`newest`: the snapshot that the node began with. `peers`: those whom it leads."""
        self._effects = effects
        self._peers = peers
        self._said_waits = False
        """Of the next snapshot, that it waits for a member."""
        self._room_changed = False
        """Since the last snapshot began: the next one may be what frees the disk, and waits for nobody."""
        self._sixteenths = STAGGER - node_id % 4
        self._recorder = recorder
        self._log_size_max = log_size_max
        self._log_size = 0
        self._step_size = min(max(log_size_max // CALM_SHARE, 1), CALM_SIZE_MAX)
        self._step: int | None = None
        self._step_us = 0
        """How many steps the log has, and since when."""
        self._covered_size = self._uncut_size = 0
        """Of the log that the last snapshot stands for, and of that which stays because there was no room for one."""
        self._last_size = self._file_size = newest.size if newest is not None else 0
        """Bytes that the last snapshot wrote, and those of its file: after an increment they differ."""
        self._saved_index = newest.index if newest is not None else 0
        self._base = newest
        """What the next snapshot, or the one under way, may be an increment to."""
        self._overtaken = False
        """Whether the leader's snapshot came after the last one of our own began."""
        self._saved_size = 0
        self._membership = membership.encode()
        self._last = (Term(0), 0, 0)
        self._stream: SnapshotStream | None = None
        self._first: SnapshotMeta | None = None
        self._part_under_way = False
        self._next_us = 0
        self._streamed = False
        self._no_room_for: SnapshotMeta | None = None

    @property
    def wake_us(self) -> int | None:
        """Return when the next part is to be made; None: there is none, or it waits for something else."""
        waits = self._part_under_way or (self._streamed and self._recorder.awaits_checkpoint)
        return None if self._stream is None or waits else self._next_us

    def applied(self, entry: Entry) -> None:
        """Count an applied entry, and remember what names a snapshot made after it."""
        self._log_size += len(entry.data) + ENTRY_OVERHEAD_SIZE
        self._last = (entry.term, entry.stamp_us, entry.wall_us)
        if entry.kind is EntryKind.MEMBERSHIP:
            self._membership = entry.data

    def installed(self, meta: SnapshotMeta) -> None:
        """Begin anew after a snapshot that the leader sent."""
        self._log_size = self._covered_size = self._uncut_size = 0
        self._last_size = self._file_size = meta.size
        self._saved_index, self._base, self._overtaken = meta.index, meta, True
        self._last = (meta.term, meta.stamp_us, meta.wall_us)
        self._membership = meta.membership
        self._stream = None
        self._first = None
        self._streamed = False

    def no_room(self, meta: SnapshotMeta) -> bool:
        """Learn that there was no room for one that the leader sends. Return whether that is new."""
        known, self._no_room_for = self._no_room_for == meta, meta
        return not known

    def part_saved(self) -> None:
        """Learn that the part under way is on its way to the disk no longer."""
        self._part_under_way = False

    def ended(self, meta: SnapshotMeta | None) -> None:
        """Learn what names the last one; None: it was given up. The table forgot its changes then: the next is whole."""
        self._base = None if self._overtaken else meta
        if meta is None:
            self._uncut_size += self._covered_size
        else:
            self._uncut_size, self._file_size = 0, meta.size
            self._saved_index = max(self._saved_index, meta.index)

    def room_changed(self) -> None:
        """Try again what found no room: the log that it would cut may be what fills the disk, and a full one grows no log."""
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
        if self._part_under_way or now_us < self._next_us:
            return None
        if self._stream is None:
            # What found no room is tried again without a new entry. A second snapshot of an index would put other bytes
            # under the name that consensus knows.
            if applied_index <= self._saved_index or not self._is_due(table, now_us):
                return None
            self._begin(table, applied_index)
        paced = self._log_size_max // PACED_SHARE + 1
        self._next_us = now_us + PAUSE_US * max(0, paced - self._log_size) // paced
        return self._part()

    def _is_due(self, table: LockTable, now_us: int) -> bool:
        """Return whether to begin one now. Leave `_base` only if it is to be an increment."""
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
        """Return whether a member is late. A new snapshot would take the old one and the log away from under it.

        Under load it would then begin anew again and again. What it would be sent is the whole file, however small
        the increments are, so that is the measure.
        """
        due = log_size_due(self._log_size_max, self._file_size, increment=False, calm=False)
        if self._room_changed or self._log_size >= due * LATE_FACTOR:
            return False
        peers = self._peers()
        if not self._has_grown(due):
            # Also for one that is silent: it may be loading its own snapshot, after a restart.
            return any(peer.behind > PROMOTE_BEHIND_MAX for peer in peers)
        late = next(filter(_catches_up, peers), None)
        if late is None:
            return False
        if not self._said_waits:
            self._said_waits = True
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
                # Enough for a turn: sessions are small, and 256 KiB of them took up to 60 ms.
                break
            chunks.append(chunk)
            size += len(chunk)
        self._saved_size += size
        # A snapshot lets the log be cut: it must not be durable before the audit of what it stands for is.
        last = self._streamed and not self._recorder.awaits_checkpoint
        if not chunks and not last:
            return None
        first, self._first = self._first, None
        if last:
            self._stream = None
            self._streamed = False
            self._last_size = self._saved_size
        self._part_under_way = True
        audit_state = self._recorder.state if last else None
        return SaveSnapshotJob(first, tuple(chunks), last, audit_state, self._base)

    def _begin(self, table: LockTable, applied_index: Index) -> None:
        term, stamp_us, wall_us = self._last
        self._first = SnapshotMeta(applied_index, term, stamp_us, wall_us, self._membership, 0, b"")
        self._stream = table.begin_snapshot(increment=self._base is not None)
        self._recorder.checkpoint(applied_index)
        self._covered_size, self._log_size = self._log_size, 0
        self._saved_size = 0
        self._room_changed = self._said_waits = self._overtaken = False
