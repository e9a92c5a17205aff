"""The lock table as it was: a snapshot, or nothing, and the audit's entries applied to it again up to a moment.

Apply is a function of state and entry (decision 6), so this is the very state that every node had then: its digest is
theirs. It reads a data directory and never writes there. It must not know the command line.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from io import SEEK_END
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.audit.query.filter import Question
from raftlock.audit.query.merge import INDEX_MAX, Disk
from raftlock.audit.query.rows import iso
from raftlock.audit.segments.format import Record, decode_groups
from raftlock.audit.segments.reader import Directory
from raftlock.locks import Grant, LockTable, UnknownCommand
from raftlock.replica.disk.jobs import load_chunks
from raftlock.storage.disk import Disk as DiskPort
from raftlock.storage.snapshots import PREFIX, SUFFIX, SnapshotFiles, SnapshotWriter, read_meta
from raftlock_wire.entry import EntryKind, SnapshotMeta
from raftlock_wire.ids import Index, Term

_NOTHING = SnapshotMeta(Index(0), Term(0), 0, 0, b"", 0, b"")


class CannotRestore(Exception):
    """The records do not lead to that moment: the words say from where to where they do."""


@dataclass(frozen=True, slots=True)
class Moment:
    """An index, or a time: the state behind the last entry that is not later."""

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
    """What to begin with."""

    index: int
    load: Callable[[], tuple[LockTable, SnapshotMeta]]


class OpenFile:
    """As much of the disk port as reading one snapshot takes. It is open: a running node renames it with each increment."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file

    def size(self, name: str) -> int:
        """See storage's Disk."""
        del name
        return self._file.seek(0, SEEK_END)

    def pread(self, name: str, offset: int, size: int) -> bytes:
        """See storage's Disk."""
        del name
        self._file.seek(offset)
        return self._file.read(size)


class Replay:
    """A table on its way through time."""

    def __init__(self, data: Path, *, look: Callable[[int], None] = lambda _: None) -> None:
        """Take a node's data directory. `look` is told each index."""
        self._data = data
        self._look = look
        self.table = LockTable()
        self.term = 0
        self.membership = b""
        self._disk = Disk(Directory(data / AUDIT_DIRECTORY))
        self._records: Iterator[Record] = iter(())
        self._next: Record | None = None

    def begin(self, moment: Moment) -> None:
        """Begin at the last state of which the directory has all, at or before a moment. Raise CannotRestore."""
        with snapshots(self._data) as saved:
            self._begin(moment, saved)

    def _begin(self, moment: Moment, saved: list[Base]) -> None:
        for base in reversed([Base(0, lambda: (LockTable(), _NOTHING)), *saved]):
            if moment.index is not None and base.index > moment.index:
                continue
            self._records = self._from(base.index)
            self._next = next(self._records, None)
            # A snapshot at the very end needs no record; an empty table needs the first.
            leads_on = self._next is not None and self._next.entry.index == base.index + 1
            if not leads_on and (self._next is not None or not base.index):
                continue
            table, meta = base.load()
            if moment.wall_us is None or table.wall_us <= moment.wall_us:
                self.table, self.term, self.membership = table, meta.term, meta.membership
                return
        raise CannotRestore(self._why_not(moment, saved))

    def go_to(self, moment: Moment) -> None:
        """Apply what comes up to a moment. Raise CannotRestore if an entry on the way is missing, or it is not yet."""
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
        groups: tuple[Any, ...] = ()
        if entry.kind is EntryKind.BATCH:
            groups = tuple(decode_groups(entry.data))
        elif entry.kind is EntryKind.MEMBERSHIP:
            self.membership = entry.data
        self.table.apply(entry.index, entry.stamp_us, entry.wall_us, groups)
        self.term = entry.term
        self._look(entry.index)

    def _from(self, index: int) -> Iterator[Record]:
        for span in self._disk.spans(Question(), after=index, before=INDEX_MAX):
            if span.record is not None:
                yield span.record

    def _why_not(self, moment: Moment, saved: list[Base]) -> str:
        first = next((r.entry.index for r in self._from(0)), None)
        begins = f"its records begin at index {first}" if first else "it has no records"
        found = ", ".join(str(base.index) for base in saved) or "none"
        return f"the state at {moment} cannot be rebuilt from {self._data}: {begins}, and its snapshot indexes are: {found}"

    def save(self, disk: DiskPort) -> SnapshotMeta:
        """Write the state as a snapshot, in the form of a node's."""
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
    """Open the snapshots in a directory, the oldest first."""
    with ExitStack() as stack:
        found = []
        for path in sorted(data.glob(f"{PREFIX}*{SUFFIX}")):
            index = path.name.removeprefix(PREFIX).partition("-")[0]
            file = OpenFile(stack.enter_context(path.open("rb")))
            found.append(Base(int(index), partial(_load, file, path.name)))
        yield found


def _load(file: OpenFile, name: str) -> tuple[LockTable, SnapshotMeta]:
    port: Any = file  # reading takes no more of the port
    meta = read_meta(port, name)
    table = load_chunks(SnapshotFiles(port).chunks(meta)).table
    # No snapshot follows that would take them.
    table.changes = None
    return table, meta


def locks_of(table: LockTable, prefix: str = "") -> Iterator[tuple[Grant, int]]:
    """Return the locks that somebody holds or is offered, by name, each with its number of waiters."""
    names = sorted(
        name
        for bucket in range(table.bucket_count)
        for name in (grant.resource for grant in table.iter_grants(bucket))
        if name.startswith(prefix)
    )
    for name in names:
        grant = table.lookup(name)
        if grant is not None:
            yield grant, len(table.queues.get(name, ()))


class Change(NamedTuple):
    """What is another between two moments. None: nobody."""

    resource: str
    before: Grant | None
    after: Grant | None
    waiters_before: int
    waiters_after: int


def changes(
    before: dict[str, tuple[Grant, int]], after: dict[str, tuple[Grant, int]]
) -> Iterator[Change]:
    """Return the locks whose holder, state, lease or number of waiters changed, by name."""
    for name in sorted(before.keys() | after.keys()):
        old, waiters_old = before.get(name, (None, 0))
        new, waiters_new = after.get(name, (None, 0))
        if _seen(old) != _seen(new) or waiters_old != waiters_new:
            yield Change(name, old, new, waiters_old, waiters_new)


def _seen(grant: Grant | None) -> tuple[Any, ...] | None:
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
    "snapshots",
]
