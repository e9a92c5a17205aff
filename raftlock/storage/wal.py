"""The write-ahead log: numbered, preallocated segments of records with chained checksums.

Each record is synced before the next is written, so only the last one can be torn. Recovery
truncates a bad record with nothing valid after it, and treats any other as corruption.
"""

import errno
from collections.abc import Sequence
from dataclasses import dataclass, field

from raftlock.storage.deferred_delete import retire
from raftlock.storage.disk import Disk
from raftlock.storage.errors import Damaged, NoRoom
from raftlock.storage.records import (
    ENTRIES,
    RECORD_HEADER_SIZE,
    RECORD_MAGIC,
    SEAL,
    SEGMENT_HEADER_SIZE,
    RecordHeader,
    SegmentHeader,
    decode_entries,
    decode_record_header,
    decode_segment_header,
    encode_entries,
    encode_record,
    encode_segment_header,
    record_is_whole,
)
from raftlock_wire.entry import Entry
from raftlock_wire.ids import Index

SPARE = "segment.spare"
REWRITE = "segment.tmp"
PREFIX, SUFFIX = "wal-", ".log"
SEGMENT_SIZE_MIN = 4 << 10
SLICE_SIZE = 1 << 20
"""The bytes to preallocate or rewrite at a time, so that no write waits for a whole segment."""
LEAD = 4
"""The spare segment grows this many times as fast as the log, so that a full disk is detected with
three quarters of the current segment left.
"""


@dataclass(slots=True)
class Segment:
    """A segment file that is in use."""

    number: int
    size: int
    last_index: Index
    """The highest index in any of its records, or 0."""
    name: str = field(init=False)

    def __post_init__(self) -> None:
        self.name = segment_name(self.number)


def segment_name(number: int) -> str:
    """Return the name of a segment's file."""
    return f"{PREFIX}{number:016d}{SUFFIX}"


