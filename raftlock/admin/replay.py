"""Rebuilds a past state of the lock table by replaying the audit log onto a snapshot or an empty table.

Apply depends only on the state and the entry, so the result is exactly the state that every node
had, with the same digest. The data directory is only read.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from io import SEEK_END
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from msgspec.structs import replace

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.merge import INDEX_MAX, Disk
from raftlock.audit.query.rows import iso
from raftlock.audit.segments.format import Record
from raftlock.audit.segments.reader import Directory
from raftlock.locks import Grant, LockTable, UnknownCommand
from raftlock.locks.snapshot.dirty import stop_tracking
from raftlock.replica.jobs.disk import load_chunks
from raftlock.storage.disk import Disk as DiskPort
from raftlock.storage.snapshots import PREFIX, SUFFIX, SnapshotFiles, SnapshotWriter, read_meta
from raftlock_wire.entry import EntryKind, SnapshotMeta
from raftlock_wire.ids import Index, Term
from raftlock_wire.requests import Claim

_EMPTY_META = SnapshotMeta(Index(0), Term(0), 0, 0, b"", 0, b"")


class CannotRestore(Exception):
    """The audit log does not reach the requested moment. The message says what it covers."""


@dataclass(frozen=True, slots=True)
class Moment:
    """A log index or a wall-clock time.

    It denotes the state after the last entry at or before it.
    """

    index: int | None = None
    wall_us: int | None = None

    def is_before(self, record: Record) -> bool:
        """Return whether an entry is later than this moment."""
        if self.index is not None:
            return record.entry.index > self.index
        return self.wall_us is not None and record.entry.wall_us > self.wall_us

    def __str__(self) -> str:
        return f"index {self.index}" if self.index is not None else iso(self.wall_us or 0)


@dataclass(frozen=True, slots=True)
class Base:
    """A starting point for a replay: a snapshot, or the empty table."""

    index: int
    load: Callable[[], tuple[LockTable, SnapshotMeta]]


class OpenFile:
    """The part of the `Disk` port needed to read one snapshot.

    It holds the file open, because a running node renames it with each increment.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file

    def size(self, name: str) -> int:
        """Return the file's size in bytes."""
        del name
        return self._file.seek(0, SEEK_END)

    def pread(self, name: str, offset: int, size: int) -> bytes:
        """Read up to `size` bytes at `offset`."""
        del name
        self._file.seek(offset)
        return self._file.read(size)


class Replay:
    """A lock table that is advanced through the audit log."""

    def __init__(self, data: Path, *, look: Callable[[int], None] = lambda _: None) -> None:
        """`data` is a node's data directory. `look` is called with each applied index."""
        self._data = data
        self._look = look
        self.table = LockTable()
        self.term = 0
        self.membership = b""
        self._disk = Disk(Directory(data / AUDIT_DIRECTORY))
        self._records: Iterator[Record] = iter(())
        self._next: Record | None = None

    def begin(self, moment: Moment) -> None:
        """Load the latest base at or before `moment` that the audit log continues from.

        Raise CannotRestore if there is none.
        """
        with snapshots(self._data) as saved:
            self._begin(moment, saved)

    def _begin(self, moment: Moment, saved: list[Base]) -> None:
        for base in reversed([Base(0, lambda: (LockTable(), _EMPTY_META)), *saved]):
            if moment.index is not None and base.index > moment.index:
                continue
            self._records = self._records_after(base.index)
            self._next = next(self._records, None)
            # A snapshot at the end of the log needs no record. The empty table needs the first one.
            contiguous = self._next is not None and self._next.entry.index == base.index + 1
            if not contiguous and (self._next is not None or not base.index):
                continue
            table, meta = base.load()
            if moment.wall_us is None or table.wall_us <= moment.wall_us:
                self.table, self.term, self.membership = table, meta.term, meta.membership
                return
        raise CannotRestore(self._explain_failure(moment, saved))

    def go_to(self, moment: Moment) -> None:
        """Apply entries up to `moment`.

        Raise CannotRestore if one is missing or the log ends too early.
        """
        while self._next is not None and not moment.is_before(self._next):
            self._apply(self._next)
            self._next = next(self._records, None)
        last = self.table.applied_index
        if moment.index is not None and last < moment.index:
            raise CannotRestore(f"the records end at index {last}, before {moment}")
        if moment.index is None and self._next is None and (last + 1, 0) in self._disk.lacks:
            raise CannotRestore(
                f"the records from {last + 1} on are damaged, and {moment} may be among them"
            )

    def _apply(self, record: Record) -> None:
        entry = record.entry
        if entry.index != self.table.applied_index + 1:
            first, last = self.table.applied_index + 1, entry.index - 1
            raise CannotRestore(f"the records {first} to {last} are not on this node")
        groups = self.table.decode(entry.data) if entry.kind is EntryKind.BATCH else ()
        if entry.kind is EntryKind.MEMBERSHIP:
            self.membership = entry.data
        self.table.apply(entry.index, entry.stamp_us, entry.wall_us, groups)
        self.term = entry.term
        self._look(entry.index)

    def _records_after(self, index: int) -> Iterator[Record]:
        for span in self._disk.spans(RowFilter(), after=index, before=INDEX_MAX):
            if span.record is not None:
                yield span.record

    def _explain_failure(self, moment: Moment, saved: list[Base]) -> str:
        first = next((r.entry.index for r in self._records_after(0)), None)
        begins = f"its records begin at index {first}" if first else "it has no records"
        found = ", ".join(str(base.index) for base in saved) or "none"
        return f"the state at {moment} cannot be rebuilt from {self._data}: {begins}, and its snapshot indexes are: {found}"

    def save(self, disk: DiskPort) -> SnapshotMeta:
        """Write the state as a snapshot, in the format that nodes use."""
        table = self.table
        meta = SnapshotMeta(
            Index(table.applied_index), Term(self.term), table.stamp_us, table.wall_us, self.membership, 0, b"",
        )  # fmt: skip
        writer = SnapshotWriter(disk, meta)
        stream = table.begin_snapshot()
        while (chunk := stream.next_chunk()) is not None:
            writer.append(chunk)
        return writer.finish()


