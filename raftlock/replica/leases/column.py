"""A list of integers that lie close together, each in as few bytes as their distances need.

This is frame-of-reference coding (Goldstein, Ramakrishnan and Shaft, "Compressing Relations and Indexes", ICDE 1998). The
tokens of a block of `far_timers` mostly take two bytes each by it, and its deadlines four.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence

_WIDTHS = (("h", 1 << 15), ("i", 1 << 31))
"""Types of arrays, and the first distance that each cannot hold."""


class Column:
    """Integers that are less than 2**63 apart, as their distances from a base. It is widened, once, when one does not fit."""

    __slots__ = ("_base", "_distances")

    def __init__(self, values: Sequence[int]) -> None:
        """`values`: one or more."""
        self._base = base = min(values)
        span = max(values) - base
        code = next((code for code, limit in _WIDTHS if span < limit), "q")
        self._distances = array(code, [value - base for value in values])

    def __len__(self) -> int:
        return len(self._distances)

    def __iter__(self) -> Iterator[int]:
        return map(self._base.__add__, self._distances)

    def __getitem__(self, at: int) -> int:
        return self._base + self._distances[at]

    def __setitem__(self, at: int, value: int) -> None:
        try:
            self._distances[at] = value - self._base
        except OverflowError:
            self._distances = array("q", self._distances)
            self._distances[at] = value - self._base

    def __delitem__(self, at: int) -> None:
        del self._distances[at]
        # An array that loses its items one by one keeps the room of all of them: a copy at each half.
        if len(self._distances).bit_count() == 1:
            self._distances = self._distances[:]

    def insert(self, at: int, value: int) -> None:
        """Put a value before the one at this position, or at the end."""
        self._distances.insert(at, 0)
        self[at] = value

    def least(self) -> int:
        """Return the smallest value. Raise ValueError if there is none."""
        return self._base + min(self._distances)

    def bisect(self, value: int) -> int:
        """Return how many values of a sorted column are below this one."""
        return bisect_left(self._distances, value - self._base)

    def find(self, value: int) -> int | None:
        """Return the position of a value in a sorted column; None: it is not there."""
        distances, distance = self._distances, value - self._base
        at = bisect_left(distances, distance)
        return at if at < len(distances) and distances[at] == distance else None
