"""A node's data directory: its identity, vote, log and snapshots behind one object.

This module decides the order in which they are written and recovered, on which crash safety
depends.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from raftlock.storage.deferred_delete import DeferredDelete, remove_all
from raftlock.storage.disk import Disk
from raftlock.storage.errors import (
    ClusterMismatch,
    Damaged,
    DirectoryInUse,
    DiskFailed,
    Halted,
    NoRoom,
    NotOurs,
    disk_errors,
)
from raftlock.storage.metadata import (
    IDENTITY,
    NEW_CLUSTER,
    VOTES,
    Identity,
    LogMark,
    VoteFile,
    read_halted,
    read_identity,
    read_pledge,
    write_halted,
    write_identity,
    write_pledge,
)
from raftlock.storage.snapshots import RECEIVING, SAVING, SnapshotFiles, SnapshotWriter
from raftlock.storage.wal import PREFIX, REWRITE, SEGMENT_SIZE_MIN, SPARE, Wal
from raftlock_wire.entry import Entry, HardState, SnapshotMeta, Write
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.limits import AUDIT_FULL_UNSTATED
from raftlock_wire.membership import Membership

TEMPORARY = (SPARE, REWRITE, SAVING, RECEIVING)
"""Files that are useless after a restart."""
FREE_EVERY_SIZE = 256 << 10
"""Free a slice at least once per this many bytes of log, so that deletion outpaces writing."""


class Prepared(Enum):
    """The progress of preallocating the next segment and freeing retired files."""

    READY = auto()
    MORE = auto()
    BEHIND = auto()
    """More work remains, and it must not be postponed."""
    NO_ROOM = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreConfig:
    """The store's settings. Sizes are in bytes."""

    segment_size: int = 64 << 20

    def __post_init__(self) -> None:
        if self.segment_size < SEGMENT_SIZE_MIN:
            raise ValueError(
                f"segment_size is {self.segment_size}, but must be at least {SEGMENT_SIZE_MIN}"
            )


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovered:
    """The contents of a data directory at startup, all of them durable."""

    node_id: NodeId
    incarnation: str
    cluster_id: str | None
    first_membership: Membership | None
    logged_renewal_ttl_ms: int | None
    audit_full: str = AUDIT_FULL_UNSTATED
    first_version: int = 1
    hard_state: HardState
    snapshot: SnapshotMeta | None
    entries: tuple[Entry, ...]
    """The log after the snapshot."""