@contextmanager
def snapshots(data: Path) -> Iterator[list[Base]]:
    """Open the snapshots in a directory, oldest first."""
    with ExitStack() as stack:
        found = []
        for path in sorted(data.glob(f"{PREFIX}*{SUFFIX}")):
            index = path.name.removeprefix(PREFIX).partition("-")[0]
            file = OpenFile(stack.enter_context(path.open("rb")))
            found.append(Base(int(index), partial(_load, file, path.name)))
        yield found


def _load(file: OpenFile, name: str) -> tuple[LockTable, SnapshotMeta]:
    port: Any = file  # reading uses only size() and pread()
    meta = read_meta(port, name)
    table = load_chunks(SnapshotFiles(port).chunks(meta)).table
    # No incremental snapshot will follow, so do not track changes.
    stop_tracking(table)
    return table, meta


def locks_of(table: LockTable, prefix: str = "") -> Iterator[tuple[Grant, int]]:
    """Yield each holder of each name, with the number of waiters, sorted by name and token.

    A grant of several names is yielded for each, with that name as its `resource`.
    """
    claims = (claim for grant in table.grants for claim in grant.claims)
    for name in sorted({claim.resource for claim in claims if claim.resource.startswith(prefix)}):
        for grant in table.holders(name):
            yield replace(grant, resource=name), table.queues.length(name)


class Change(NamedTuple):
    """How a lock differs between two moments. A grant of None means that it was not held."""

    resource: str
    before: Grant | None
    after: Grant | None
    waiters_before: int
    waiters_after: int


def changes(
    before: Iterable[tuple[Grant, int]], after: Iterable[tuple[Grant, int]]
) -> Iterator[Change]:
    """Yield the locks whose holder, state, TTL or number of waiters changed, sorted by name."""
    earlier, later = _by_place(before), _by_place(after)
    for key in sorted(earlier.keys() | later.keys()):
        old, waiters_old = earlier.get(key, (None, 0))
        new, waiters_new = later.get(key, (None, 0))
        if _compared_fields(old) != _compared_fields(new) or waiters_old != waiters_new:
            yield Change(key[0], old, new, waiters_old, waiters_new)


def _by_place(locks: Iterable[tuple[Grant, int]]) -> dict[tuple[str, int], tuple[Grant, int]]:
    """Key locks so that exclusive holders of a name replace each other, and the others do not."""
    return {
        (grant.resource, 0 if own_claim(grant).limit == 1 else grant.token): (grant, waiters)
        for grant, waiters in locks
    }


def own_claim(grant: Grant) -> Claim:
    """Return a grant's claim on its `resource`."""
    return next(claim for claim in grant.claims if claim.resource == grant.resource)


def _compared_fields(grant: Grant | None) -> tuple[Any, ...] | None:
    return None if grant is None else (grant.token, grant.state, grant.ttl_ms)


__all__ = [
    "CannotRestore",
    "Change",
    "Grant",
    "Moment",
    "Replay",
    "UnknownCommand",
    "changes",
    "locks_of",
    "own_claim",
    "snapshots",
]
