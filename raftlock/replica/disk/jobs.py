"""What the replica wants done on the disk, as data, and the one function that does it.

Production runs the jobs on the disk thread, in order; the simulator runs them in simulated time. The replica gets
each job back with its result.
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
    """Whether no PrepareJob is wanted."""
    is_behind: bool = False
    """Whether one is wanted at once."""


class SealJob(NamedTuple):
    """Seal the log after 20 ms without writes (decision 10)."""


class NoteCommitJob(NamedTuple):
    """Record that the durable entries up to an index are committed. Result: None."""

    commit_index: Index


class PrepareJob(NamedTuple):
    """Preallocate a slice of the next segment, or free one of old files. Result: a Prepared (decision 12)."""


class SaveSnapshotJob(NamedTuple):
    """Write a snapshot's chunks. Result: None."""

    first: SnapshotMeta | None
    """With the first chunks: what names the snapshot, size and hash not yet known."""
    chunks: tuple[bytes, ...]
    last: bool
    """Sync and rename. Result: the SnapshotMeta."""
    audit_state: bytes | None = None
    """With the last chunks: the audit at the snapshot's index, None where there is none."""
    base: SnapshotMeta | None = None
    """The snapshot that this one is an increment to; None: it is whole."""


class CompactJob(NamedTuple):
    """Delete what lies before a durable snapshot."""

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
    """What a snapshot holds."""

    table: LockTable
    audit_state: bytes | None


AUDIT_CHUNK = "audit"
"""Begins the one chunk of a snapshot, and of each increment, that is not the table's; the table's begin with a number."""


def load_snapshot(store: Store, meta: SnapshotMeta, versions: Versions = VERSIONS) -> Loaded:
    """Read a snapshot's state. Raise UnknownVersion when it is of a version that is not among these."""
    return load_chunks(store.snapshot_chunks(meta), versions)


def load_chunks(chunks: Iterable[bytes], versions: Versions = VERSIONS) -> Loaded:
    """Return the state that the chunks of a snapshot's file hold. Raise UnknownVersion."""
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
    """Does jobs on a Store, one after the other. An error of the disk passes through: the process ends (decision 12)."""

    def __init__(self, store: Store, versions: Versions = VERSIONS) -> None:
        self._store = store
        self._versions = versions
        self._snapshot: SnapshotWriter | None = None

    def run(self, job: Job) -> Any:
        """Do one job and return its result."""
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
                    # Not an error of the disk (decision 12): the next one begins when the log has grown or the room has changed.
                    self._give_up()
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
                    # As for one of our own: the leader sends it again, and this node goes on with what it has.
                    return False
                return True
            case InstallJob(meta):
                # An increment under way is written into the file that this one replaces.
                self._give_up()
                try:
                    store.install_snapshot(meta)
                except BadSnapshot:
                    return None
                return load_snapshot(store, meta, self._versions)

    def _give_up(self) -> None:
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
            self._give_up()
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
