"""Checks LIST pages against the model.

Cursors are opaque, so each is stored with the page that it ended.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from raftlock.testing.model import Answer, Request, State
from raftlock.testing.model.state import list_position

type Position = tuple[Any, ...]


class Cursor(NamedTuple):
    """What is known about the position at which the next page begins."""

    after: Position
    """The last entry that was returned."""
    owed: frozenset[Position] | None
    """The entries that followed it at the time, or None for all.

    An entry added later may be omitted, because the cursor may already be past it.
    """


class PageChecks:
    """The cursors returned during a run."""

    def __init__(self) -> None:
        self._cursors: defaultdict[tuple[Any, ...], dict[Cursor, None]] = defaultdict(dict)

    def fits(self, request: Request, page: Sequence[Answer], cursor: str, state: State) -> bool:
        """Return whether a page and its cursor are valid in this state: nothing skipped, repeated or invented."""
        _, _, by, what, asked_cursor, limit, _ = request
        if len(page) > limit:
            return False
        listing = {list_position(by, info): info for info in state.listing(by, what)}
        shown = [list_position(by, info) for info in page]
        starts = list(self._cursors[by, what, asked_cursor]) if asked_cursor else [Cursor((), None)]
        fits = False
        for after, owed in starts:
            rest = [position for position in listing if position > after]
            while rest and owed is not None and rest[0] not in owed and rest[0] not in shown:
                del rest[0]
            due = rest[: len(page)] if cursor else rest
            if [listing[position] for position in due] == list(page):
                fits = True
                following = Cursor(due[-1] if due else after, frozenset(rest[len(page) :]))
                if cursor:
                    self._cursors[by, what, cursor][following] = None
        return fits
