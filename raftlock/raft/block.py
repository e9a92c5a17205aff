"""Consecutive entries of one term, compressed: how the log keeps what only a late member will ask for again.

A block never leaves the process, so its encoding is no format. It must not know what the entries' data means.
"""

from collections.abc import Sequence
from typing import NamedTuple

import lz4.block

from raftlock_wire.codec import unpack_own
from raftlock_wire.entry import ENTRY_OVERHEAD_SIZE, Entry, EntryKind
from raftlock_wire.ids import Index, Term
from raftlock_wire.own import pack_own

_new = tuple.__new__
_KINDS = {int(kind): kind for kind in EntryKind}


class Block(NamedTuple):
    """The entries `first` to `last`."""

    first: Index
    last: Index
    term: Term
    size: int
    """The sum of their `entry_size`."""
    data: bytes


def entry_size(entry: Entry) -> int:
    """Return the bytes that an entry counts as: what it takes in memory before it is compressed."""
    # Not the data alone: an idle cluster's entries have next to none, and millions of them would be kept.
    return len(entry.data) + ENTRY_OVERHEAD_SIZE


def compress(entries: Sequence[Entry]) -> Block:
    """Return the block of one or more consecutive entries of one term."""
    data = lz4.block.compress(pack_own([(e.kind, e.stamp_us, e.wall_us, e.data) for e in entries]))
    first, last = entries[0], entries[-1]
    return Block(first.index, last.index, first.term, sum(map(entry_size, entries)), data)


def decompress(block: Block, first: int, last: int) -> list[Entry]:
    """Return those of the entries `first` to `last` that a block has."""
    first, term = max(first, block.first), block.term
    rows = unpack_own(lz4.block.decompress(block.data))[
        first - block.first : last + 1 - block.first
    ]
    return [
        _new(Entry, (index, term, _KINDS[kind], stamp_us, wall_us, data))
        for index, (kind, stamp_us, wall_us, data) in enumerate(rows, first)
    ]
