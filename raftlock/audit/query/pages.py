"""Reads a node's matching records in bounded pages, to answer clients' audit queries.

A page may end anywhere, even inside an entry, and says where the next one starts. The concatenation
of all pages is therefore independent of the bounds. The node keeps writing to the directory while
it is read.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.rows import Row, rows_of
from raftlock.audit.segments.format import (
    BLOCK_HEADER_SIZE,
    BLOCK_SIZE_MAX,
    HEADER_SIZE,
    RECORD_HEADER_SIZE,
    AuditDamaged,
    Record,
    block_size,
    decode_block,
    decode_header,
    decode_pending,
    decode_records,
    open_name,
    parse_name,
)
from raftlock.audit.segments.ports import Files as Files  # part of this interface
from raftlock.audit.segments.writer import PENDING
from raftlock_wire import limits
from raftlock_wire.own import pack_own


class Place(NamedTuple):
    """A cursor: a log index, and a row's position within that entry."""

    index: int  # type: ignore[assignment]  # the field's word; nobody calls tuple.index on it
    position: int = 0


@dataclass(frozen=True, kw_only=True)
class Bounds:
    """Limits on one page. A page always advances by at least one row or one entry."""

    records: int = limits.AUDIT_PAGE_MAX
    size: int = limits.AUDIT_PAGE_SIZE_MAX
    scan_size: int = limits.AUDIT_SCAN_SIZE_MAX
    files: int = limits.AUDIT_SCAN_FILES_MAX
    should_continue: Callable[[], bool] = lambda: True
    """Called after each entry and row. It may pause, and returns whether there is time left."""


@dataclass(slots=True)
class Page:
    """One page of results."""

    next: Place
    """Where the next page begins."""
    rows: list[bytes] = field(default_factory=list)
    """The matching rows, encoded."""
    spans: list[tuple[int, int]] = field(default_factory=list)
    """Inclusive ranges of the entries that this page scanned completely."""
    complete: bool = False
    """Whether the page reached the end of the node's readable records."""
    scanned: int = 0
    """Bytes of entries and results scanned."""

    def mark_scanned(self, first: int, last: int) -> None:
        """Mark a range of indexes as scanned, and move the cursor past it."""
        if self.spans and self.spans[-1][1] + 1 >= first:
            first = self.spans.pop()[0]
        self.spans.append((first, last))
        self.next = Place(last + 1)


type _Rest = dict[tuple[RowFilter, Place], Iterator[Row]]


class _Full(Exception):
    """A bound of the page is reached."""


