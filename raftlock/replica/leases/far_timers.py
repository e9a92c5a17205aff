"""Deadlines that are far away, in columns: 14 bytes each at best, a tenth of what `timers` takes.

It owns the columns alone; when a deadline belongs here, `timers` decides, which also takes it back before it is due. The keys
lie in blocks in their order, as in a B+ tree of two levels: to find one costs two binary searches, some ten times what a dict
does.
"""

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import chain
from operator import attrgetter, itemgetter

from raftlock.replica.leases.column import Column

BLOCK_MAX = 2_048
ONE_BY_ONE_MAX = 256
"""Keys that are put into a block one by one; for more of them it is made anew."""
LOOKS_MAX = 16
"""Blocks of which one call of `take` finds out what is earliest."""
NEVER_US = 1 << 62

_earliest = attrgetter("earliest_us")
_key, _item, _deadline = map(itemgetter, range(3))


class Block[Item]:
    """Some keys in their order, with their deadlines and items beside them."""

    __slots__ = ("deadlines", "earliest_us", "items", "keys")

    def __init__(self, entries: Sequence[tuple[int, Item, int]]) -> None:
        self.keys = Column(list(map(_key, entries)))
        # Made of a tuple it has no room to spare.
        self.items: list[Item] = [*tuple(map(_item, entries))]
        self.deadlines = Column(list(map(_deadline, entries)))
        self.earliest_us = self.deadlines.least()
        """Nothing here is due before. What was earliest may have gone since."""

    def entries(self) -> list[tuple[int, Item, int]]:
        """Return (key, item, deadline) of all."""
        return list(zip(self.keys, self.items, self.deadlines, strict=True))


class FarTimers[Item]:
    """Which keys are due, and when, for many keys that are seldom asked about."""

    def __init__(self) -> None:
        self._blocks: list[Block[Item]] = []
        self._lasts: list[int] = []
        """For each block a key that none of its own is above, and all of the next one's are."""
        self.count = 0
        self.next_us = NEVER_US
        """Nothing here is due before."""

    def __len__(self) -> int:
        return self.count

    def get(self, key: int) -> int | None:
        """Return the deadline of a key, in microseconds; None: it is not here."""
        found = self._find(key)
        return None if found is None else found[0].deadlines[found[1]]

    def items(self) -> Iterator[tuple[int, int]]:
        """Iterate over keys and their deadlines."""
        return chain.from_iterable(zip(b.keys, b.deadlines, strict=True) for b in self._blocks)

    def add(self, entries: Sequence[tuple[int, Item, int]]) -> None:
        """Take (key, item, deadline) of keys that are not here, in the order of the keys."""
        begin = 0
        while begin < len(entries):
            number = bisect_left(self._lasts, entries[begin][0])
            if number == len(self._lasts):
                self._append(entries[begin:])
                break
            end = bisect_right(entries, self._lasts[number], begin, key=_key)
            if end - begin > ONE_BY_ONE_MAX:
                self._merge(number, entries[begin:end])
            else:
                for entry in entries[begin:end]:
                    self._insert(entry)
            begin = end
        self.count += len(entries)
        self.next_us = min(self.next_us, *map(_deadline, entries))

    def _append(self, entries: Sequence[tuple[int, Item, int]]) -> None:
        if self._blocks and len(self._blocks[-1].keys) + len(entries) <= BLOCK_MAX:
            entries = self._blocks.pop().entries() + list(entries)
            self._lasts.pop()
        self._blocks += map(Block, _split(entries))
        self._lasts += [block.keys[-1] for block in self._blocks[len(self._lasts) :]]

    def _merge(self, number: int, entries: Sequence[tuple[int, Item, int]]) -> None:
        """Add many entries to a block, which becomes some blocks."""
        merged = sorted([*self._blocks[number].entries(), *entries], key=_key)
        blocks = [Block(part) for part in _split(merged)]
        self._blocks[number : number + 1] = blocks
        self._lasts[number:number] = [block.keys[-1] for block in blocks[:-1]]

    def _insert(self, entry: tuple[int, Item, int]) -> None:
        key, item, deadline_us = entry
        number = bisect_left(self._lasts, key)
        block = self._blocks[number]
        at = block.keys.bisect(key)
        block.keys.insert(at, key)
        block.items.insert(at, item)
        block.deadlines.insert(at, deadline_us)
        block.earliest_us = min(block.earliest_us, deadline_us)
        if len(block.keys) > BLOCK_MAX:
            self._merge(number, ())

    def extend(self, key: int, deadline_us: int) -> bool:
        """Move the deadline of a key, but never back. Return whether it is here."""
        found = self._find(key)
        if found is None:
            return False
        block, at = found
        if deadline_us > block.deadlines[at]:
            block.deadlines[at] = deadline_us
        return True

    def remove(self, key: int) -> None:
        """Forget a key; nothing happens if it is not here."""
        found = self._find(key)
        if found is not None:
            block, at = found
            del block.keys[at], block.deadlines[at]
            # After a `del` a list of Python 3.14 keeps the room of all that it had.
            block.items.pop(at)
            self.count -= 1
            if not block.items:
                number = bisect_left(self._lasts, key)
                del self._blocks[number], self._lasts[number]

    def take(self, until_us: int) -> list[tuple[int, Item, int]]:
        """Remove and return (key, item, deadline) of what is due until then, of one block at most."""
        found: list[tuple[int, Item, int]] = []
        for block in heapq.nsmallest(LOOKS_MAX, self._blocks, key=_earliest):
            # What was earliest may have been extended, or have gone, since it was looked at.
            block.earliest_us = block.deadlines.least()
            if block.earliest_us <= until_us:
                found = self._take(block, until_us)
                break
        self.next_us = min(map(_earliest, self._blocks), default=NEVER_US)
        return found

    def parts(self) -> list[list[Item]]:
        """Return the items, block by block."""
        return [block.items for block in self._blocks]

    def clear(self) -> None:
        """Forget everything."""
        self._blocks.clear()
        self._lasts.clear()
        self.count = 0
        self.next_us = NEVER_US

    def _find(self, key: int) -> tuple[Block[Item], int] | None:
        number = bisect_left(self._lasts, key)
        if number < len(self._lasts):
            at = self._blocks[number].keys.find(key)
            if at is not None:
                return self._blocks[number], at
        return None

    def _take(self, block: Block[Item], until_us: int) -> list[tuple[int, Item, int]]:
        entries = block.entries()
        found = [entry for entry in entries if entry[2] <= until_us]
        left = [entry for entry in entries if entry[2] > until_us]
        self.count -= len(found)
        number = bisect_left(self._lasts, entries[0][0])
        if left:
            self._blocks[number] = Block(left)
        else:
            del self._blocks[number], self._lasts[number]
        return found


def _split[Item](
    entries: Sequence[tuple[int, Item, int]],
) -> Iterator[Sequence[tuple[int, Item, int]]]:
    """Yield entries in parts of like size that leave each block room."""
    count = len(entries) // BLOCK_MAX + 1
    for part in range(count):
        yield entries[part * len(entries) // count : (part + 1) * len(entries) // count]
