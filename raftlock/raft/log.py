"""The in-memory log since the last compaction. Applied entries are transparently compressed."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from raftlock.raft.block import Block, compress, decompress, entry_size
from raftlock_wire.entry import Entry, SnapshotMeta
from raftlock_wire.ids import Index, Term
from raftlock_wire.invariant import check

_last = attrgetter("last")
BLOCK_SIZE = 64 << 10
"""The bytes of entries per block: the size of LZ4's window, and at most 256 entries."""
COMPRESS_SLICE = 8
"""The most blocks per `compress_before`: a few milliseconds, and more than a usual turn applies."""
FREE_SLICE = 5_000
"""The entries freed per `free`: about a millisecond. A long log at once would take hundreds."""


class Position(NamedTuple):
    """Identifies an entry across members' logs."""

    index: Index  # type: ignore[assignment]  # it shadows tuple.index, which is unused
    term: Term
    wall_us: int | None
    """None if unknown."""


class Log:
    """The entries after `base_index`, up to `last_index`. The base's term is still known."""

    __slots__ = (
        "_blocks",
        "_open_count",
        "_open_size",
        "_recent",
        "base_index",
        "base_stamp_us",
        "base_term",
        "base_wall_us",
        "dropped",
        "last_index",
    )

    def __init__(self, snapshot: SnapshotMeta | None, entries: Sequence[Entry]) -> None:
        self.base_index = snapshot.index if snapshot is not None else Index(0)
        self.base_term = snapshot.term if snapshot is not None else Term(0)
        self.base_stamp_us = snapshot.stamp_us if snapshot is not None else 0
        self.base_wall_us = snapshot.wall_us if snapshot is not None else 0
        self.last_index = self.base_index
        """The index of the last entry, or of the base if there is none."""
        self._blocks: list[Block] = []
        """The compressed entries. The base may lie within the first block."""
        self._recent: list[Entry] = []
        """The entries after the blocks. The last entry is always here."""
        self._open_count = self._open_size = 0
        """The count and size of the leading recent entries that are assigned to the next block."""
        self.dropped: list[Entry] = []
        """Entries that have been compacted but not yet freed."""
        for entry in entries:
            if entry.index > self.base_index:
                check(entry.index == self.last_index + 1, "the recovered log has no gap")
                self.append(entry)

    @property
    def last_term(self) -> Term:
        """The term of the last entry."""
        return self._recent[-1].term if self._recent else self.base_term

    @property
    def last_stamp_us(self) -> int:
        """The highest stamp in the log (L7)."""
        return self._recent[-1].stamp_us if self._recent else self.base_stamp_us

    @property
    def last_wall_us(self) -> int:
        """The highest wall-clock time in the log."""
        return self._recent[-1].wall_us if self._recent else self.base_wall_us

    def term_at(self, index: int) -> Term | None:
        """Return the term at `index`, or None before the base or after the end."""
        if self.base_index < index <= self.last_index:
            return self._recent[-1].term if index == self.last_index else self._term_of(index)
        return self.base_term if index == self.base_index else None

    def position(self, index: int) -> Position:
        """Return the position of the base, or of an entry in the log."""
        if index == self.base_index:
            return Position(self.base_index, self.base_term, self.base_wall_us)
        entry = self.entry(index)
        return Position(entry.index, entry.term, entry.wall_us)

    def entry(self, index: int) -> Entry:
        """Return the entry at an index that is in the log."""
        check(index > self.base_index, "the entry was not compacted")
        return self.between(index, index)[0]

    def all_entries(self) -> list[Entry]:
        """Return every entry. This is slow, and meant for startup and the checkers."""
        return self.between(self.base_index + 1, self.last_index)

    def slice(self, first: int, count_max: int, size_max: int) -> tuple[Entry, ...]:
        """Return entries from `first` on, within the bounds, but at least one if any exists."""
        found: list[Entry] = []
        size = 0
        for entry in self._read(first, first + count_max - 1):
            size += len(entry.data)
            if found and size > size_max:
                break
            found.append(entry)
        return tuple(found)

    def between(self, first: int, last: int) -> list[Entry]:
        """Return the entries `first` to `last`, inclusive."""
        return list(self._read(first, last)) if first <= last else []

    def append(self, entry: Entry) -> None:
        """Add the entry after the last one."""
        self._recent.append(entry)
        self.last_index = entry.index

    def truncate(self, from_index: int) -> None:
        """Remove the entry at `from_index` and all after it."""
        position = self._position(from_index)
        check(position > 0 or not self._blocks, "what is applied is not cut off")
        del self._recent[position:]
        self.last_index = self._recent[-1].index if self._recent else self.base_index

    def first_index_of_term(self, term: Term, until: int) -> Index:
        """Return the first index of the run of `term` that contains `until`."""
        indexes = range(self.base_index + 1, until + 1)
        return Index(indexes.start + bisect_left(indexes, term, key=self._term_of))

    def last_index_of_term(self, term: Term, before: int) -> Index:
        """Return the last index up to `before` with a term of at most `term`, or the base."""
        indexes = range(self.base_index + 1, min(before, self.last_index) + 1)
        return Index(self.base_index + bisect_right(indexes, term, key=self._term_of))

    def tail_from(self, last: int, size_min: int) -> Index:
        """Return the first index of the shortest run that ends at `last` and has `size_min` bytes.

        If the log is shorter, return its first index.
        """
        recent = self._recent[: max(self._position(last + 1), 0)]
        first, missing = _extend_tail(last + 1, size_min, recent)
        for block in reversed(self._blocks[: self._block_number(last) + 1]):
            if missing <= 0:
                break
            if block.last <= last and block.size <= missing:
                first, missing = block.first, missing - block.size
            else:
                first, missing = _extend_tail(first, missing, self.between(block.first, first - 1))
        return Index(max(first, self.base_index + 1))

    def compress_before(self, applied_index: int) -> None:
        """Compress full blocks of the entries before `applied_index`, a bounded number per call."""
        recent, left = self._recent, COMPRESS_SLICE
        for _ in range(self._position(applied_index) - self._open_count):
            entry = recent[self._open_count]
            self._open_count += 1
            self._open_size += entry_size(entry)
            if self._open_size >= BLOCK_SIZE or recent[self._open_count].term != entry.term:
                self._blocks.append(compress(recent[: self._open_count]))
                del recent[: self._open_count]
                self._open_count = self._open_size = 0
                left -= 1
                if not left:
                    return

    def compact(self, meta: SnapshotMeta, keep_from: int) -> None:
        """Drop the entries before `keep_from`, but none after the snapshot's index."""
        base = min(keep_from - 1, meta.index)
        if base > self.base_index:
            entry = self.entry(base)
            self._drop_before(base + 1)
            self._set_base(entry)

    def reset(self, meta: SnapshotMeta) -> None:
        """Drop every entry, and make the snapshot the base."""
        self._drop_before(self.last_index + 1)
        self._set_base(meta)
        self.last_index = meta.index

    def free(self) -> None:
        """Free a slice of the dropped entries."""
        del self.dropped[-FREE_SLICE:]

    def _position(self, index: int) -> int:
        """Return an index's position in `_recent`, which is negative for earlier entries."""
        return index - self.last_index - 1 + len(self._recent)

    def _block_number(self, index: int) -> int:
        return bisect_left(self._blocks, index, key=_last)

    def _term_of(self, index: int) -> Term:
        position = self._position(index)
        if position >= 0:
            return self._recent[position].term
        return self._blocks[self._block_number(index)].term

    def _read(self, first: int, last: int) -> Iterable[Entry]:
        position = self._position(first)
        if position < 0:
            return self._read_from_blocks(first, last)
        return self._recent[position : position + last + 1 - first]

    def _read_from_blocks(self, first: int, last: int) -> Iterator[Entry]:
        """Decompress lazily, since a message may be full after the first block."""
        for block in self._blocks[self._block_number(first) : self._block_number(last) + 1]:
            yield from decompress(block, first, last)
        yield from self._recent[: max(self._position(last + 1), 0)]

    def _set_base(self, base: Entry | SnapshotMeta) -> None:
        self.base_index, self.base_term = base.index, base.term
        self.base_stamp_us, self.base_wall_us = base.stamp_us, base.wall_us

    def _drop_before(self, index: int) -> None:
        """Remove entries. Blocks are few and are freed at once; the rest are left to `free`."""
        del self._blocks[: self._block_number(index)]
        count = self._position(index)
        if count <= 0:
            return
        dropped, self._recent = self._recent, self._recent[count:]
        del dropped[count:]
        # `free` deletes from the end of the list, which moves no other items.
        dropped.reverse()
        self.dropped = dropped + self.dropped if self.dropped else dropped
        self._open_count = self._open_size = 0


def _extend_tail(first: int, missing: int, before: Sequence[Entry]) -> tuple[int, int]:
    """Extend a run backwards by `missing` bytes. Return its first index and what is still missing."""
    for entry in reversed(before):
        if missing <= 0:
            break
        first, missing = entry.index, missing - entry_size(entry)
    return first, missing
