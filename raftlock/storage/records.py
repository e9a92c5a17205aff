"""The WAL's encoding: segment headers, records and their chained checksums. See FORMAT.md."""

import struct
from collections.abc import Sequence
from typing import NamedTuple

from crc32c import crc32c

from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, Term

SEGMENT_MAGIC = b"RLSEG001"
RECORD_MAGIC = b"\xd7RLr"
_SEGMENT = struct.Struct(">8sQQI")
_HEADER_CRC = struct.Struct(">I")
SEGMENT_HEADER_SIZE = _SEGMENT.size + _HEADER_CRC.size

_RECORD = struct.Struct(">4sIQQB")
RECORD_HEADER_SIZE = _RECORD.size + 8
_ENTRY = struct.Struct(">QQBQQI")
_TWO = struct.Struct(">II")

ENTRIES, SEAL = 1, 2
_KINDS = {int(kind): kind for kind in EntryKind}


class SegmentHeader(NamedTuple):
    """The header of a segment file."""

    number: int
    size: int
    """The preallocated size of the file."""
    seed: int
    """The checksum of the previous segment's last record, or 0 if there is none."""


class RecordHeader(NamedTuple):
    """The header of a record."""

    size: int
    """The size of the payload in bytes."""
    number: int
    """The record's sequence number, which continues across segments."""
    segment: int
    kind: int
    crc: int
    """Covers header and payload. Seeded with the previous record's checksum and the segment number,
    so that stale bytes never look valid.
    """


def encode_segment_header(header: SegmentHeader) -> bytes:
    """Encode a segment header with its checksum."""
    data = _SEGMENT.pack(SEGMENT_MAGIC, header.number, header.size, header.seed)
    return data + _HEADER_CRC.pack(crc32c(data))


def decode_segment_header(data: bytes) -> SegmentHeader | None:
    """Decode a segment header, or return None if it is invalid."""
    if len(data) < SEGMENT_HEADER_SIZE:
        return None
    body = data[: _SEGMENT.size]
    magic, number, size, seed = _SEGMENT.unpack(body)
    (crc,) = _HEADER_CRC.unpack(data[_SEGMENT.size : SEGMENT_HEADER_SIZE])
    if magic != SEGMENT_MAGIC or crc != crc32c(body):
        return None
    return SegmentHeader(number, size, seed)


def encode_record(
    payload: bytes, *, number: int, segment: int, kind: int, seed: int
) -> tuple[bytes, int]:
    """Return a record and its checksum, which seeds the next one."""
    head = _RECORD.pack(RECORD_MAGIC, len(payload), number, segment, kind)
    # The header has its own checksum, so that recovery can find a record after a damaged one.
    head += _HEADER_CRC.pack(crc32c(head))
    crc = _chain(head, payload, seed=seed, segment=segment)
    return head + _HEADER_CRC.pack(crc) + payload, crc


def _chain(head: bytes, payload: bytes, *, seed: int, segment: int) -> int:
    return int(crc32c(payload, crc32c(head, crc32c(segment.to_bytes(8, "big"), seed))))


def decode_record_header(data: bytes) -> RecordHeader | None:
    """Decode the header at the start of `data`, or return None if it is invalid."""
    if len(data) < RECORD_HEADER_SIZE or not data.startswith(RECORD_MAGIC):
        return None
    head = data[: _RECORD.size]
    _, size, number, segment, kind = _RECORD.unpack(head)
    head_crc, crc = _TWO.unpack(data[_RECORD.size : RECORD_HEADER_SIZE])
    if head_crc != crc32c(head):
        return None
    return RecordHeader(size, number, segment, kind, crc)


def record_is_whole(data: bytes, header: RecordHeader, *, seed: int) -> bool:
    """Return whether `data` is the complete record, with a checksum that follows from `seed`."""
    payload = data[RECORD_HEADER_SIZE : RECORD_HEADER_SIZE + header.size]
    if len(payload) != header.size:
        return False
    head = data[: _RECORD.size + 4]
    return _chain(head, payload, seed=seed, segment=header.segment) == header.crc


def encode_entries(entries: Sequence[Entry]) -> bytes:
    """Encode entries as a record's payload."""
    parts: list[bytes] = []
    for entry in entries:
        data = entry.data
        parts.append(
            _ENTRY.pack(
                entry.index, entry.term, entry.kind, entry.stamp_us, entry.wall_us, len(data)
            )
        )
        parts.append(data)
    return b"".join(parts)


def decode_entries(payload: bytes) -> list[Entry]:
    """Decode a record's payload. Raise ValueError unless it holds consecutive entries."""
    entries: list[Entry] = []
    offset = 0
    while offset < len(payload):
        if len(payload) - offset < _ENTRY.size:
            raise ValueError("an entry's header is truncated")
        index, term, kind, stamp_us, wall_us, size = _ENTRY.unpack_from(payload, offset)
        offset += _ENTRY.size
        data = payload[offset : offset + size]
        if len(data) != size:
            raise ValueError(f"entry {index} is truncated")
        if kind not in _KINDS:
            raise ValueError(f"entry {index} has the unknown kind {kind}")
        if entries and index != entries[-1].index + 1:
            raise ValueError(f"entry {index} follows entry {entries[-1].index}")
        entries.append(Entry(Index(index), Term(term), _KINDS[kind], stamp_us, wall_us, data))
        offset += size
    if not entries:
        raise ValueError("the record contains no entries")
    return entries