class Wal:
    """Appends, compacts and recovers the log."""

    def __init__(self, disk: Disk, *, segment_size: int) -> None:
        self._disk = disk
        self._segment_size = segment_size
        self.segments: list[Segment] = []
        self._offset = 0
        self._seed = 0
        self._number = 0
        self._sealed = True
        self._spare_size = 0
        self.written_size = 0
        """The bytes of records written since startup."""

    # Writing

    def append(self, entries: Sequence[Entry]) -> None:
        """Write and sync one record. Its entries replace the log from their first index on."""
        self._record(encode_entries(entries), ENTRIES)
        self._sealed = False
        self.segments[-1].last_index = Index(max(self.segments[-1].last_index, entries[-1].index))

    def seal(self) -> None:
        """Append an empty record, so that damage to the last one cannot pass for a torn write."""
        if not self._sealed:
            self._record(b"", SEAL)
            self._sealed = True

    def _record(self, payload: bytes, kind: int) -> None:
        size = RECORD_HEADER_SIZE + len(payload)
        if kind != SEAL:
            # Reserve space for a seal after each record, so that sealing never needs a new segment.
            size += RECORD_HEADER_SIZE
        header = b""
        if not self.segments or self._offset + size > self.segments[-1].size:
            header = self._next_segment(size)
        segment = self.segments[-1]
        number = self._number + 1
        record, crc = encode_record(
            payload, number=number, segment=segment.number, kind=kind, seed=self._seed
        )
        # A new segment's header is written with its first record, to save a sync.
        self._disk.pwrite(segment.name, self._offset - len(header), header + record)
        self._disk.fdatasync(segment.name)
        self._offset += len(record)
        self.written_size += len(record)
        self._number, self._seed = number, crc

    def _next_segment(self, record_size: int) -> bytes:
        """Turn the spare into the next segment. Return its header, which is not yet written."""
        disk = self._disk
        size = max(self._segment_size, SEGMENT_HEADER_SIZE + record_size)
        if self._spare_size < size:
            self._fill_spare(size - self._spare_size)
        size, self._spare_size = self._spare_size, 0
        number = self.last_number + 1
        segment = Segment(number, size, Index(0))
        disk.rename(SPARE, segment.name)
        disk.fsync_dir()
        self.segments.append(segment)
        self._offset = SEGMENT_HEADER_SIZE
        return encode_segment_header(SegmentHeader(number, size, self._seed))

    def _fill_spare(self, size: int) -> None:
        disk, filled = self._disk, self._spare_size
        # Reset first, so that after a failed, partial append the spare is started afresh.
        self._spare_size = 0
        try:
            if not filled:
                disk.create(SPARE)
            disk.append_zeros(SPARE, size)
            disk.fdatasync(SPARE)
        except OSError as error:
            if error.errno == errno.ENOSPC:
                raise NoRoom(f"preallocating {SPARE}: {error}") from error
            raise
        self._spare_size = filled + size

    @property
    def spare_is_ready(self) -> bool:
        """Whether the next segment is fully preallocated."""
        return self._spare_size >= self._segment_size

    @property
    def spare_is_behind(self) -> bool:
        """Whether preallocation has fallen behind the pace set by LEAD."""
        return self._spare_size < min(self._segment_size, LEAD * self._offset)

    def prepare_slice(self) -> None:
        """Preallocate a slice of the next segment. Raise NoRoom if the disk is full."""
        self._fill_spare(min(SLICE_SIZE, self._segment_size - self._spare_size))

    # Removing

    def compact(self, index: Index) -> None:
        """Retire the segments with nothing after `index`, oldest first, but never the last."""
        removed = False
        while len(self.segments) > 1 and self.segments[0].last_index <= index:
            retire(self._disk, self.segments.pop(0).name)
            removed = True
        if removed:
            self._disk.fsync_dir()

    def drop(self) -> None:
        """Retire every segment, newest first, so that a crash leaves a prefix of the log."""
        while self.segments:
            retire(self._disk, self.segments.pop().name)
        self._disk.fsync_dir()
        self._seed = 0
        self._sealed = True

    @property
    def last_number(self) -> int:
        """The number of the newest segment, or 0."""
        return self.segments[-1].number if self.segments else 0

    @property
    def size(self) -> int:
        """The total size of the segments in bytes."""
        return sum(segment.size for segment in self.segments)

    # Recovery

    def recover(self, *, segment_min: int = 0, index_min: int = 0) -> list[Entry]:
        """Read the log, make it durable again, and return the entries that were not overwritten.

        Raise Damaged for anything but a torn tail, and for a log that ends before segment
        `segment_min` or entry `index_min`.
        """
        disk = self._disk
        names = [name for name in disk.list() if name.startswith(PREFIX) and name.endswith(SUFFIX)]
        entries: list[Entry] = []
        for name in names:
            self._read_segment(name, entries, is_last=name == names[-1])
        if self.last_number < segment_min:
            problem = "this segment of the log is missing or has lost its records"
            raise Damaged(file=segment_name(segment_min), offset=0, problem=problem)
        if (entries[-1].index if entries else 0) < index_min:
            problem = f"entry {index_min} was committed but is in neither the log nor a snapshot"
            name = self.segments[-1].name if self.segments else f"{PREFIX}*{SUFFIX}"
            raise Damaged(file=name, offset=self._offset, problem=problem)
        if len(names) > len(self.segments):
            # The first write to the last segment was torn.
            disk.unlink(names[-1])
        if self.segments:
            self._rewrite_last()
        disk.fsync_dir()
        return entries

    def _read_segment(self, name: str, entries: list[Entry], *, is_last: bool) -> None:
        disk = self._disk
        file_size = disk.size(name)
        header = decode_segment_header(disk.pread(name, 0, SEGMENT_HEADER_SIZE))
        if header is None:
            self._check_never_used(name, file_size, is_last=is_last)
            return
        segment = Segment(header.number, header.size, Index(0))
        if segment.name != name:
            raise Damaged(
                file=name,
                offset=0,
                problem=f"the file name does not match the header, which names segment {header.number}",
            )
        if file_size != header.size:
            problem = f"the file has {file_size} bytes, but its header says {header.size}"
            raise Damaged(file=name, offset=min(file_size, header.size), problem=problem)
        if self.segments:
            before = self.segments[-1]
            if header.number != before.number + 1 or header.seed != self._seed:
                raise Damaged(
                    file=name, offset=0, problem=f"the segment does not follow {before.name}"
                )
        self._seed = header.seed
        data = disk.pread(name, 0, file_size)
        offset = self._read_records(segment, data, entries)
        if is_last and offset == SEGMENT_HEADER_SIZE:
            # Its first record was torn. The previous segment has the last record, and is the one to
            # rewrite.
            return
        if not is_last and data.count(0, offset) != file_size - offset:
            problem = "invalid record in a segment that is not the last"
            raise Damaged(file=name, offset=offset, problem=problem)
        self.segments.append(segment)
        self._offset = offset

    def _check_never_used(self, name: str, file_size: int, *, is_last: bool) -> None:
        """Raise Damaged unless a segment lacks its header because its first write was torn."""
        # Compare with the minimum, since the configured size may have been raised. A file that was
        # truncated to more than this would still have its header.
        if file_size < SEGMENT_SIZE_MIN:
            problem = f"the segment is truncated: no header, and only {file_size} of at least {SEGMENT_SIZE_MIN} bytes"
            raise Damaged(file=name, offset=file_size, problem=problem)
        number = name.removeprefix(PREFIX).removesuffix(SUFFIX)
        data = self._disk.pread(name, 0, file_size)
        used = not number.isdecimal() or (
            _find_record(data, 0, segment=int(number), number_min=self._number + 1) is not None
        )
        if used or not is_last:
            raise Damaged(file=name, offset=0, problem="the segment's header is damaged")

    def _read_records(self, segment: Segment, data: bytes, entries: list[Entry]) -> int:
        """Add a segment's entries to `entries`. Return the offset after its last valid record."""
        offset = SEGMENT_HEADER_SIZE
        while True:
            header = decode_record_header(data[offset : offset + RECORD_HEADER_SIZE])
            if header is None:
                self._check_tail(segment, data, offset, offset + 1)
                return offset
            end = offset + RECORD_HEADER_SIZE + header.size
            self._check_position(segment, header, offset, end)
            record = data[offset:end]
            if not record_is_whole(record, header, seed=self._seed):
                self._check_tail(segment, data, offset, end)
                return offset
            self._number, self._seed = header.number, header.crc
            self._sealed = header.kind == SEAL
            if header.kind == ENTRIES:
                self._replay(segment, offset, record[RECORD_HEADER_SIZE:], entries)
            offset = end

    def _check_position(
        self, segment: Segment, header: RecordHeader, offset: int, end: int
    ) -> None:
        """Reject a record whose valid header is out of place. No torn write can produce one."""
        problem = None
        if header.segment != segment.number:
            problem = f"a record of segment {header.segment} was found in segment {segment.number}"
        elif self._number and header.number != self._number + 1:
            problem = f"record {header.number} follows record {self._number}"
        elif end > segment.size:
            problem = f"the record ends at {end}, past the segment's end at {segment.size}"
        elif header.kind not in (ENTRIES, SEAL):
            problem = f"the record has the unknown kind {header.kind}"
        if problem is not None:
            raise Damaged(file=segment.name, offset=offset, problem=problem)

    def _replay(self, segment: Segment, offset: int, payload: bytes, entries: list[Entry]) -> None:
        try:
            read = decode_entries(payload)
        except ValueError as error:
            raise Damaged(file=segment.name, offset=offset, problem=str(error)) from error
        first = read[0].index
        if entries and not entries[0].index <= first <= entries[-1].index + 1:
            if first > entries[-1].index:
                problem = f"entry {first} follows entry {entries[-1].index}"
                raise Damaged(file=segment.name, offset=offset, problem=problem)
            entries.clear()
        if entries:
            del entries[first - entries[0].index :]
        entries += read
        segment.last_index = Index(max(segment.last_index, read[-1].index))

    def _check_tail(self, segment: Segment, data: bytes, offset: int, behind: int) -> None:
        """Raise Damaged if a later record follows the bad one, which is then not a torn tail.

        If the bad record's header is valid, the search skips its payload, which may contain bytes
        that look like a record.
        """
        # After compaction, the number of the log's first record is unknown.
        number_min = self._number + 2 if self._number else 0
        later = _find_record(data, behind, segment=segment.number, number_min=number_min)
        if later is not None:
            problem = (
                f"the record is damaged (not a torn write: a later record is at offset {later})"
            )
            raise Damaged(file=segment.name, offset=offset, problem=problem)

    def _rewrite_last(self) -> None:
        """Rewrite the last segment with only its valid records.

        They may be only in the page cache, and a torn tail must not survive beyond the end of
        shorter records that are written over it later.
        """
        disk, segment = self._disk, self.segments[-1]
        data = disk.pread(segment.name, 0, self._offset)
        try:
            disk.create(REWRITE)
            # Sync in slices, because other processes' syncs on this disk wait for each one.
            for offset in range(0, segment.size, SLICE_SIZE):
                size = min(SLICE_SIZE, segment.size - offset)
                disk.pwrite(REWRITE, offset, data[offset : offset + size].ljust(size, b"\x00"))
                disk.fdatasync(REWRITE)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            self._rewrite_in_place(segment, data)
        else:
            disk.rename(REWRITE, segment.name)
            disk.fsync_dir()

    def _rewrite_in_place(self, segment: Segment, data: bytes) -> None:
        """Rewrite a segment in place, zeroing its tail. For a disk with no space for a copy.

        Acknowledged records are durable and get the same bytes, so a crash cannot damage them.
        Anything else is from the last write, which went over zeros. A mix of it and zeros is just
        what that write could have left by being torn.
        """
        disk = self._disk
        if REWRITE in disk.list():
            disk.unlink(REWRITE)
        disk.pwrite(segment.name, 0, data.ljust(segment.size, b"\x00"))
        disk.fdatasync(segment.name)


def _find_record(data: bytes, start: int, *, segment: int, number_min: int) -> int | None:
    """Return the offset of the first valid header from `start` on that fits here, or None."""
    at = data.find(RECORD_MAGIC, start)
    while at >= 0:
        header = decode_record_header(data[at : at + RECORD_HEADER_SIZE])
        if header is not None and header.segment == segment and header.number >= number_min:
            return at
        at = data.find(RECORD_MAGIC, at + 1)
    return None
