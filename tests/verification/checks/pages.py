"""Checks the pages of LIST and DESCRIBE against the model.

Cursors are opaque, so each is stored with the page that it ended.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from raftlock_wire.messages import GrantState
from tests.verification.model import Answer, Request, State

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
        listing = state.positions(by, what)
        starts = list(self._cursors[by, what, asked_cursor]) if asked_cursor else [Cursor((), None)]
        fits = False
        for after, owed in starts:
            rest = [position for position in listing if position > after]
            while (
                rest and owed is not None and rest[0] not in owed and listing[rest[0]] not in page
            ):
                del rest[0]
            due = rest[: len(page)] if cursor else rest
            if [listing[position] for position in due] == list(page):
                fits = True
                following = Cursor(due[-1] if due else after, frozenset(rest[len(page) :]))
                if cursor:
                    self._cursors[by, what, cursor][following] = None
        return fits

    def describes(
        self, request: Request, page: Sequence[Answer], cursor: str, infos: Sequence[Answer]
    ) -> bool:
        """Return whether a page of a DESCRIBE is a run of `infos` that skips nothing and repeats no holder.

        A waiter may be repeated, because a queue has no keys that a cursor could hold.
        """
        _, _, resource, asked_cursor, limit, _ = request
        places, shown = list(map(_place, infos)), list(map(_place, page))
        if len(page) > limit or not set(shown) <= set(places):
            return False
        starts = list(self._cursors[resource, asked_cursor]) if asked_cursor else [Cursor((), None)]
        fits = False
        for after, owed in starts:
            first_owed = next(
                (i for i, p in enumerate(places) if owed is None or p in owed), len(places)
            )
            first = places.index(shown[0]) if shown else first_owed
            end = first + len(page) if cursor else len(infos)
            holders = [place for place in shown if len(place) == 1]
            if (
                first <= first_owed
                and list(infos[first:end]) == list(page)
                and all(p > after for p in holders)
            ):
                fits = True
                if cursor:
                    following = Cursor(max([after, *holders]), frozenset(places[end:]))
                    self._cursors[resource, cursor][following] = None
        return fits


def _place(info: Answer) -> Position:
    """Return (token,) for a holder, and (session, slot, n) for a waiter."""
    return tuple(info[5:8]) if info[1] == GrantState.WAITING else (info[2],)
