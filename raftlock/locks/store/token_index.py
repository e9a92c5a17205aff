"""The tokens of a session in a sorted list, so that a page of its locks starts with a binary search.

A session keeps its locks in a dict, which has their order but cannot seek. This index is not part of the replicated state.
"""

from bisect import bisect_right
from itertools import islice, takewhile
from typing import TYPE_CHECKING

from raftlock.locks.snapshot.overlay import newest_first

if TYPE_CHECKING:
    from raftlock.locks.model import Session


class TokenIndex:
    """At least the tokens of a session's locks, cut ones included. Apply never touches it: each page catches up."""

    def __init__(self) -> None:
        self._tokens: list[int] = []
        self._count = 0
        """The session's count at the last page. Each cut raises it."""

    def after(self, session: Session, token: int, *, limit: int) -> list[int]:
        """Return up to `limit` tokens above this one, in order. Some may be of locks that have ended."""
        if 0 < len(self._tokens) <= 2 * (len(session.locks) + len(session.cut)):
            # Tokens grow, so new ones are at the end of `locks`, or among the latest cuts.
            is_new = self._tokens[-1].__lt__
            cuts = islice(newest_first(session.cut), session.count - self._count)
            self._tokens += sorted(
                [*takewhile(is_new, newest_first(session.locks)), *filter(is_new, cuts)]
            )
        else:
            self._tokens = (
                sorted([*session.locks, *session.cut]) if session.cut else list(session.locks)
            )
        self._count = session.count
        start = bisect_right(self._tokens, token)
        return self._tokens[start : start + limit]