class PageReader:
    """Reads pages. Not thread-safe."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._first = 0
        self._offsets: list[int] = []
        """Block offsets of the segment that starts at `_first`. Finishing it does not move them."""
        self._first_indexes: dict[int, int] = {}
        """The index with which each of those blocks begins, by offset, as far as it was needed."""
        self._rest: _Rest = {}
        """The remaining rows of the entry in which the last page ended, by its filter and `next`.

        An entry can fill a page, so the next one would otherwise decode most rows a second time.
        """

    def read(self, row_filter: RowFilter, start: Place, bounds: Bounds) -> Page:
        """Return a page. Raise AuditDamaged for a damaged segment, BadFrame for a bad entry."""
        builder = _PageBuilder(row_filter, start, bounds, self._rest)
        page = builder.page
        try:
            page.complete = self._finished(builder) and self._open_segment(builder)
        except FileNotFoundError:
            # The file was renamed or deleted. The page is incomplete, so the caller asks again and
            # finds the records under the new name.
            self._first = 0
        except AuditDamaged:
            self._first = 0
            raise
        except _Full:
            return page
        return page

    def _segments(self, after: int) -> list[tuple[int, int, str]]:
        found = ((parse_name(name), name) for name in self._files.list())
        return [(p[0], p[1], name) for p, name in found if p and p[2] == "seg" and p[1] > after]

    def _finished(self, builder: _PageBuilder) -> bool:
        page = builder.page
        for first, last, name in self._segments(page.next.index - 1):
            builder.file()
            header = decode_header(self._files.pread(name, 0, HEADER_SIZE), file=name)
            if not builder.row_filter.may_match_segment(header):
                page.mark_scanned(max(first, page.next.index), last)
                continue
            self._blocks(builder, first, name)
        return True

    def _open_segment(self, builder: _PageBuilder) -> bool:
        files, page = self._files, builder.page
        # Read the pending block before the full ones, so that a concurrent write cannot open a gap
        # between them.
        pending = None
        if PENDING in files.list():
            pending = decode_pending(files.pread(PENDING, 0, BLOCK_SIZE_MAX))
        names = [name for name in files.list() if name.endswith(".open")]
        if self._segments(page.next.index - 1):
            # A segment was finished meanwhile, and must be read before the open one.
            return False
        for name in names:
            first = int(name.removesuffix(".open").rpartition("-")[2])
            if name == open_name(first):
                try:
                    self._blocks(builder, first, name)
                except AuditDamaged:
                    # The node is still writing this block.
                    self._first = 0
        if pending is not None:
            builder.block(pending[2], PENDING, 0)
        return True

    def _blocks(self, builder: _PageBuilder, first: int, name: str) -> None:
        """Read a segment's blocks, starting with the one that contains the cursor."""
        self._locate(first, name)
        offsets = self._offsets
        begin = bisect_right(
            offsets, builder.page.next.index, key=lambda offset: self._first_index(name, offset)
        )
        for offset in offsets[max(0, begin - 1) :]:
            builder.block(self._block(name, offset), name, offset)

    def _locate(self, first: int, name: str) -> None:
        """Extend the cached block offsets to cover all complete blocks of a segment."""
        if self._first != first:
            self._first, self._offsets, self._first_indexes = first, [], {}
        end, offset = self._files.size(name), HEADER_SIZE
        if self._offsets:
            offset = self._offsets[-1]
            offset += block_size(self._files.pread(name, offset, BLOCK_HEADER_SIZE))
        while offset < end:
            size = block_size(self._files.pread(name, offset, BLOCK_HEADER_SIZE))
            if not size and name.endswith(".open"):
                break
            # In a finished segment a bad block header is damage, which decoding will report.
            if offset + size > end and name.endswith(".open"):
                break  # still being written
            self._offsets.append(offset)
            if not size:
                break
            offset += size

    def _block(self, name: str, offset: int) -> bytes:
        head = self._files.pread(name, offset, BLOCK_HEADER_SIZE)
        data = self._files.pread(name, offset, block_size(head))
        try:
            return decode_block(data, 0, file=name)[0]
        except AuditDamaged as error:
            raise AuditDamaged(file=name, offset=offset, problem=error.problem) from error

    def _first_index(self, name: str, offset: int) -> int:
        if offset not in self._first_indexes:
            record = next(decode_records(self._block(name, offset), file=name, offset=offset))
            self._first_indexes[offset] = record.entry.index
        return self._first_indexes[offset]


class _PageBuilder:
    """The state of one page while it is being filled."""

    def __init__(self, row_filter: RowFilter, start: Place, bounds: Bounds, rest: _Rest) -> None:
        self.row_filter = row_filter
        self.page = Page(next=start)
        self._bounds = bounds
        self._rest = rest
        self._files = 0
        self._size = 0

    def file(self) -> None:
        """Count another file against the bounds."""
        if self._files >= self._bounds.files:
            raise _Full
        self._files += 1

    def block(self, raw: bytes, name: str, offset: int) -> None:
        """Add a block's matching rows to the page."""
        for record in decode_records(raw, file=name, offset=offset):
            if record.entry.index >= self.page.next.index:
                self._record(record)

    def _record(self, record: Record) -> None:
        page, index = self.page, int(record.entry.index)
        if page.scanned >= self._bounds.scan_size:
            raise _Full
        if self.row_filter.may_match(record):
            self._rows(record)
        page.scanned += RECORD_HEADER_SIZE + len(record.entry.data) + len(record.results)
        page.mark_scanned(index, index)
        if not self._bounds.should_continue():
            raise _Full

    def _rows(self, record: Record) -> None:
        page, bounds, row_filter = self.page, self._bounds, self.row_filter
        index = int(record.entry.index)
        skip = page.next.position if index == page.next.index else 0
        rows, should_continue, selects = page.rows, bounds.should_continue, row_filter.selects
        rest = self._rest.pop((row_filter, Place(index, skip)), None)
        found = rest or rows_of(record, wanted=row_filter.wanted)
        for row in found:
            in_time = should_continue()
            if row["position"] < skip or (selects and not row_filter.matches(row)):
                continue
            if len(rows) >= bounds.records or self._size >= bounds.size or (not in_time and rows):
                page.next = Place(index, row["position"])
                self._rest.clear()
                self._rest[row_filter, page.next] = chain((row,), found)
                raise _Full
            if not row_filter.cycles:
                row.pop("cycle", None)
            encoded = pack_own(row)
            self._size += len(encoded)
            rows.append(encoded)
