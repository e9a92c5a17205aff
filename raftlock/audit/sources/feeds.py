"""The end of a log, like `tail -f`: its last rows, and then the new ones."""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from raftlock.audit import AuditDamaged
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.rows import Row, rows_of
from raftlock.audit.segments.reader import Directory, Follower
from raftlock.audit.shards import ShardLog, about
from raftlock.audit.sources.beginning import Beginning, beginning_of_directory
from raftlock.audit.sources.errors import NodeError, SourceError
from raftlock.audit.sources.nodes import Failover
from raftlock.audit.sources.remote import last_rows
from raftlock_wire.errors import BadFrame

type Feed = DiskFeed | NodeFeed


class DiskFeed:
    """The end of one log, in a data directory. Reading raises SourceError."""

    is_at_end = True

    def __init__(
        self, directory: Directory, log: ShardLog | None, row_filter: RowFilter, *, everything: bool
    ) -> None:
        self.directory, self.log = directory, log
        self._row_filter, self._everything = row_filter, everything
        self._follower = Follower(directory)
        self._gaps: list[tuple[int, int]] = []

    def last(self, lines: int) -> Sequence[Row]:
        """Return the last matching rows."""
        with self._reading():
            rows, self._follower = _last_rows(
                self.directory, lines, self._row_filter, everything=self._everything
            )
        # If there are enough rows, gaps before them are irrelevant.
        first = 0
        if len(rows) == lines:
            first = rows[0]["index"] if rows else self._follower.position
        self._gaps = [gap for gap in self._follower.missing if not gap[1] or gap[1] > first]
        return rows

    def more(self) -> Iterator[Row]:
        """Yield the rows that have been written since."""
        known = len(self._follower.missing)
        with self._reading():
            yield from _rows_from(self._follower, self._row_filter, everything=self._everything)
        self._gaps += self._follower.missing[known:]

    def beginning(self) -> Beginning | None:
        """Return the oldest record."""
        with self._reading():
            return beginning_of_directory(self.directory)

    def take_gaps(self) -> list[tuple[int, int]]:
        """Return the index ranges found missing since the last call. An end of 0 means open-ended."""
        gaps, self._gaps = self._gaps, []
        return gaps

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except (AuditDamaged, BadFrame) as error:
            raise SourceError(f"{self.directory.path}: {error}") from error


class NodeFeed:
    """The end of one log, on any of its nodes. Reading raises NodeError."""

    def __init__(self, nodes: Failover, log: ShardLog | None, row_filter: RowFilter) -> None:
        self.log = log
        self.is_at_end = True
        self._nodes, self._row_filter = nodes, row_filter
        self._cursor = (1, 0)
        self._gaps: list[tuple[int, int]] = []

    def last(self, lines: int) -> Sequence[Row]:
        """Return the last matching rows."""
        with self._reading():
            rows, self._cursor, is_complete = last_rows(self._nodes.page, self._row_filter, lines)
        if not is_complete:
            # For example, the node has had no leader since it restarted. These rows must not look
            # like the newest.
            self._gaps = [(self._cursor[0], 0)]
        return rows

    def more(self) -> Sequence[Row]:
        """Return the next page of rows."""
        with self._reading():
            page = self._nodes.page(self._row_filter, *self._cursor)
        self._cursor, self.is_at_end = (page.next_index, page.next_position), page.complete
        return page.records

    def beginning(self) -> Beginning | None:
        """Return the oldest record of the node that answered last."""
        return self._nodes.beginning()

    def take_gaps(self) -> list[tuple[int, int]]:
        """Return, once, the range that the node had applied but could not serve to `last`."""
        gaps, self._gaps = self._gaps, []
        return gaps

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except NodeError as error:
            raise NodeError(about(self.log, str(error)), is_forbidden=error.is_forbidden) from error


def _last_rows(
    directory: Directory, lines: int, row_filter: RowFilter, *, everything: bool
) -> tuple[deque[Row], Follower]:
    """Return the last matching rows and a follower after them, reading back only as needed."""
    segments = directory.segments()
    back = 0
    while True:
        start = len(segments) - back
        after = segments[start][0] - 1 if start < len(segments) else 0
        if not back and segments:
            after = segments[-1][1]
        follower = Follower(directory, after=after)
        rows = deque(_rows_from(follower, row_filter, everything=everything), maxlen=lines)
        if len(rows) == lines or back >= len(segments):
            return rows, follower
        back = min(len(segments), max(1, 2 * back))


def _rows_from(follower: Follower, row_filter: RowFilter, *, everything: bool) -> Iterator[Row]:
    """Yield the matching rows of new records."""
    for record in follower.poll():
        for row in rows_of(record, everything=everything):
            if row_filter.matches(row):
                # With `everything`, positions would not be those that identify a record elsewhere.
                del row["position"]
                yield row
