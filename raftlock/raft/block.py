"""Compressed runs of applied log entries, which only a lagging member will need again.

A block never leaves the process, so its encoding can change freely.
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
    """The entries `first` to `last`, all of one term."""

    first: Index
    last: Index
    term: Term
    size: int
    """The sum of their `entry_size`."""
    data: bytes


def entry_size(entry: Entry) -> int:
    """Return an entry's approximate size in memory before compression."""
    # Include the overhead, or millions of an idle cluster's nearly empty entries would be kept.
    return len(entry.data) + ENTRY_OVERHEAD_SIZE


def compress(entries: Sequence[Entry]) -> Block:
    """Compress one or more consecutive entries of one term."""
    data = lz4.block.compress(pack_own([(e.kind, e.stamp_us, e.wall_us, e.data) for e in entries]))
    first, last = entries[0], entries[-1]
    return Block(first.index, last.index, first.term, sum(map(entry_size, entries)), data)


def decompress(block: Block, first: int, last: int) -> list[Entry]:
    """Return the block's entries within `first` to `last`."""
    first, term = max(first, block.first), block.term
    rows = unpack_own(lz4.block.decompress(block.data))[
        first - block.first : last + 1 - block.first
    ]
    return [
        _new(Entry, (index, term, _KINDS[kind], stamp_us, wall_us, data))
        for index, (kind, stamp_us, wall_us, data) in enumerate(rows, first)
    ]
