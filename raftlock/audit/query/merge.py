"""Merges shipped records and those still on nodes into one stream, in log order, each once.

Shipped objects are preferred because they can be filtered with little reading. Nodes fill the
remaining ranges, each node covering what the previous ones lack.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple, Protocol

from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.rows import Row
from raftlock.audit.segments.format import AuditDamaged, Header, Record, parse_name
from raftlock.audit.segments.reader import Directory, Follower
from raftlock.audit.stores.manifest import Shipped

POLLS_MAX = 3
"""Polls per read. A segment that is finished mid-read is found under its new name by the next poll.
"""
INDEX_MAX = (1 << 63) - 1


class Span(NamedTuple):
    """A range of indexes that a node has: one record, a skipped segment, or part of a remote page."""

    first: int
    last: int
    record: Record | None
    rows: Sequence[Row] = ()
    """The matching rows of this range, if a remote node has already decoded and filtered it."""


class Archive(Protocol):
    """The shipped records."""

    def objects(self) -> Iterator[Shipped]:
        """Yield, in log order, at least the objects that may have a matching row."""

    def rows(self, one: Shipped) -> Iterator[Row]:
        """Yield an object's matching rows in log order.

        Raise FileNotFoundError, before the first row, if the object was deleted since it was
        listed.
        """


class NodeRecords(Protocol):
    """The records that one node has."""

    @property
    def lacks(self) -> Sequence[tuple[int, int]]:
        """Index ranges that `spans` has found to be lost so far. An end of 0 means open-ended."""

    def spans(self, row_filter: RowFilter, *, after: int, before: int) -> Iterator[Span]:
        """Yield the spans strictly between two indexes, in order. Raise AuditDamaged.

        Ranges that cannot match may be yielded without their records.
        """


class Disk:
    """A node's records, read from its audit directory."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self.lacks: Sequence[tuple[int, int]] = ()

    def spans(self, row_filter: RowFilter, *, after: int, before: int) -> Iterator[Span]:
        """Yield the spans between two indexes. Raise AuditDamaged for a damaged segment."""
        skipped: list[Header] = []

        def wanted(header: Header) -> bool:
            matches = header.first < before and row_filter.may_match_segment(header)
            if not matches:
                skipped.append(header)
            return matches

        follower = Follower(self._directory, after=after)
        self.lacks = follower.missing
        for _ in range(POLLS_MAX):
            position = follower.position
            for record in follower.poll(wanted):
                yield from _skipped_spans(skipped, before)
                if record.entry.index >= before:
                    return
                yield Span(record.entry.index, record.entry.index, record)
            yield from _skipped_spans(skipped, before)
            if follower.position == position:
                return


def _skipped_spans(headers: list[Header], before: int) -> Iterator[Span]:
    while headers:
        header = headers.pop(0)
        if header.first < before:
            yield Span(header.first, min(header.last, before - 1), None)


def rows(
    row_filter: RowFilter, cost: Cost, *, archive: Archive | None, nodes: Sequence[NodeRecords]
) -> Iterator[Row]:
    """Yield the matching rows in log order, each once, updating `cost` along the way.

    Memory is bounded by the matches of one object plus one segment. Raise AuditDamaged, or whatever
    a source raises.
    """
    boundary = 0
    for one in archive.objects() if archive is not None else ():
        if one.last <= boundary:
            continue
        if one.first > boundary + 1:
            yield from _node_rows(nodes, row_filter, cost, boundary, one.first)
        cost.first = cost.first or one.first
        try:
            for row in archive.rows(one) if archive is not None else ():
                # Objects may overlap (`verify` reports that): skip rows already yielded.
                if row["index"] > boundary:
                    yield row
        except FileNotFoundError:
            # The object expired or the store was unmounted. Fall back to the nodes, and report the
            # range as missing if they lack it too.
            after = max(boundary, one.first - 1)
            yield from _node_rows(nodes, row_filter, cost, after, one.last + 1, expected=True)
        boundary = cost.index = one.last
    yield from _node_rows(nodes, row_filter, cost, boundary, INDEX_MAX)


def records(
    row_filter: RowFilter, nodes: Sequence[NodeRecords], *, after: int, before: int
) -> Iterator[Span]:
    """Yield the spans between two indexes, each once. Later nodes fill the gaps of earlier ones.

    Raise AuditDamaged for a damaged segment that no other node has intact.
    """
    if not nodes:
        return
    position = after
    spans = nodes[0].spans(row_filter, after=after, before=before)
    while True:
        try:
            span = next(spans, None)
        except AuditDamaged as damage:
            named = parse_name(damage.file)
            if named is None:
                raise
            boundary = min(named[1] + 1, before)
            for other in records(row_filter, nodes[1:], after=position, before=boundary):
                if other.first > position + 1:
                    break
                position = other.last
                yield other
            if position + 1 < boundary:
                raise
            if boundary == before:
                return
            spans = nodes[0].spans(row_filter, after=position, before=before)
            continue
        if span is None:
            break
        if span.first > position + 1:
            yield from records(row_filter, nodes[1:], after=position, before=span.first)
        if span.last > position:
            position = span.last
            yield span
    if position + 1 < before:
        yield from records(row_filter, nodes[1:], after=position, before=before)


def _node_rows(
    nodes: Sequence[NodeRecords],
    row_filter: RowFilter,
    cost: Cost,
    after: int,
    before: int,
    *,
    expected: bool = False,
) -> Iterator[Row]:
    position = after
    for span in records(row_filter, nodes, after=after, before=before):
        # Indexes before the oldest available record have aged out and are not missing, unless a
        # node knows that it lost them from its very first segment.
        lost = 0 if position else _lost_from(nodes, 0)
        if position or expected or lost:
            _add_missing(cost, max(position + 1, lost), span.first - 1)
        cost.first = cost.first or span.first
        position = cost.index = span.last
        if span.record is None:
            yield from span.rows
            continue
        cost.records += 1
        yield from row_filter.rows_in(span.record)
    if before == INDEX_MAX:
        if _lost_from(nodes, position) == position + 1:
            cost.missing.append((position + 1, 0))
    elif position or expected:
        _add_missing(cost, position + 1, before - 1)


def _lost_from(nodes: Sequence[NodeRecords], boundary: int) -> int:
    """Return the first later index that some node has lost, or 0."""
    lost = (first for node in nodes for first, _ in node.lacks)
    return min((first for first in lost if first > boundary), default=0)


def _add_missing(cost: Cost, first: int, last: int) -> None:
    """Record a missing range, if not empty, merging it with an adjacent one."""
    if first <= last:
        if cost.missing and cost.missing[-1][1] + 1 == first:
            first = cost.missing.pop()[0]
        cost.missing.append((first, last))
