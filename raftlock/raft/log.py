"""The log in memory: entries after a base, with what is committed and handed out.

It owns the entries since the last compaction. It must not know terms of office, votes or peers.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from operator import attrgetter

from raftlock_wire.entry import ENTRY_OVERHEAD_SIZE, Entry, SnapshotMeta
from raftlock_wire.ids import Index, Term
from raftlock_wire.invariant import check

_term = attrgetter("term")
BLOCK = 1_024
"""Entries whose size is known as one. To look at each of the 65,536 that may be kept behind a snapshot takes 20 ms."""
FREE_SLICE = 5_000
"""Dropped entries freed in one call of `free`: about a millisecond. All of a long log at once are some hundred."""


class Log:
    """Entries `first_index` to `last_index`, after a base whose term is known."""

    __slots__ = (
        "_sizes",
        "base_index",
        "base_stamp_us",
        "base_term",
        "base_wall_us",
        "dropped",
        "entries",
        "last_index",
    )

    def __init__(self, snapshot: SnapshotMeta | None, entries: Sequence[Entry]) -> None:
        self.base_index = snapshot.index if snapshot is not None else Index(0)
        self.base_term = snapshot.term if snapshot is not None else Term(0)
        self.base_stamp_us = snapshot.stamp_us if snapshot is not None else 0
        self.base_wall_us = snapshot.wall_us if snapshot is not None else 0
        self.entries: list[Entry] = []
        self.last_index = self.base_index
        """Of the last entry; the base's where there is none."""
        self.dropped: list[Entry] = []
        """No part of the log any more, and not freed yet."""
        self._sizes: dict[int, int] = {}
        """Bytes in memory of the entries `BLOCK * key` up to the next key's; those of the first may be compacted."""
        for entry in entries:
            if entry.index > self.base_index:
                check(entry.index == self.last_index + 1, "the recovered log has no gap")
                self.append(entry)

    @property
    def last_term(self) -> Term:
        """Return the term of the last entry."""
        return self.entries[-1].term if self.entries else self.base_term

    @property
    def last_stamp_us(self) -> int:
        """Return the highest stamp in the log (rule L7)."""
        return self.entries[-1].stamp_us if self.entries else self.base_stamp_us

    @property
    def last_wall_us(self) -> int:
        """Return the highest wall time in the log."""
        return self.entries[-1].wall_us if self.entries else self.base_wall_us

    def term_at(self, index: int) -> Term | None:
        """Return the term at `index`; None before the base or after the end."""
        if index == self.base_index:
            return self.base_term
        position = index - self.base_index - 1
        if 0 <= position < len(self.entries):
            return self.entries[position].term
        return None

    def entry(self, index: int) -> Entry:
        """Return the entry at an index that the log holds."""
        check(index > self.base_index, "the entry was not compacted")
        return self.entries[index - self.base_index - 1]

    def slice(self, first: int, count_max: int, size_max: int) -> tuple[Entry, ...]:
        """Return entries from `first` on: at least one if there is any, then up to the bounds."""
        position = first - self.base_index - 1
        found: list[Entry] = []
        size = 0
        for entry in self.entries[position : position + count_max]:
            size += len(entry.data)
            if found and size > size_max:
                break
            found.append(entry)
        return tuple(found)

    def between(self, first: int, last: int) -> list[Entry]:
        """Return entries `first` to `last`, both included."""
        return self.entries[first - self.base_index - 1 : last - self.base_index]

    def append(self, entry: Entry) -> None:
        """Add the entry after the last one."""
        self.entries.append(entry)
        self.last_index = entry.index
        block = entry.index // BLOCK
        self._sizes[block] = self._sizes.get(block, 0) + _size(entry)

    def truncate(self, from_index: int) -> None:
        """Remove the entry at `from_index` and all after it."""
        position = from_index - self.base_index - 1
        for entry in self.entries[position:]:
            self._sizes[entry.index // BLOCK] -= _size(entry)
        del self.entries[position:]
        self.last_index = Index(self.base_index + len(self.entries))

    def first_index_of_term(self, term: Term, until: int) -> Index:
        """Return the first index of the run of entries of `term` that reaches `until`."""
        end = until - self.base_index
        return Index(self.base_index + 1 + bisect_left(self.entries, term, 0, end, key=_term))

    def last_index_of_term(self, term: Term, before: int) -> Index:
        """Return the last index up to `before` whose entry is of `term` or an earlier one; the base if none is."""
        end = min(before, self.last_index) - self.base_index
        return Index(self.base_index + bisect_right(self.entries, term, 0, max(end, 0), key=_term))

    def tail_from(self, last: int, size_min: int) -> Index:
        """Return where the shortest tail up to `last` begins that takes `size_min` bytes of memory, or all there is."""
        first, size = last + 1, 0
        while first - 1 > self.base_index and size < size_min:
            block = (first - 1) // BLOCK
            if first % BLOCK == 0 and size + self._sizes[block] < size_min:
                first = max(block * BLOCK, self.base_index + 1)
                size += self._sizes[block]
            else:
                first -= 1
                size += _size(self.entry(first))
        return Index(first)

    def compact(self, meta: SnapshotMeta, keep_from: int) -> None:
        """Drop entries before `keep_from`, which lies at most one after the snapshot's index."""
        base = min(keep_from - 1, meta.index)
        if base <= self.base_index:
            return
        entry = self.entry(base)
        self._drop(base - self.base_index)
        for block in range(self.base_index // BLOCK, base // BLOCK):
            self._sizes.pop(block, None)
        self.base_index, self.base_term = entry.index, entry.term
        self.base_stamp_us, self.base_wall_us = entry.stamp_us, entry.wall_us

    def reset(self, meta: SnapshotMeta) -> None:
        """Hold nothing but the state of a snapshot."""
        self._drop(len(self.entries))
        self._sizes.clear()
        self.last_index = meta.index
        self.base_index, self.base_term = meta.index, meta.term
        self.base_stamp_us, self.base_wall_us = meta.stamp_us, meta.wall_us

    def _drop(self, count: int) -> None:
        """Take the first entries out of the log, for `free` to free them."""
        dropped, self.entries = self.entries, self.entries[count:]
        del dropped[count:]
        # Freed from the end on, where a list gives up items without moving the others.
        dropped.reverse()
        self.dropped = dropped + self.dropped if self.dropped else dropped

    def free(self) -> None:
        """Free a slice of what was dropped."""
        del self.dropped[-FREE_SLICE:]


def _size(entry: Entry) -> int:
    # Not the data alone: an idle cluster's entries have next to none, and millions of them would be kept.
    return len(entry.data) + ENTRY_OVERHEAD_SIZE
