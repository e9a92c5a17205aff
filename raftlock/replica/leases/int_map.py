"""A map of integers in dicts of bounded size, each for a range of keys: the leaves of a B+ tree (decision 17).

It owns which dict a key belongs in. Its users read and write those dicts themselves, and let it `balance` once a tick.

One dict is made anew when it has grown, and also when as many keys have come and gone: with a million leases that was a stall of
190 ms. Ranges and not a hash, since tokens that are used together were nearly always granted together: one dict has all of them.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, pairwise, repeat
from statistics import median_high

RANGE_MAX = 32_768
"""Keys from which on a dict is split: that takes some 10 ms."""
SAMPLE = 256
"""Keys by which its middle is found. A new leader arms them in no order, and to sort all took as long again."""
SPARSE = 8
"""Dicts are merged when they are less than one part in so many full on average: one that was emptied keeps its room."""


class ShardedIntMap[Value]:
    """Dicts for consecutive ranges of keys."""

    def __init__(self) -> None:
        self.dicts: list[dict[int, Value]] = [{}]
        self._firsts: list[int] = []
        """Where the range of each dict but the first begins."""

    def __len__(self) -> int:
        return sum(map(len, self.dicts))

    def of(self, key: int) -> dict[int, Value]:
        """Return the dict that a key belongs in, until the next `balance`."""
        return self.dicts[bisect_right(self._firsts, key)]

    def of_all(self, keys: Collection[int]) -> Iterable[dict[int, Value]]:
        """Return `of` each key, in their order."""
        only = self._only(keys)
        if only is not None:
            return repeat(only, len(keys))
        return map(self.dicts.__getitem__, map(bisect_right, repeat(self._firsts), keys))

    def _only(self, keys: Collection[int]) -> dict[int, Value] | None:
        """Return the dict that all these keys belong in; None if there are several."""
        if not (self._firsts and keys):
            return self.dicts[0]
        first = self.of(min(keys))
        return first if first is self.dicts[-1] or first is self.of(max(keys)) else None

    def update(self, values: dict[int, Value]) -> None:
        """Set these keys."""
        only = self._only(values)
        if only is not None:
            only.update(values)
            return
        for key, value in values.items():
            self.of(key)[key] = value

    def items(self) -> Iterator[tuple[int, Value]]:
        """Iterate over keys and their values."""
        return chain.from_iterable(one.items() for one in self.dicts)

    def balance(self) -> None:
        """Split the largest dict if it is too large, or begin one behind the last, or merge two if there are too many."""
        if not self._firsts and len(self.dicts[0]) <= RANGE_MAX // 2:
            return
        sizes = list(map(len, self.dicts))
        if max(sizes) >= RANGE_MAX:
            self._split(sizes.index(max(sizes)))
        elif sizes[-1] > RANGE_MAX // 2:
            # Tokens grow. So nothing need be moved for them, as with the rightmost leaf of a B+ tree.
            self._firsts.append(max(self.dicts[-1]) + 1)
            self.dicts.append({})
        elif sum(sizes) * SPARSE < len(sizes) * RANGE_MAX:
            together = [one + other for one, other in pairwise(sizes)]
            at = together.index(min(together))
            self.dicts[at : at + 2] = [self.dicts[at] | self.dicts[at + 1]]
            del self._firsts[at]

    def _split(self, at: int) -> None:
        whole = self.dicts[at]
        first = median_high(list(whole)[:: 1 + len(whole) // SAMPLE])
        self.dicts[at : at + 1] = (
            {key: value for key, value in whole.items() if key < first},
            {key: value for key, value in whole.items() if key >= first},
        )
        self._firsts.insert(at, first)
