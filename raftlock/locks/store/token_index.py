"""The tokens of a session in a sorted list, so that a page of its locks starts with a binary search.

A session keeps its locks in a dict, which has their order but cannot seek.
"""

from bisect import bisect_right
from collections.abc import MutableMapping
from itertools import islice, takewhile

from raftlock.locks.store.overlay import newest_first

type Locks = MutableMapping[int, str]


class TokenIndex:
    """A superset of a session's tokens. Apply never touches it: each page brings it up to date."""

    def __init__(self) -> None:
        self._tokens: list[int] = []
        self._event_count = 0
        """The session's count at the last update. Each lock that is detached raises it."""

    def update(self, locks: Locks, detached: Locks, event_count: int) -> None:
        """Take in the tokens that the session has got since the last update."""
        if 0 < len(self._tokens) <= 2 * (len(locks) + len(detached)):
            # Tokens grow, so new ones are at the end of `locks`, or among the latest detached.
            is_new = self._tokens[-1].__lt__
            latest = islice(newest_first(detached), event_count - self._event_count)
            self._tokens += sorted(
                [*takewhile(is_new, newest_first(locks)), *filter(is_new, latest)]
            )
        else:
            self._tokens = sorted([*locks, *detached]) if detached else list(locks)
        self._event_count = event_count

    def after(self, token: int, *, limit: int) -> list[int]:
        """Return up to `limit` tokens above this one, in order. Some may be of ended locks."""
        start = bisect_right(self._tokens, token)
        return self._tokens[start : start + limit]
