"""Scans shipped Parquet objects for matching rows, reading as little as possible.

Objects are pruned by the day and hour in their keys, and row groups by their statistics. Then only
the filtered columns are read, and the others only if a row matches. Threads do this filtering for
the next few objects but keep no rows, so memory is bounded by one object.
"""

import io
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from raftlock.audit.query import merge
from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.prefetch import Prefetch
from raftlock.audit.query.rows import Row
from raftlock.audit.query.schema import rows_from_table
from raftlock.audit.segments.format import AuditDamaged
from raftlock.audit.shards import ShardLog
from raftlock.audit.stores.manifest import RECORDS, Shipped, shipped
from raftlock.audit.stores.shard_store import full_key, part_of
from raftlock.audit.stores.store import ObjectStore

SCANS_MAX = 8
"""Objects scanned concurrently, to hide the store's latency."""
TAIL_SIZE = 128 << 10
"""Read from an object's end in one request: enough for any footer, and for all of a small object.
"""


class ShippedRecords:
    """A `merge.Archive` over a store. Raises AuditDamaged, StoreUnavailable or StoreRefused."""

    def __init__(self, tier: ObjectStore, row_filter: RowFilter, cost: Cost) -> None:
        self._tier, self._row_filter, self._cost = tier, row_filter, cost
        self._scans: Prefetch[Shipped, _ObjectScan]
        self._found: list[Shipped] | None = None

    def objects(self) -> Iterator[Shipped]:
        """Yield the objects in log order, without listing days before the query's range."""
        after = f"{RECORDS}day={_day(self._row_filter.since)}" if self._row_filter.since else ""
        if self._found is None:
            # List only once. Records shipped during the query are read from the nodes.
            self._found = shipped(self._tier.list(RECORDS, after=after))
        found = self._found
        self._scans = Prefetch(self._scan, self._to_scan(found), width=SCANS_MAX)
        try:
            for one in found:
                self._cost.objects += 1
                yield one
        finally:
            self._scans.close()

    def _to_scan(self, found: Iterable[Shipped]) -> Iterator[Shipped]:
        """Yield the objects to scan, counting the size of each before it is read."""
        for one in filter(self.hour_matches, found):
            self._cost.size += one.size
            yield one

    def hour_matches(self, one: Shipped) -> bool:
        """Return whether an object's hour overlaps the query's time range."""
        return _hour_matches(one, self._row_filter)

    def rows(self, one: Shipped) -> Iterator[Row]:
        """Yield an object's matching rows in log order."""
        if not self.hour_matches(one):
            return
        self._cost.objects_opened += 1
        scan = self._scans.take(one)
        self._cost.groups += scan.file.num_row_groups
        self._cost.groups_read += len(scan.found)
        if not scan.found:
            return
        with _as_damage(one):
            table = scan.rows()
        yield from rows_from_table(table)

    def _scan(self, one: Shipped) -> _ObjectScan:
        with _as_damage(one):
            return _ObjectScan(
                RangeFile(self._tier, one, self._cost), _conditions(self._row_filter)
            )


def answer(tier: ObjectStore, row_filter: RowFilter, cost: Cost) -> Iterator[Row]:
    """Yield the matching shipped rows in log order, each once."""
    return merge.rows(row_filter, cost, archive=ShippedRecords(tier, row_filter, cost), nodes=())


def objects_in_range(
    tier: ObjectStore, logs: Iterable[ShardLog | None], row_filter: RowFilter
) -> Iterator[Shipped]:
    """Yield these logs' objects in the query's time range, with their keys in the whole store."""
    for log in logs:
        part = part_of(tier, log)
        records = ShippedRecords(part, row_filter, Cost())
        for one in filter(records.hour_matches, records.objects()):
            yield one._replace(key=full_key(part, one.key))


class RangeFile(io.RawIOBase):
    """A stored object as a seekable file, read with range requests."""

    def __init__(self, tier: ObjectStore, one: Shipped, cost: Cost) -> None:
        super().__init__()
        self._tier, self._one, self._cost = tier, one, cost
        self._at = 0
        self._buffer = (0, b"")

    def read_ahead(self, start: int, size: int) -> None:
        """Fetch a range in one request, and serve later reads within it from memory."""
        at, ahead = self._buffer
        if not at <= start <= start + size <= at + len(ahead):
            self._at, self._buffer = start, (0, b"")
            self._buffer = (start, self.read(size))

    def read_tail(self, size: int) -> None:
        """Prefetch the last `size` bytes."""
        size = min(size, self._one.size)
        self.read_ahead(self._one.size - size, size)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._at

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        base = {io.SEEK_SET: 0, io.SEEK_CUR: self._at, io.SEEK_END: self._one.size}[whence]
        self._at = base + offset
        return self._at

    def read(self, size: int | None = -1) -> bytes:
        """Read from the prefetched range, or else with one request to the store."""
        left = max(0, self._one.size - self._at)
        size = left if size is None or size < 0 else min(size, left)
        if not size:
            return b""
        start, ahead = self._buffer
        if start <= self._at and self._at + size <= start + len(ahead):
            data = ahead[self._at - start : self._at - start + size]
            self._at += size
            return data
        data = self._tier.read(self._one.key, start=self._at, size=size)
        self._cost.add_request(len(data))
        self._at += len(data)
        return data

    def readinto(self, buffer: Any) -> int:
        view = memoryview(buffer)
        data = self.read(len(view))
        view[: len(data)] = data
        return len(data)


