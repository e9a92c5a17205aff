"""A node's whole data directory behind one object: identity, votes, log and snapshots.

It owns the order in which they are written and recovered (decisions 10 to 14).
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
    VOTES,
    Identity,
    LogMark,
    VoteFile,
    read_halted,
    read_identity,
    write_halted,
    write_identity,
)
from raftlock.storage.snapshots import RECEIVING, SAVING, SnapshotFiles, SnapshotWriter
from raftlock.storage.wal import PREFIX, REWRITE, SEGMENT_SIZE_MIN, SPARE, Wal
from raftlock_wire.entry import Entry, HardState, SnapshotMeta, Write
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.limits import AUDIT_FULL_UNSTATED
from raftlock_wire.membership import Membership

TEMPORARY = (SPARE, REWRITE, SAVING, RECEIVING)
"""Files that are of use only to the process that made them."""
FREE_EVERY_SIZE = 256 << 10
"""Bytes of log after which a slice of old files is freed at the latest: they go faster than log and snapshots make them."""


class Prepared(Enum):
    """How far the next segment is, and what was left behind."""

    READY = auto()
    MORE = auto()
    BEHIND = auto()
    """There is more, and it must not be put off."""
    NO_ROOM = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreConfig:
    """Sizes in bytes."""

    segment_size: int = 64 << 20

    def __post_init__(self) -> None:
        if self.segment_size < SEGMENT_SIZE_MIN:
            raise ValueError(
                f"segment_size is {self.segment_size}, but must be at least {SEGMENT_SIZE_MIN}"
            )


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovered:
    """What a data directory held, all of it durable."""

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
    """An open data directory. One thread at a time may call it."""

    def __init__(
        self, disk: Disk, identity: Identity, wal: Wal, votes: VoteFile, snapshots: SnapshotFiles
    ) -> None:
        self._disk = disk
        self._identity = identity
        self._wal = wal
        self._votes = votes
        self._snapshots = snapshots
        self._leavings = DeferredDelete(disk)
        self._freed_at_size = 0
        self._terms: list[tuple[Index, Term]] = []
        """(first index, term) of each run of one term in the log."""
        self._last_index = Index(0)

    # life

    @staticmethod
    def is_formatted(disk: Disk) -> bool:
        """Return whether the directory is a node's. Raise NotOurs if it holds other things."""
        with disk_errors("listing the data directory"):
            names = disk.list()
        if IDENTITY in names:
            return True
        # Formatting that was cut off left at most these; a log or a snapshot without an identity is not ours to erase.
        foreign = [name for name in names if name not in (*VOTES, IDENTITY + ".tmp")]
        if foreign:
            raise NotOurs(
                f"the data directory contains {foreign[0]} but no {IDENTITY} file, so it is not a raftlock data directory"
            )
        return False

    @staticmethod
    def format(disk: Disk, *, node_id: NodeId, incarnation: str) -> None:
        """Make an empty directory a node's. Raise NotOurs if it is one already."""
        # Locked before it is looked at: of two processes that find it empty, the later one would erase the other's votes.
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
        """Read everything, verify it, and make it durable again before it is used (decision 12).

        With `salvage` it is read only to begin another cluster, for which any earlier state will do: it may be halted,
        or have lost the end of its log.

        Raise DiskFailed if the volume is so full that not even that can be done; it says how much room is needed.
        """
        Store._lock(disk)
        if not Store.is_formatted(disk):
            raise NotOurs("the data directory is not formatted")
        try:
            with disk_errors("reading the data directory", asks_room=True):
                return Store._recover(disk, node_id, config, salvage=salvage)
        except NoRoom as error:
            # Votes and log were written over themselves: this file system copies what is written over, or a file was cut.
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
        # Before anything is written: a full volume has no other room, not even for the votes. Nothing reads these files
        # again, and what replaces one that was in use got its name durably before that one lost its own.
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
        store._note(entries)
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
                # An installation was interrupted, or nothing was written since.
                store._drop_log(snapshot)
            store._mark_segment()
        store._leavings.look()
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
        """Return the entries after the snapshot. There are none in a log that disagrees with it."""
        start = snapshot.index if snapshot is not None else Index(0)
        if entries and entries[0].index > start + 1:
            name = self._wal.segments[0].name if self._wal.segments else PREFIX
            problem = f"entries are missing: the snapshot ends at {start}, but the log begins at {entries[0].index}"
            raise Damaged(file=name, offset=0, problem=problem)
        if snapshot is not None and entries and self._term_at(start) not in (snapshot.term, None):
            return []
        return [entry for entry in entries if entry.index > start]

    def close(self) -> None:
        """Let go of the directory."""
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
        """Make the first membership durable (decision 13). The same again is fine; another cluster is refused."""
        identity = self._identity
        if identity.cluster_id is not None:
            if identity.cluster_id != cluster_id:
                raise ClusterMismatch(
                    f"this node belongs to cluster {identity.cluster_id}, not {cluster_id}"
                )
            return
        told = Identity(
            node_id=identity.node_id,
            incarnation=identity.incarnation,
            cluster_id=cluster_id,
            first_membership=membership,
            logged_renewal_ttl_ms=logged_renewal_ttl_ms,
            audit_full=audit_full,
            first_version=first_version,
        )
        with disk_errors("writing the identity file"):
            write_identity(self._disk, told)
        self._identity = told

    # the log

    def write(self, writes: Sequence[Write]) -> int:
        """Make writes durable: the newest vote first, then all entries in one record. Return the last one's number.

        Raise DiskFailed, after which nothing may be acknowledged and the process ends.
        """
        hard_state = next(
            (w.hard_state for w in reversed(writes) if w.hard_state is not None), None
        )
        entries = _merged(writes)
        if hard_state is not None:
            with disk_errors("writing the vote file"):
                self._votes.write(hard_state)
        if entries:
            with disk_errors("writing the log"):
                self._wal.append(entries)
                self._mark_segment()
            self._note(entries)
        return writes[-1].number

    def _mark_segment(self) -> None:
        """Record a new segment: after its first record is durable, and before that record is acknowledged."""
        mark = self._votes.mark
        if self._wal.last_number > mark.segment:
            self._votes.write_mark(mark._replace(segment=self._wal.last_number))

    @property
    def commit_index(self) -> Index:
        """Return the highest index that is recorded as committed."""
        return Index(self._votes.mark.commit_index)

    def note_commit(self, index: Index) -> None:
        """Record that the durable entries up to `index` are committed."""
        with disk_errors("writing the vote file"):
            self._votes.note_commit(index)

    def seal(self) -> None:
        """Seal the log, 20 ms after the last write."""
        with disk_errors("sealing the log"):
            self._wal.seal()

    @property
    def is_prepared(self) -> bool:
        """Return whether the next segment is preallocated, and nothing is left to free."""
        return self._wal.spare_is_ready and not self._leavings

    @property
    def is_behind(self) -> bool:
        """Return whether the log has grown so much that `prepare` must not be put off."""
        if not self._wal.spare_is_ready:
            return self._wal.spare_is_behind
        grown = self._wal.written_size - self._freed_at_size
        return grown >= FREE_EVERY_SIZE and bool(self._leavings)

    def prepare(self) -> Prepared:
        """Preallocate a slice of the next segment, or else free one of what was left behind.

        No room is an answer, not an error (decision 12).
        """
        if not self._wal.spare_is_ready:
            try:
                with disk_errors("preallocating a segment"):
                    self._wal.prepare_slice()
            except NoRoom:
                if not self._leavings:
                    return Prepared.NO_ROOM
                self.free_slice()
        else:
            self.free_slice()
        if self.is_prepared:
            return Prepared.READY
        return Prepared.BEHIND if self.is_behind else Prepared.MORE

    def free_slice(self) -> bool:
        """Free a part of what is out of use. Return whether there is more."""
        if self._leavings:
            with disk_errors("removing old snapshots and log segments"):
                self._leavings.free_slice()
            self._freed_at_size = self._wal.written_size
        return bool(self._leavings)

    # snapshots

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
        """Begin to save the state after `index`: whole, or as an increment to `base`, the newest snapshot.

        Raise SnapshotGone if a received one has replaced that. Before one is installed, the writer must be given up.
        """
        meta = SnapshotMeta(index, term, stamp_us, wall_us, membership, 0, b"")
        return self._snapshots.begin(meta, base)

    def compact(self, meta: SnapshotMeta) -> None:
        """Take out of use what a durable snapshot replaces: older snapshots, then log segments. `prepare` frees them."""
        with disk_errors("removing old snapshots and log segments"):
            self._snapshots.remove_older(meta)
            self._wal.compact(meta.index)
            self._leavings.look()

    def read_snapshot(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        """Return a part of a snapshot's file. Raise SnapshotGone if a newer one replaced it."""
        with disk_errors("reading a snapshot"):
            return self._snapshots.read(meta, offset, size)

    def snapshot_chunks(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Return the chunks of a snapshot as they were appended."""
        with disk_errors("reading a snapshot"):
            yield from self._snapshots.chunks(meta)

    def store_chunk(self, meta: SnapshotMeta, offset: int, data: bytes) -> int:
        """Store a part of a received snapshot. Return the offset that comes next. Raise NoRoom if there is none."""
        try:
            with disk_errors("storing a received snapshot", asks_room=True):
                return self._snapshots.store_chunk(meta, offset, data)
        except NoRoom:
            # The room that it took so far is the log's.
            with disk_errors("discarding a received snapshot"):
                self._snapshots.give_up_received()
            raise

    def install_snapshot(self, meta: SnapshotMeta) -> None:
        """Put a received snapshot in place; drop the log unless it contains its index and term (decision 12)."""
        with disk_errors("installing a snapshot"):
            self._snapshots.install(meta)
            if self._term_at(meta.index) != meta.term:
                self._drop_log(meta)
            self._snapshots.remove_older(meta)
            self._leavings.look()

    def free_bytes(self) -> int:
        """Return how much room is left."""
        with disk_errors("checking free disk space"):
            return self._disk.free_bytes()

    @property
    def log_bytes(self) -> int:
        """Return the size of all segments."""
        return self._wal.size

    # what the log holds

    def _drop_log(self, snapshot: SnapshotMeta) -> None:
        # First, so that a crash leaves no mark of a segment that is gone. From here on the snapshot is what must not be lost.
        self._votes.write_mark(LogMark(segment=0, commit_index=snapshot.index))
        self._wal.drop()
        self._terms.clear()
        self._last_index = Index(0)

    def _note(self, entries: Sequence[Entry]) -> None:
        """Keep the runs of terms, so that an (index, term) can be looked up without reading."""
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
    """Return the entries of several writes as one, what a later one replaces left out."""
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
