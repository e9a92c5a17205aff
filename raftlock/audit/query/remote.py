"""A node's records over the network, as a source of the union, and the last of them. It must not know the protocol."""

import time
from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from raftlock.audit.query.filter import Question
from raftlock.audit.query.merge import Span
from raftlock.audit.query.rows import Row


class RemotePage(Protocol):
    """What a node answers."""

    @property
    def applied_index(self) -> int:
        """The last index that the node had applied when it began to read."""

    @property
    def spans(self) -> Sequence[tuple[int, int]]:
        """First and last index of what it has and looked at."""

    @property
    def next_index(self) -> int:
        """Where the next page begins, ..."""

    @property
    def next_position(self) -> int:
        """... at which record of that entry."""

    @property
    def complete(self) -> bool:
        """Whether there is no more yet."""

    @property
    def records(self) -> Sequence[Row]:
        """Those that fit."""


type Ask = Callable[[Question, int, int], RemotePage]
"""Asks for a page: what fits, from which index and position on."""


LOOKS_MAX, LOOK_EVERY_S = 30, 0.1


class Patience:
    """Waits for what a node has applied and does not show yet: within a second, but for one that lost it.

    One that was just started shows finished segments alone, and so may lack the last hour for a moment.
    """

    def __init__(self, wait: Callable[[float], None]) -> None:
        self._wait = wait
        self._looks = 0

    def goes_on(self, page: RemotePage, applied_index: int) -> bool:
        """Return whether to ask once more behind a page with which the node ended, after a while."""
        # It has applied nothing until somebody leads.
        if page.next_index > applied_index > 0 or self._looks == LOOKS_MAX:
            return False
        self._looks += 1
        self._wait(LOOK_EVERY_S)
        return True


class Remote:
    """A node that is asked for pages."""

    def __init__(self, ask: Ask, wait: Callable[[float], None] = time.sleep) -> None:
        self._ask, self._wait = ask, wait
        self.lacks: Sequence[tuple[int, int]] = ()
        """See Hot: what the node had applied when it was asked first, and did not show."""

    def spans(self, question: Question, *, after: int, before: int) -> Iterator[Span]:
        """See Hot. Raise what asking does."""
        index, position, applied_index = after + 1, 0, 0
        patience = Patience(self._wait)
        begun: list[Row] = []
        """Records of the entry within which the last page ended."""
        while index < before:
            page = self._ask(question, index, position)
            rows = [*begun, *page.records]
            done = [row for row in rows if row["index"] < page.next_index]
            begun = [row for row in rows if row["index"] >= page.next_index]
            yield from _spans(page.spans, done, before)
            index, position = page.next_index, page.next_position
            applied_index = applied_index or page.applied_index
            if page.complete and not patience.goes_on(page, applied_index):
                self.lacks = () if index > applied_index > 0 else ((index, 0),)
                return


def _spans(found: Sequence[tuple[int, int]], rows: Sequence[Row], before: int) -> Iterator[Span]:
    for first, last in found:
        if first >= before:
            return
        last = min(last, before - 1)
        yield Span(first, last, None, [row for row in rows if first <= row["index"] <= last])


def last_rows(
    ask: Ask, question: Question, lines: int, wait: Callable[[float], None] = time.sleep
) -> tuple[list[Row], tuple[int, int], bool]:
    """Return the last rows that fit, where the next page begins, and whether the node shows all that it had applied.

    Read back as far as it takes, and no further.
    """
    patience = Patience(wait)
    end = ask(question, 1 << 52, 0).applied_index
    back = 4 * lines + 1
    while True:
        start = max(1, end + 1 - back)
        rows: list[Row] = []
        index, position, complete, first = start, 0, False, 0
        while not complete:
            page = ask(question, index, position)
            first = first or _first(page)
            rows = [*rows, *page.records][-lines:] if lines else []
            index, position = page.next_index, page.next_position
            end = end or page.applied_index
            complete = page.complete and not patience.goes_on(page, end)
        # Where the node lacks the beginning, it has nothing older, or a hole there.
        if len(rows) >= lines or start == 1 or start < first == _first(ask(question, 1, 0)):
            return rows, (index, position), index > end > 0
        back *= 4


def _first(page: RemotePage) -> int:
    return page.spans[0][0] if page.spans else 0