@contextmanager
def _as_damage(one: Shipped) -> Iterator[None]:
    """Convert pyarrow's errors to AuditDamaged with the object's key."""
    try:
        yield
    except FileNotFoundError:
        raise
    except (pa.ArrowException, OSError, ValueError) as error:
        raise AuditDamaged(file=one.key, offset=0, problem=str(error)) from error


class _ObjectScan:
    """The row groups of one object that contain matches."""

    def __init__(self, source: RangeFile, wanted: Sequence[_Condition]) -> None:
        source.read_tail(TAIL_SIZE)
        # Disable pre-buffering: a pyarrow thread that still holds a Python file at exit aborts the
        # process.
        self.file = pq.ParquetFile(pa.PythonFile(source, mode="r"), pre_buffer=False)
        self._source = source
        self.found: list[tuple[int, Any]] = []
        """Row groups with the mask of their matching rows, or None if all match."""
        for group in range(self.file.num_row_groups):
            if _may_match(self.file.metadata, group, wanted):
                mask = self._mask(group, wanted)
                if mask is None or pc.any(mask).as_py():
                    self.found.append((group, mask))

    def _mask(self, group: int, wanted: Sequence[_Condition]) -> Any:
        """Return the mask of matching rows, reading columns only until none is left."""
        mask = None
        for condition in wanted:
            name = condition.column
            column = self.file.read_row_group(group, columns=[name], use_threads=False)[name]
            holds = pc.fill_null(condition.holds(column), False)
            mask = holds if mask is None else pc.and_(mask, holds)
            if not pc.any(mask).as_py():
                break
        return mask

    def rows(self) -> pa.Table:
        """Read the matching rows, in log order."""
        tables = [
            self._group(group) if mask is None else self._group(group).filter(mask)
            for group, mask in self.found
        ]
        order = [("index", "ascending"), ("position", "ascending")]
        return pa.concat_tables(tables).sort_by(order)

    def _group(self, group: int) -> pa.Table:
        """Read a row group in this thread, with one request: its columns are contiguous."""
        row_group = self.file.metadata.row_group(group)
        chunks = [row_group.column(i) for i in range(row_group.num_columns)]
        starts = [
            min(c.data_page_offset, c.dictionary_page_offset or c.data_page_offset) for c in chunks
        ]
        end = max(
            start + chunk.total_compressed_size for start, chunk in zip(starts, chunks, strict=True)
        )
        self._source.read_ahead(min(starts), end - min(starts))
        return self.file.read_row_group(group, use_threads=False)


@dataclass(frozen=True, slots=True)
class _Condition:
    column: str
    excludes: Callable[[Any, Any], bool]
    """Given a column's minimum and maximum, whether no row can match."""
    holds: Callable[[Any], Any]
    """Given a column, the mask of matching rows."""


def _equal(column: str, value: Any) -> _Condition:
    return _Condition(
        column, lambda low, high: value < low or value > high, lambda c: pc.equal(c, value)
    )


def _conditions(row_filter: RowFilter) -> list[_Condition]:
    found = [
        _equal(name, value)
        for name in ("resource", "token", "owner", "operation")
        if (value := getattr(row_filter, name)) is not None
    ]
    prefix, since, until = row_filter.prefix, row_filter.since, row_filter.until
    if prefix is not None:
        found.append(
            _Condition(
                "resource",
                # Names with the prefix may lie between a minimum and maximum that lack it.
                lambda low, high: high < prefix or low[: len(prefix)] > prefix,
                lambda c: pc.starts_with(c, prefix),
            )
        )
    if since is not None:
        found.append(
            _Condition("time", lambda _, high: high < since, lambda c: pc.greater_equal(c, since))
        )
    if until is not None:
        found.append(_Condition("time", lambda low, _: low >= until, lambda c: pc.less(c, until)))
    return found


def _may_match(metadata: Any, group: int, wanted: Sequence[_Condition]) -> bool:
    row_group = metadata.row_group(group)
    columns = {
        row_group.column(i).path_in_schema: row_group.column(i)
        for i in range(row_group.num_columns)
    }
    for condition in wanted:
        statistics = columns[condition.column].statistics
        if statistics is None:
            continue
        if statistics.has_null_count and statistics.null_count == row_group.num_rows:
            return False
        if statistics.has_min_max and condition.excludes(statistics.min, statistics.max):
            return False
    return True


def _day(moment: datetime | None) -> str:
    return "" if moment is None else f"{moment.astimezone(UTC):%Y-%m-%d}"


def _hour_matches(one: Shipped, row_filter: RowFilter) -> bool:
    """Return whether an object's hour overlaps the query. A segment never spans two hours."""
    hour = f"{one.day}T{one.hour:02d}"
    if row_filter.since and hour < f"{row_filter.since.astimezone(UTC):%Y-%m-%dT%H}":
        return False
    return not (row_filter.until and hour > f"{row_filter.until.astimezone(UTC):%Y-%m-%dT%H}")


__all__ = ["Cost", "RangeFile", "RowFilter", "ShippedRecords", "answer"]
