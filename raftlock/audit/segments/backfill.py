"""Chooses and verifies the segments that a node fetches from peers to fill its gaps.

A gap marker holds the digest of the gap's last segment, taken from this node's own hash chain. Gaps
are therefore filled backwards: the last segment must have that digest, and its header gives the
digest of the one before. Peers need not be trusted. This module only reads.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from raftlock.audit.segments.format import (
    BLOCK_HEADER_SIZE,
    HEADER_SIZE,
    ZERO_DIGEST,
    AuditDamaged,
    Gap,
    Header,
    block_size,
    decode_block,
    decode_gap,
    decode_header,
    next_content,
    parse_name,
    segment_name,
)
from raftlock.audit.segments.fragments import find_block
from raftlock.audit.segments.ports import Files
from raftlock.audit.segments.retention import FETCHED, GAP_SIZE_MAX, RetentionPolicy, age_us_of
from raftlock_wire.limits import AUDIT_PART_SIZE_MAX


class Part(NamedTuple):
    """A chunk of a finished segment's file, or of a block."""

    first: int = 0
    size: int = 0
    """The size of the whole file or block; 0 if the peer does not have it."""
    data: bytes = b""


class GapToFill(NamedTuple):
    """A gap, and the digest that its first segment must follow."""

    gap: Gap
    previous: bytes | None
    """None if this node no longer has the preceding file."""


def read_part(files: Files, first: int, last: int, offset: int) -> Part:
    """Return the chunk at `offset` of the segment ending at `last`. `first` is 0 if unknown."""
    try:
        if not first:
            for name in files.list():
                parsed = parse_name(name)
                if parsed is not None and parsed[1:] == (last, "seg"):
                    first = parsed[0]
        name = segment_name(first, last)
        # `Directory.size` returns 0 for a deleted file.
        return Part(first, files.size(name), files.pread(name, offset, AUDIT_PART_SIZE_MAX))
    except FileNotFoundError:
        return Part()


def read_block(files: Files, index: int, number: int, offset: int) -> Part:
    """Return the chunk at `offset` of a block of the segment that begins at `index`, finished or not.

    Blocks count from 1. For 0, return the start of the newest finished segment that ends by `index`.
    """
    try:
        if not number:
            older = [
                p for p in map(parse_name, files.list()) if p and p[2] == "seg" and p[1] <= index
            ]
            return read_part(files, *older[-1][:2], 0) if older else Part()
        if (found := find_block(files, index, number)) is None:
            return Part()
        name, start, size = found
        length = max(0, min(size - offset, AUDIT_PART_SIZE_MAX))
        return Part(index, size, files.pread(name, start + offset, length))
    except FileNotFoundError:
        return Part()


def is_shipped(first: int, last: int, spans: Sequence[tuple[int, int]]) -> bool:
    """Return whether the store has a range. What precedes its oldest object has expired there."""
    return any((start <= first or start == min(spans)[0]) and last <= end for start, end in spans)


def gaps_to_fill(files: Files) -> Iterator[GapToFill]:
    """Yield the gaps, newest first. Raise AuditDamaged for a damaged file."""
    names = [name for name in files.list() if parse_name(name) is not None]
    for at in range(len(names) - 1, -1, -1):
        if names[at].endswith(".gap"):
            gap = decode_gap(files.pread(names[at], 0, GAP_SIZE_MAX), file=names[at])
            yield GapToFill(gap, _digest_before(files, names[at - 1] if at else None, gap))


def _digest_before(files: Files, name: str | None, gap: Gap) -> bytes | None:
    if gap.first == 1:
        return ZERO_DIGEST
    parsed = parse_name(name) if name is not None else None
    if name is None or parsed is None or parsed[1] + 1 != gap.first:
        return None
    if parsed[2] == "gap":
        return decode_gap(files.pread(name, 0, GAP_SIZE_MAX), file=name).digest
    return decode_header(files.pread(name, 0, HEADER_SIZE), file=name).digest


def check_head(part: Part, wanted: GapToFill, *, cluster_id: str) -> Header:
    """Return the header in a first chunk. Raise AuditDamaged unless that segment ends the gap."""
    header = decode_header(part.data, file=FETCHED)
    gap = wanted.gap
    if header.digest != gap.digest:
        raise _damaged("its digest does not match the one in the gap marker")
    if (header.cluster_id, header.last) != (cluster_id, gap.last):
        raise _damaged(
            f"wrong cluster or range: it belongs to cluster {header.cluster_id} and ends at index {header.last}"
        )
    if not gap.first <= header.first <= header.last:
        raise _damaged(f"it starts at index {header.first}, outside the gap")
    if header.first == gap.first and wanted.previous not in (None, header.previous):
        raise _damaged("it does not follow the segment before the gap")
    if part.size > file_size_max(header):
        raise _damaged(
            f"the file is too large: {part.size} bytes for {header.size} bytes of content"
        )
    return header


def file_size_max(header: Header) -> int:
    """Return the largest valid file size: LZ4 expands a block by at most 1/255 plus 16 bytes."""
    return HEADER_SIZE + header.size + header.size // 255 + header.blocks * (BLOCK_HEADER_SIZE + 16)


def fits(files: Files, header: Header, size: int, *, held: int, keep: RetentionPolicy) -> bool:
    """Return whether retention would keep a segment, so that it is worth fetching.

    `held` is `Kept.held`.
    """
    # Older segments would be deleted first, so only newer ones compete with it.
    boundary = segment_name(header.last, header.last)
    newer = [name for name in files.list() if name.endswith(".seg") and name > boundary]
    if max(held, sum(map(files.size, newer))) + size > keep.size:
        return False
    ends_us = [
        decode_header(files.pread(name, 0, HEADER_SIZE), file=name).last_wall_us for name in newer
    ]
    return age_us_of((header.last_wall_us, *ends_us)) <= keep.age_us


def check_blocks(
    pread: Callable[[int, int], bytes], header: Header, size: int, *, rest: Callable[[int], None]
) -> None:
    """Check a file against its header, one block at a time. Raise AuditDamaged.

    The header was already verified against the gap's digest, so a matching content hash proves the
    records without decoding them. `rest` is called with each block's size, for throttling.
    """
    content, content_size, offset = ZERO_DIGEST, 0, HEADER_SIZE
    for _ in range(header.blocks):
        stored_size = block_size(pread(offset, BLOCK_HEADER_SIZE))
        if offset + stored_size > size:
            raise _damaged("truncated block", offset=offset)
        try:
            raw, _ = decode_block(pread(offset, stored_size), 0, file=FETCHED)
        except AuditDamaged as error:
            raise _damaged(error.problem, offset=offset) from error
        content, content_size = next_content(content, raw), content_size + len(raw)
        if content_size > header.size:
            break
        offset += stored_size
        rest(stored_size)
    if (content, content_size, offset) != (header.content, header.size, size):
        raise _damaged("the content does not match the header", offset=HEADER_SIZE)


def _damaged(problem: str, *, offset: int = 0) -> AuditDamaged:
    return AuditDamaged(file=FETCHED, offset=offset, problem=problem)
