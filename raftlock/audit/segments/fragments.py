"""Fragments: the blocks that a node has of a segment that it does not have whole.

A node that installs a snapshot has the blocks before the entries that it skipped, and those after. Every block is
completed by some node, so a segment can be put together even if all nodes skipped some of it. This module only reads.
"""

import re
from contextlib import suppress
from typing import NamedTuple

from raftlock.audit.segments.format import (
    BLOCK_HEADER_SIZE,
    HEADER_SIZE,
    AuditDamaged,
    Header,
    block_size,
    decode_header,
    open_name,
    parse_name,
)
from raftlock.audit.segments.ports import Files

FRAGMENTS_MAX = 8
"""A node keeps the newest ones. They do not count towards its size limit."""
_NAME = re.compile(r"audit-([0-9]{20})-([0-9]{20})\.fragment")


class Fragment(NamedTuple):
    """A file of consecutive blocks, laid out like a segment."""

    first: int
    """The first index of their segment."""
    skipped: int
    """The number of that segment's blocks before them."""

    @property
    def name(self) -> str:
        """Return the name of the file."""
        return f"audit-{self.first:020d}-{self.skipped:020d}.fragment"


def fragments(files: Files) -> list[Fragment]:
    """Return the fragments in a directory, the newest first."""
    matches = filter(None, map(_NAME.fullmatch, reversed(files.list())))
    return [Fragment(int(match[1]), int(match[2])) for match in matches]


def fragment_header(files: Files, last: int) -> Header | None:
    """Return the header of the segment that ends at `last`, if this node finished it in a fragment."""
    for fragment in fragments(files):
        with suppress(AuditDamaged):
            header = decode_header(files.pread(fragment.name, 0, HEADER_SIZE), file=fragment.name)
            if header.last == last:
                return header
    return None


def find_block(files: Files, first: int, number: int) -> tuple[str, int, int] | None:
    """Return the file, offset and size of a block of the segment that begins at `first`. Blocks count from 1."""
    places = [(name, 0) for name in files.list() if _is_whole(name, first)]
    # Newest first: a crash may have torn the end of a fragment, which a later one then repeats.
    places += [(one.name, one.skipped) for one in fragments(files) if one.first == first]
    for name, skipped in places:
        offset, size = HEADER_SIZE, 0
        for _ in range(skipped, number):
            offset += size
            size = block_size(files.pread(name, offset, BLOCK_HEADER_SIZE))
            if not size:
                break
        if size and offset + size <= files.size(name):
            return name, offset, size
    return None


def _is_whole(name: str, first: int) -> bool:
    parsed = parse_name(name)
    return name == open_name(first) or (parsed is not None and parsed[::2] == (first, "seg"))
