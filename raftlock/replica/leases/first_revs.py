"""The revs of leases that the log has not touched since they were granted, by ranges of tokens.

It owns those ranges, of one leadership. Each grant that apply changes must be forgotten here before the next Expire is made.

An Expire names the lease's rev (L2). Reading it from a large table costs cache misses and decoding, about a fifth of
the leader's time in a mass expiry. But the grants of one entry have consecutive tokens,
and the entry's index is the rev of all of them.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable

GRANTS_MIN = 8
"""Of an entry, for it to be noted. Leases that came slowly seldom end faster than they can be looked up."""
RANGES_MAX = 131_072
"""3 MB. With more the older half is forgotten."""


class FirstRevs:
    """Which entry granted a token, where that is still its rev. Of grants that are over it says anything."""

    def __init__(self) -> None:
        self._firsts = array("q")
        self._ends = array("q")
        """The token after the last one of each range."""
        self._revs = array("q")

    def add(self, tokens: range, rev: int) -> None:
        """Note the tokens that an entry granted: they are above all earlier ones."""
        if len(tokens) < GRANTS_MIN:
            return
        if len(self._revs) >= RANGES_MAX:
            self._drop(RANGES_MAX // 2)
        self._firsts.append(tokens.start)
        self._ends.append(tokens.stop)
        self._revs.append(rev)

    def tidy(self, *, armed: int) -> None:
        """Forget the oldest ranges where there are more of them than leases: short locks would fill all the room (bench: soak)."""
        if len(self._revs) > armed:
            self._drop(len(self._revs) - armed // 2)

    def _drop(self, count: int) -> None:
        for column in (self._firsts, self._ends, self._revs):
            del column[:count]

    def forget(self, tokens: Iterable[int]) -> None:
        """Forget grants that were changed, each with the rest of its range."""
        for token in tokens:
            at = bisect_right(self._firsts, token) - 1
            if at >= 0 and token < self._ends[at]:
                self._ends[at] = token

    def get_all(self, tokens: Iterable[int]) -> list[int]:
        """Return the rev of each token; 0 where it is not known."""
        revs = []
        first = end = rev = 0
        for token in tokens:
            if not first <= token < end and (at := bisect_right(self._firsts, token) - 1) >= 0:
                first, end, rev = self._firsts[at], self._ends[at], self._revs[at]
            revs.append(rev if first <= token < end else 0)
        return revs
