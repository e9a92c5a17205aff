"""Which resources are in no bucket for certain, so that their acquire need not look there. It is no part of the state.

It owns a Bloom filter (Bloom, "Space/Time Trade-offs in Hash Coding with Allowable Errors", CACM 1970), and when that is made anew.
To learn from a large table that a name is free takes several reads that miss the cache; here it takes one or two (bench: scale).
The filter may have names that the buckets lack, never the other way round. So no answer depends on it, nor on the `hash()` that it uses.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Any

from rbloom import Bloom

ROOM_MIN = 65_536
"""A filter forgets nothing. It is made anew when as many names have come as were held at its beginning, and at least so many."""
BUILD_SLICE = 5_000
"""Names after which a call of `settle` takes no further bucket: as many as a turn can add, so that it keeps up."""
PAGE_BITS = 8 * 4_096
WARM_SLICE = 50
"""A new filter first gets two numbers for each page of its memory, so many a call. The kernel finds a page when it is first
written to, and a slice of names writes to all: with five million locks that was a turn of 50 ms."""


def _new_bloom(capacity: int) -> Bloom:
    """Return a filter of 7 bits a name, which errs for 7 % of the others when it has `capacity`."""
    # The library chooses the number of probes by the rate, and each may miss the cache: so one of two probes, half used.
    return Bloom(2 * capacity, 0.2)


class NameFilter:
    """At least the names in a table's buckets, if it is told of each that is put there."""

    def __init__(self) -> None:
        self.names: Bloom | None = None
        """None until `settle` has gone through the buckets once: a table that is loaded or copied need tell nothing."""
        self._next: Bloom | None = None
        self._unread: Iterator[Collection[str]] = iter(())
        """Buckets that the next one lacks."""
        self._room = 0
        self._cold = 0
        """Calls until the next one takes names. Those that come earlier it will find in their buckets."""

    def __deepcopy__(self, memo: dict[int, Any]) -> NameFilter:
        return NameFilter()

    def add(self, resources: Collection[str]) -> None:
        """Take names that come into buckets."""
        self._room -= len(resources)
        if self.names is not None:
            self.names.update(resources)
        if self._next is not None and not self._cold:
            self._next.update(resources)

    def settle(self, buckets: Iterable[Collection[str]], *, held: int) -> None:
        """Make the filter anew if it is full, a slice a call. `held`: how many grants the table has."""
        if self._next is None:
            if self._room > 0:
                return
            self._room = max(held, ROOM_MIN)
            self._next, self._unread = _new_bloom(held + self._room), filter(None, buckets)
            self._cold = 2 * self._next.size_in_bits // PAGE_BITS // WARM_SLICE
        if self._cold:
            self._cold -= 1
            self._next.update(range(self._cold * WARM_SLICE, (self._cold + 1) * WARM_SLICE))
            return
        count = 0
        for bucket in self._unread:
            self._next.update(bucket)
            count += len(bucket)
            if count >= BUILD_SLICE:
                return
        self.names, self._next = self._next, None