class Store:
    """An open data directory. It is not thread-safe."""

    def __init__(
        self, disk: Disk, identity: Identity, wal: Wal, votes: VoteFile, snapshots: SnapshotFiles
    ) -> None:
        self._disk = disk
        self._identity = identity
        self._wal = wal
        self._votes = votes
        self._snapshots = snapshots
        self._retired = DeferredDelete(disk)
        self._freed_at_size = 0
        self._terms: list[tuple[Index, Term]] = []
        """The (first index, term) of each run of entries with the same term."""
        self._last_index = Index(0)

    # Lifecycle

    @staticmethod
    def is_formatted(disk: Disk) -> bool:
        """Return whether the directory is formatted. Raise NotOurs if it has foreign files."""
        with disk_errors("listing the data directory"):
            names = disk.list()
        if IDENTITY in names:
            return True
        # An interrupted format leaves at most these. Anything else, even a log or a snapshot, must
        # not be erased.
        foreign = [name for name in names if name not in (*VOTES, IDENTITY + ".tmp", NEW_CLUSTER)]
        if foreign:
            raise NotOurs(
                f"the data directory contains {foreign[0]} but no {IDENTITY} file, so it is not a raftlock data directory"
            )
        return False

    @staticmethod
    def format(disk: Disk, *, node_id: NodeId, incarnation: str) -> None:
        """Format an empty directory. Raise NotOurs if it is already formatted."""
        # Lock before checking: if two processes both found it empty, the second would erase the
        # first one's votes.
        Store._lock(disk)
        if Store.is_formatted(disk):
            raise NotOurs("the data directory is formatted already")
        with disk_errors("formatting the data directory"):
            VoteFile.create(disk)
            write_identity(disk, Identity(node_id=node_id, incarnation=incarnation))

    @staticmethod
    def _lock(disk: Disk) -> None:
        with disk_errors("locking the data directory"):
            try:
                disk.lock()
            except BlockingIOError as error:
                raise DirectoryInUse("another process has this data directory open") from error

    @staticmethod
    def halt(disk: Disk, why: str) -> None:
        """Make every later `open` of a directory raise Halted with this text."""
        with disk_errors("recording why the node halted"):
            write_halted(disk, why)

    @staticmethod
    def open(
        disk: Disk, *, node_id: NodeId, config: StoreConfig, salvage: bool = False
    ) -> tuple[Store, Recovered]:
        """Read and verify the directory, and rewrite what may be only in the page cache.

        `salvage` is for seeding a new cluster, where any earlier state will do: the directory may
        be halted, or have lost the end of its log.

        Raise DiskFailed, with the space needed, if the disk is too full even for this.
        """
        Store._lock(disk)
        if not Store.is_formatted(disk):
            raise NotOurs("the data directory is not formatted")
        try:
            with disk_errors("reading the data directory", may_be_full=True):
                return Store._recover(disk, node_id, config, salvage=salvage)
        except NoRoom as error:
            # Even overwriting in place failed: the file system is copy-on-write, or a file had been
            # truncated.
            needed = (
                f"free more than {config.segment_size} bytes on that volume and restart the node"
            )
            raise DiskFailed(f"{error}: {needed}") from error.__cause__

    @staticmethod
    def _recover(
        disk: Disk, node_id: NodeId, config: StoreConfig, *, salvage: bool
    ) -> tuple[Store, Recovered]:
        identity = read_identity(disk)
        if identity.node_id != node_id:
            raise NotOurs(
                f"the data directory belongs to node {identity.node_id}, not node {node_id}"
            )
        if not salvage and (why := read_halted(disk)) is not None:
            raise Halted(why)
        # Delete before writing anything: on a full disk, this may be the only space for the votes.
        # It is safe, because a file is retired only after its replacement is durable.
        remove_all(disk, TEMPORARY)
        votes, hard_state = VoteFile.recover(disk)
        snapshots = SnapshotFiles(disk)
        snapshot = snapshots.recover()
        wal = Wal(disk, segment_size=config.segment_size)
        mark = LogMark() if salvage else votes.mark
        in_snapshot = snapshot is not None and mark.commit_index <= snapshot.index
        entries = wal.recover(
            segment_min=mark.segment, index_min=0 if in_snapshot else mark.commit_index
        )
        store = Store(disk, identity, wal, votes, snapshots)
        store._track_terms(entries)
        if entries and hard_state.term < entries[-1].term:
            problem = f"term {hard_state.term} is lower than the last log entry's term, {entries[-1].term}"
            raise Damaged(file=" and ".join(VOTES), offset=0, problem=problem)
        entries = store._after(snapshot, entries)
        if not salvage:
            if (
                snapshot is not None
                and store._term_at(snapshot.index) != snapshot.term
                and not entries
            ):
                # A snapshot's installation was interrupted, or nothing has been written since.
                store._drop_log(snapshot)
            store._mark_segment()
        store._retired.scan()
        return store, Recovered(
            node_id=identity.node_id,
            incarnation=identity.incarnation,
            cluster_id=identity.cluster_id,
            first_membership=identity.first_membership,
            logged_renewal_ttl_ms=identity.logged_renewal_ttl_ms,
            audit_full=identity.audit_full,
            first_version=identity.first_version,
            hard_state=hard_state,
            snapshot=snapshot,
            entries=tuple(entries),
        )

    def _after(self, snapshot: SnapshotMeta | None, entries: list[Entry]) -> list[Entry]:
        """Return the entries after the snapshot, or none if the log conflicts with it."""
        start = snapshot.index if snapshot is not None else Index(0)
        if entries and entries[0].index > start + 1:
            name = self._wal.segments[0].name if self._wal.segments else PREFIX
            problem = f"entries are missing: the snapshot ends at {start}, but the log begins at {entries[0].index}"
            raise Damaged(file=name, offset=0, problem=problem)
        if snapshot is not None and entries and self._term_at(start) not in (snapshot.term, None):
            return []
        return [entry for entry in entries if entry.index > start]

    def close(self) -> None:
        """Close and unlock the directory."""
        self._disk.close()

    def set_cluster(
        self,
        *,
        cluster_id: str,
        membership: Membership,
        logged_renewal_ttl_ms: int,
        audit_full: str = AUDIT_FULL_UNSTATED,
        first_version: int = 1,
    ) -> None:
        """Record the cluster that this node joins. Idempotent; a different cluster is refused."""
        identity = self._identity
        if identity.cluster_id is not None:
            if identity.cluster_id != cluster_id:
                raise ClusterMismatch(
                    f"this node belongs to cluster {identity.cluster_id}, not {cluster_id}"
                )
            return
        joined = Identity(
            node_id=identity.node_id,
            incarnation=identity.incarnation,
            cluster_id=cluster_id,
            first_membership=membership,
            logged_renewal_ttl_ms=logged_renewal_ttl_ms,
            audit_full=audit_full,
            first_version=first_version,
        )
        with disk_errors("writing the identity file"):
            write_identity(self._disk, joined)
        self._identity = joined

    def pledge(self) -> str:
        """Return what `set_pledge` recorded, or ""."""
        with disk_errors("reading the pledge file"):
            return read_pledge(self._disk)

    def set_pledge(self, cluster_id: str) -> None:
        """Record the only cluster that this empty node may help to form."""
        with disk_errors("writing the pledge file"):
            write_pledge(self._disk, cluster_id)

    def has_new_cluster_file(self) -> bool:
        """Return whether an operator has allowed this node to form a cluster."""
        with disk_errors("listing the data directory"):
            return NEW_CLUSTER in self._disk.list()

    def remove_new_cluster_file(self) -> None:
        """Use up that permission, if it is there."""
        if self.has_new_cluster_file():
            with disk_errors(f"removing the {NEW_CLUSTER} file"):
                self._disk.unlink(NEW_CLUSTER)
                self._disk.fsync_dir()

    # The log

    def write(self, writes: Sequence[Write]) -> int:
        """Sync the latest vote, then all entries as one record. Return the last write's number.

        After DiskFailed, nothing more may be acknowledged and the process must exit.
        """
        hard_states = [write.hard_state for write in writes if write.hard_state is not None]
        entries = _merged(writes)
        if hard_states:
            with disk_errors("writing the vote file"):
                self._votes.write(hard_states[-1])
        if entries:
            with disk_errors("writing the log"):
                self._wal.append(entries)
                self._mark_segment()
            self._track_terms(entries)
        return writes[-1].number

    def _mark_segment(self) -> None:
        """Mark a new segment, after its first record is durable and before it is acknowledged."""
        mark = self._votes.mark
        if self._wal.last_number > mark.segment:
            self._votes.write_mark(mark._replace(segment=self._wal.last_number))

    @property
    def commit_index(self) -> Index:
        """The highest index that is recorded as committed."""
        return Index(self._votes.mark.commit_index)

    def note_commit(self, index: Index) -> None:
        """Record that the durable entries up to `index` are committed."""
        with disk_errors("writing the vote file"):
            self._votes.note_commit(index)

    def seal(self) -> None:
        """Seal the log. The node calls this once writes have paused."""
        with disk_errors("sealing the log"):
            self._wal.seal()

    @property
    def is_prepared(self) -> bool:
        """Whether the next segment is preallocated and nothing is left to free."""
        return self._wal.spare_is_ready and not self._retired

    @property
    def is_behind(self) -> bool:
        """Whether the log has grown so much that `prepare` must not be postponed."""
        if not self._wal.spare_is_ready:
            return self._wal.spare_is_behind
        grown = self._wal.written_size - self._freed_at_size
        return grown >= FREE_EVERY_SIZE and bool(self._retired)

    def prepare(self) -> Prepared:
        """Preallocate a slice of the next segment, or else free a slice of a retired file.

        A full disk is a result, not an error, because the current segment still has space.
        """
        if not self._wal.spare_is_ready:
            try:
                with disk_errors("preallocating a segment"):
                    self._wal.prepare_slice()
            except NoRoom:
                if not self._retired:
                    return Prepared.NO_ROOM
                self.free_slice()
        else:
            self.free_slice()
        if self.is_prepared:
            return Prepared.READY
        return Prepared.BEHIND if self.is_behind else Prepared.MORE

    def free_slice(self) -> bool:
        """Free a slice of a retired file. Return whether more remains."""
        if self._retired:
            with disk_errors("removing old snapshots and log segments"):
                self._retired.free_slice()
            self._freed_at_size = self._wal.written_size
        return bool(self._retired)

    # Snapshots

    def begin_snapshot(
        self,
        *,
        index: Index,
        term: Term,
        stamp_us: int,
        wall_us: int,
        membership: bytes,
        base: SnapshotMeta | None = None,
    ) -> SnapshotWriter:
        """Start saving the state at `index`: in full, or as an increment to the newest, `base`.

        Raise SnapshotGone if a received snapshot has replaced `base`. The writer must be aborted
        before a received snapshot is installed.
        """
        meta = SnapshotMeta(index, term, stamp_us, wall_us, membership, 0, b"")
        return self._snapshots.begin(meta, base)

    def compact(self, meta: SnapshotMeta) -> None:
        """Retire the snapshots and segments that a durable snapshot covers, for `prepare` to free."""
        with disk_errors("removing old snapshots and log segments"):
            self._snapshots.remove_older(meta)
            self._wal.compact(meta.index)
            self._retired.scan()

    def read_snapshot(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        """Read part of a snapshot's file. Raise SnapshotGone if a newer one replaced it."""
        with disk_errors("reading a snapshot"):
            return self._snapshots.read(meta, offset, size)

    def snapshot_chunks(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Yield a snapshot's chunks in the order in which they were appended."""
        with disk_errors("reading a snapshot"):
            yield from self._snapshots.chunks(meta)

    def store_chunk(self, meta: SnapshotMeta, offset: int, data: bytes) -> int:
        """Store part of a snapshot being received, and return the next offset. Raise NoRoom."""
        try:
            with disk_errors("storing a received snapshot", may_be_full=True):
                return self._snapshots.store_chunk(meta, offset, data)
        except NoRoom:
            # The log needs the space that the partial file takes.
            with disk_errors("discarding a received snapshot"):
                self._snapshots.discard_received()
            raise

    def install_snapshot(self, meta: SnapshotMeta) -> None:
        """Commit the received snapshot. Drop the log unless it has the snapshot's last entry."""
        with disk_errors("installing a snapshot"):
            self._snapshots.install(meta)
            if self._term_at(meta.index) != meta.term:
                self._drop_log(meta)
            self._snapshots.remove_older(meta)
            self._retired.scan()

    def free_bytes(self) -> int:
        """Return the free space on the directory's file system."""
        with disk_errors("checking free disk space"):
            return self._disk.free_bytes()

    @property
    def log_bytes(self) -> int:
        """The total size of the log's segments."""
        return self._wal.size

    # The terms of the log

    def _drop_log(self, snapshot: SnapshotMeta) -> None:
        # Move the mark first, so that a crash cannot leave it naming a deleted segment. From now on
        # it guards the snapshot instead.
        self._votes.write_mark(LogMark(segment=0, commit_index=snapshot.index))
        self._wal.drop()
        self._terms.clear()
        self._last_index = Index(0)

    def _track_terms(self, entries: Sequence[Entry]) -> None:
        """Update the runs of terms, so that `_term_at` need not read the log."""
        for entry in entries:
            while self._terms and self._terms[-1][0] >= entry.index:
                self._terms.pop()
            if not self._terms or self._terms[-1][1] != entry.term:
                self._terms.append((entry.index, entry.term))
        if entries:
            self._last_index = entries[-1].index

    def _term_at(self, index: Index) -> Term | None:
        if index > self._last_index:
            return None
        return next((term for first, term in reversed(self._terms) if first <= index), None)


def _merged(writes: Sequence[Write]) -> list[Entry]:
    """Concatenate the writes' entries, omitting those that a later write overwrites."""
    merged: list[Entry] = []
    for write in writes:
        if not write.entries:
            continue
        first = write.entries[0].index
        if merged and first <= merged[-1].index:
            if first <= merged[0].index:
                merged.clear()
            else:
                del merged[first - merged[0].index :]
        merged += write.entries
    return merged
