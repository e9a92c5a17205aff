"""Disk jobs, and the runner that executes them.

The server runs them in order on the disk thread, and the simulator in simulated time. Each job is
returned to the replica with its result.
"""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from raftlock.locks import VERSIONS, LockTable, Versions
from raftlock.storage import BadSnapshot, NoRoom, SnapshotGone, SnapshotWriter, Store
from raftlock_wire.codec import pack, unpack
from raftlock_wire.entry import SnapshotMeta, Write
from raftlock_wire.ids import Index, NodeId


class WriteJob(NamedTuple):
    """Make these writes durable, in one record. Result: a WriteDone."""

    writes: tuple[Write, ...]


class WriteDone(NamedTuple):
    """The result of a WriteJob."""

    number: int
    """All writes up to this one are durable."""
    is_prepared: bool
    """Whether no PrepareJob is needed."""
    is_behind: bool = False
    """Whether a PrepareJob is needed urgently."""


class SealJob(NamedTuple):
    """Append an empty record to an idle log, which proves that the last write was not torn."""


class NoteCommitJob(NamedTuple):
    """Record that the durable entries up to an index are committed. Result: None."""

    commit_index: Index


class PrepareJob(NamedTuple):
    """Preallocate a slice of the next segment, or free a slice of old files. Result: a Prepared."""


class SaveSnapshotJob(NamedTuple):
    """Write a snapshot's chunks. Result: None."""

    first: SnapshotMeta | None
    """Set in the first part: the snapshot's metadata, without its size and hash."""
    chunks: tuple[bytes, ...]
    last: bool
    """Whether to finish the snapshot with a sync and a rename.

    The result is then its SnapshotMeta.
    """
    audit_state: bytes | None = None
    """Set in the last part: the audit state at the snapshot's index, if auditing is on."""
    base: SnapshotMeta | None = None
    """The snapshot that this increment extends, or None for a full snapshot."""


class CompactJob(NamedTuple):
    """Delete the log and the snapshots that a durable snapshot supersedes."""

    meta: SnapshotMeta


class ReadChunkJob(NamedTuple):
    """Read a part of a snapshot for a peer. Result: the bytes, or None if the file is gone."""

    peer: NodeId
    meta: SnapshotMeta
    offset: int
    size: int


class StoreChunkJob(NamedTuple):
    """Store a part of a snapshot that the leader sent. Result: whether there was room for it."""

    meta: SnapshotMeta
    offset: int
    data: bytes
    done: bool


class InstallJob(NamedTuple):
    """Verify and install a received snapshot, and load it. Result: Loaded, or None if it was bad."""

    meta: SnapshotMeta


type Job = (
    WriteJob
    | SealJob
    | NoteCommitJob
    | PrepareJob
    | SaveSnapshotJob
    | CompactJob
    | ReadChunkJob
    | StoreChunkJob
    | InstallJob
)


class Loaded(NamedTuple):
    """The contents of a snapshot."""

    table: LockTable
    audit_state: bytes | None


AUDIT_CHUNK = "audit"
"""The tag of the audit chunk in a snapshot or increment. The table's chunks start with a number."""


def load_snapshot(store: Store, meta: SnapshotMeta, versions: Versions = VERSIONS) -> Loaded:
    """Load a snapshot. Raise UnknownVersion if its version is not in `versions`."""
    return load_chunks(store.snapshot_chunks(meta), versions)


def load_chunks(chunks: Iterable[bytes], versions: Versions = VERSIONS) -> Loaded:
    """Load a snapshot from its chunks. Raise UnknownVersion as `load_snapshot` does."""
    loader = LockTable.loader(versions)
    audit_state: bytes | None = None
    head = pack(AUDIT_CHUNK)
    for chunk in chunks:
        if chunk[1:].startswith(head):
            audit_state = unpack(chunk)[1]
        else:
            # An increment that was saved with the audit off must not inherit the state of an earlier index.
            audit_state = None
            loader.feed(chunk)
    return Loaded(loader.finish(), audit_state)


class JobRunner:
    """Runs jobs on a Store, one at a time.

    A disk error propagates and ends the process, because a retried fsync can report success for
    data that the kernel has discarded.
    """

    def __init__(self, store: Store, versions: Versions = VERSIONS) -> None:
        self._store = store
        self._versions = versions
        self._snapshot: SnapshotWriter | None = None

    def run(self, job: Job) -> Any:
        """Run one job and return its result."""
        store = self._store
        match job:
            case WriteJob(writes):
                return WriteDone(store.write(writes), store.is_prepared, store.is_behind)
            case SealJob():
                return store.seal()
            case NoteCommitJob(commit_index):
                return store.note_commit(commit_index)
            case PrepareJob():
                return store.prepare()
            case SaveSnapshotJob(first, chunks, last, audit_state, base):
                if audit_state is not None:
                    chunks = (*chunks, pack((AUDIT_CHUNK, audit_state)))
                try:
                    return self._save(first, base, chunks, last=last)
                except NoRoom, SnapshotGone:
                    # Not fatal. Another snapshot starts when the log has grown or free space has
                    # changed.
                    self._abort_snapshot()
                    return None
            case CompactJob(meta):
                return store.compact(meta)
            case ReadChunkJob(_, meta, offset, size):
                try:
                    return store.read_snapshot(meta, offset, size)
                except SnapshotGone:
                    return None
            case StoreChunkJob(meta, offset, data, _):
                try:
                    store.store_chunk(meta, offset, data)
                except NoRoom:
                    # Not fatal. The node keeps its current state, and the leader sends the snapshot
                    # again.
                    return False
                return True
            case InstallJob(meta):
                # An increment in progress appends to the file that this snapshot replaces.
                self._abort_snapshot()
                try:
                    store.install_snapshot(meta)
                except BadSnapshot:
                    return None
                return load_snapshot(store, meta, self._versions)

    def _abort_snapshot(self) -> None:
        snapshot, self._snapshot = self._snapshot, None
        if snapshot is not None:
            snapshot.abort()

    def _save(
        self,
        first: SnapshotMeta | None,
        base: SnapshotMeta | None,
        chunks: Sequence[bytes],
        *,
        last: bool,
    ) -> SnapshotMeta | None:
        if first is not None:
            self._abort_snapshot()
            self._snapshot = self._store.begin_snapshot(
                index=first.index,
                term=first.term,
                stamp_us=first.stamp_us,
                wall_us=first.wall_us,
                membership=first.membership,
                base=base,
            )
        if self._snapshot is None:
            return None
        self._snapshot.append(*chunks)
        if not last:
            return None
        meta = self._snapshot.finish()
        self._snapshot = None
        return meta
