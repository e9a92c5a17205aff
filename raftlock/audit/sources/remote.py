"""Reads a remote node's records page by page, for merged queries and for `audit tail`."""

import time
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from operator import itemgetter
from typing import Protocol

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.merge import Span
from raftlock.audit.query.rows import Row


class RemotePage(Protocol):
    """A node's answer to one audit query."""

    @property
    def applied_index(self) -> int:
        """The last index that the node had applied when it began to read."""

    @property
    def spans(self) -> Sequence[tuple[int, int]]:
        """Inclusive index ranges that the page scanned."""

    @property
    def next_index(self) -> int:
        """The log index at which the next page starts."""

    @property
    def next_position(self) -> int:
        """The position within that entry at which the next page starts."""

    @property
    def complete(self) -> bool:
        """Whether the page reached the end of the node's readable records."""

    @property
    def records(self) -> Sequence[Row]:
        """The matching rows."""


type FetchPage = Callable[[RowFilter, int, int], RemotePage]
"""Fetches the page of matching rows that starts at an index and position."""


POLLS_MAX, POLL_EVERY_S = 30, 0.1
_INDEX = itemgetter("index")


class CatchUpWait:
    """A bounded wait for a node's readable records to reach its applied index.

    Applied records become readable within a second, unless the node has lost them. Just after a
    restart only finished segments are readable, so the last hour may briefly be absent.
    """

    def __init__(self, wait: Callable[[float], None]) -> None:
        self._wait = wait
        self._polls = 0

    def should_retry(self, page: RemotePage, applied_index: int) -> bool:
        """After a final page, pause and return True if the node should be asked again."""
        # A restarted node reports an applied index of 0 until there is a leader.
        if page.next_index > applied_index > 0 or self._polls == POLLS_MAX:
            return False
        self._polls += 1
        self._wait(POLL_EVERY_S)
        return True


class Remote:
    """A node's records, read over the network."""

    def __init__(self, fetch: FetchPage, wait: Callable[[float], None] = time.sleep) -> None:
        self._fetch, self._wait = fetch, wait
        self.lacks: Sequence[tuple[int, int]] = ()
        """What the node had applied at the first request, but never served."""

    def spans(self, row_filter: RowFilter, *, after: int, before: int) -> Iterator[Span]:
        """Yield the spans between two indexes. Errors of `fetch` propagate."""
        index, position, applied_index = after + 1, 0, 0
        catch_up = CatchUpWait(self._wait)
        partial: list[Row] = []
        """Rows of the entry in which the previous page ended."""
        while index < before:
            page = self._fetch(row_filter, index, position)
            rows = [*partial, *page.records]
            partial = rows[bisect_left(rows, page.next_index, key=_INDEX) :]
            yield from _spans(page.spans, rows, before)
            index, position = page.next_index, page.next_position
            applied_index = applied_index or page.applied_index
            if page.complete and not catch_up.should_retry(page, applied_index):
                self.lacks = () if index > applied_index > 0 else ((index, 0),)
                return


def _spans(found: Sequence[tuple[int, int]], rows: Sequence[Row], before: int) -> Iterator[Span]:
    for first, last in found:
        if first >= before:
            return
        last = min(last, before - 1)
        start, end = bisect_left(rows, first, key=_INDEX), bisect_right(rows, last, key=_INDEX)
        yield Span(first, last, None, rows[start:end])


def last_rows(
    fetch: FetchPage, row_filter: RowFilter, lines: int, wait: Callable[[float], None] = time.sleep
) -> tuple[list[Row], tuple[int, int], bool]:
    """Return the last matching rows, the next cursor, and whether the node served all it applied.

    Reads back in growing steps, only as far as needed.
    """
    catch_up = CatchUpWait(wait)
    end = fetch(row_filter, 1 << 52, 0).applied_index
    back = 4 * lines + 1
    while True:
        start = max(1, end + 1 - back)
        rows: list[Row] = []
        index, position, complete, first = start, 0, False, 0
        while not complete:
            page = fetch(row_filter, index, position)
            first = first or _first(page)
            rows = [*rows, *page.records][-lines:] if lines else []
            index, position = page.next_index, page.next_position
            end = end or page.applied_index
            complete = page.complete and not catch_up.should_retry(page, end)
        # If the node lacks `start`, it has either nothing older or a gap there.
        if len(rows) >= lines or start == 1 or start < first == _first(fetch(row_filter, 1, 0)):
            return rows, (index, position), index > end > 0
        back *= 4


def _first(page: RemotePage) -> int:
    return page.spans[0][0] if page.spans else 0
