"""The log in memory: entries after a base. Those that are applied lie in compressed blocks, which no caller can tell.

It owns the entries since the last compaction. It must not know terms of office, votes or peers.
"""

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
"""Bytes of entries that fill a block: as far as lz4 looks back, and 256 entries at most."""
COMPRESS_SLICE = 8
"""Blocks made in one call of `compress_before`: some milliseconds, and more than a turn usually applies."""
FREE_SLICE = 5_000
"""Dropped entries freed in one call of `free`: about a millisecond. All of a long log at once are some hundred."""


class Position(NamedTuple):
    """What identifies an entry across the logs of members."""

    index: Index  # type: ignore[assignment]  # the field's word; nobody calls tuple.index on it
    term: Term
    wall_us: int | None
    """None: not known."""


class Log:
    """Entries up to `last_index`, after a base whose term is known."""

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
        """Of the last entry; the base's where there is none."""
        self._blocks: list[Block] = []
        """The base may lie within the first one."""
        self._recent: list[Entry] = []
        """All that follows the blocks. The last entry is always here."""
        self._open_count = self._open_size = 0
        """Of the first recent entries, as far as they are known to belong to the next block."""
        self.dropped: list[Entry] = []
        """No part of the log any more, and not freed yet."""
        for entry in entries:
            if entry.index > self.base_index:
                check(entry.index == self.last_index + 1, "the recovered log has no gap")
                self.append(entry)

    @property
    def last_term(self) -> Term:
        """Return the term of the last entry."""
        return self._recent[-1].term if self._recent else self.base_term

    @property
    def last_stamp_us(self) -> int:
        """Return the highest stamp in the log (rule L7)."""
        return self._recent[-1].stamp_us if self._recent else self.base_stamp_us

    @property
    def last_wall_us(self) -> int:
        """Return the highest wall time in the log."""
        return self._recent[-1].wall_us if self._recent else self.base_wall_us

    def term_at(self, index: int) -> Term | None:
        """Return the term at `index`; None before the base or after the end."""
        if self.base_index < index <= self.last_index:
            return self._term_of(index)
        return self.base_term if index == self.base_index else None

    def position(self, index: int) -> Position:
        """Return the position of the base, or of an entry that the log holds."""
        if index == self.base_index:
            return Position(self.base_index, self.base_term, self.base_wall_us)
        entry = self.entry(index)
        return Position(entry.index, entry.term, entry.wall_us)

    def entry(self, index: int) -> Entry:
        """Return the entry at an index that the log holds."""
        check(index > self.base_index, "the entry was not compacted")
        return self.between(index, index)[0]

    def all_entries(self) -> list[Entry]:
        """Return every entry, for a start and for checkers."""
        return self.between(self.base_index + 1, self.last_index)

    def slice(self, first: int, count_max: int, size_max: int) -> tuple[Entry, ...]:
        """Return entries from `first` on: at least one if there is any, then up to the bounds."""
        found: list[Entry] = []
        size = 0
        for entry in self._read(first, first + count_max - 1):
            size += len(entry.data)
            if found and size > size_max:
                break
            found.append(entry)
        return tuple(found)

    def between(self, first: int, last: int) -> list[Entry]:
        """Return entries `first` to `last`, both included: none if `last` lies before `first`."""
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
        """Return the first index of the run of entries of `term` that reaches `until`."""
        indexes = range(self.base_index + 1, until + 1)
        return Index(indexes.start + bisect_left(indexes, term, key=self._term_of))

    def last_index_of_term(self, term: Term, before: int) -> Index:
        """Return the last index up to `before` whose entry is of `term` or an earlier one; the base if none is."""
        indexes = range(self.base_index + 1, min(before, self.last_index) + 1)
        return Index(self.base_index + bisect_right(indexes, term, key=self._term_of))

    def tail_from(self, last: int, size_min: int) -> Index:
        """Return where the shortest tail up to `last` begins whose `entry_size` is `size_min`, or all there is."""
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
        """Put the entries before the last applied one into blocks, as far as they fill them: a slice a call."""
        recent, left = self._recent, COMPRESS_SLICE
        while left and self._open_count < self._position(applied_index):
            entry = recent[self._open_count]
            self._open_count += 1
            self._open_size += entry_size(entry)
            if self._open_size >= BLOCK_SIZE or recent[self._open_count].term != entry.term:
                self._blocks.append(compress(recent[: self._open_count]))
                del recent[: self._open_count]
                self._open_count = self._open_size = 0
                left -= 1

    def compact(self, meta: SnapshotMeta, keep_from: int) -> None:
        """Drop entries before `keep_from`, which lies at most one after the snapshot's index."""
        base = min(keep_from - 1, meta.index)
        if base > self.base_index:
            entry = self.entry(base)
            self._drop_before(base + 1)
            self._set_base(entry)

    def reset(self, meta: SnapshotMeta) -> None:
        """Hold nothing but the state of a snapshot."""
        self._drop_before(self.last_index + 1)
        self._set_base(meta)
        self.last_index = meta.index

    def free(self) -> None:
        """Free a slice of what was dropped."""
        del self.dropped[-FREE_SLICE:]

    def _position(self, index: int) -> int:
        """Return where an index is among the recent entries: below 0 if it is before them."""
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
        """Decompress no block before it is needed: a message may be full after the first."""
        for block in self._blocks[self._block_number(first) : self._block_number(last) + 1]:
            yield from decompress(block, first, last)
        yield from self._recent[: max(self._position(last + 1), 0)]

    def _set_base(self, base: Entry | SnapshotMeta) -> None:
        self.base_index, self.base_term = base.index, base.term
        self.base_stamp_us, self.base_wall_us = base.stamp_us, base.wall_us

    def _drop_before(self, index: int) -> None:
        """Take entries out of the log. Blocks are few and go at once, the others are left to `free`."""
        del self._blocks[: self._block_number(index)]
        count = self._position(index)
        if count <= 0:
            return
        dropped, self._recent = self._recent, self._recent[count:]
        del dropped[count:]
        # Freed from the end on, where a list gives up items without moving the others.
        dropped.reverse()
        self.dropped = dropped + self.dropped if self.dropped else dropped
        self._open_count = self._open_size = 0


def _extend_tail(first: int, missing: int, before: Sequence[Entry]) -> tuple[int, int]:
    """Add the entries just before a tail to it, until no bytes are missing. Return its first index, and how many are."""
    for entry in reversed(before):
        if missing <= 0:
            break
        first, missing = entry.index, missing - entry_size(entry)
    return first, missing
