"""The filter of an audit query, and the statistics collected while answering it."""

import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property, partial
from operator import eq, methodcaller

from raftlock.audit.query.rows import Row, Wanted, rows_of
from raftlock.audit.segments.format import Header, Record


@dataclass(frozen=True, kw_only=True)
class RowFilter:
    """A filter on rows. A field that is None matches anything."""

    resource: str | None = None
    prefix: str | None = None
    owner: str | None = None
    token: int | None = None
    operation: str | None = None
    since: datetime | None = None
    """Inclusive."""
    until: datetime | None = None
    """Exclusive."""
    cycles: bool = True
    """Whether a node's pages show the cycle of a deadlock, which names other resources."""

    def matches(self, row: Row) -> bool:
        """Return whether a row matches."""
        for name, wanted in self._equal:
            if row.get(name) != wanted:
                return False
        if self.prefix is not None and not row.get("resource", "\0").startswith(self.prefix):
            return False
        since, until = self._times
        return (not since or row["time"] >= since) and (not until or row["time"] < until)

    def rows_in(self, record: Record) -> Iterator[Row]:
        """Return an entry's matching rows. Iterating raises BadFrame if it is malformed."""
        if not self.may_match(record):
            return iter(())
        rows = rows_of(record, wanted=self.wanted)
        return filter(self.matches, rows) if self.selects else rows

    @cached_property
    def wanted(self) -> Wanted | None:
        """The test that the resource of a matching row passes, if there is one."""
        if self.resource is not None:
            return partial(eq, self.resource)
        return methodcaller("startswith", self.prefix) if self.prefix else None

    @cached_property
    def selects(self) -> bool:
        """Whether any row can fail to match."""
        return bool(self._equal or self.prefix is not None or self.since or self.until)

    def may_match(self, record: Record) -> bool:
        """Return whether a record may have a matching row, by searching its undecoded bytes."""
        data, results = record.entry.data, record.results
        for needle in self._needles:  # noqa: SIM110  # a generator would double the time of a scan
            if needle not in data and needle not in results:
                return False
        return True

    def may_match_segment(self, header: Header) -> bool:
        """Return whether a segment's time range overlaps the query's."""
        since, until = self.since, self.until
        if since is not None and header.last_wall_us < since.timestamp() * 1e6 - 1:
            return False
        return until is None or header.first_wall_us <= until.timestamp() * 1e6 + 1

    @cached_property
    def _equal(self) -> list[tuple[str, str | int]]:
        names = ("resource", "owner", "token", "operation")
        return [(name, value) for name in names if (value := getattr(self, name)) is not None]

    @cached_property
    def _needles(self) -> list[bytes]:
        texts = (self.resource, self.prefix, self.owner)
        return [text.encode() for text in texts if text]

    @cached_property
    def _times(self) -> tuple[str, str]:
        return _text(self.since), _text(self.until)


def _text(moment: datetime | None) -> str:
    """Format a time as rows do, so that string order is chronological order."""
    return "" if moment is None else f"{moment.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}Z"


_COUNTING = threading.Lock()


@dataclass(slots=True)
class Cost:
    """How much a query has read so far, and which records it could not find."""

    objects: int = 0
    objects_opened: int = 0
    groups: int = 0
    """Row groups in the objects that were opened."""
    groups_read: int = 0
    size: int = 0
    """Total size of the objects in the query's time range."""
    read_size: int = 0
    """Bytes read from the store."""
    requests: int = 0
    records: int = 0
    """Log entries read from nodes."""
    first: int = 0
    """The first log index found in any source; 0 if none yet."""
    index: int = 0
    """The last log index scanned so far."""
    missing: list[tuple[int, int]] = field(default_factory=list)
    """Inclusive index ranges that no source had."""

    def add_request(self, size: int) -> None:
        """Count a request to the store. Thread-safe."""
        with _COUNTING:
            self.requests += 1
            self.read_size += size
