"""Deadlines by integer key, for tokens, sessions and waits alike.

Keys are handed out consecutively, so they are stored in pages of 256 neighbours. A page is three
parallel columns and costs 17 bytes a key, where a dict entry with its boxed integers costs over 100.

The schedule orders pages, not keys. A page is scheduled no later than its earliest deadline, so
extending or disarming a key never touches the schedule: when the page's time comes, it gives up
what is really due and is scheduled again.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any

from sortedcontainers import SortedList

TICK_US = 10_000
"""The resolution of the schedule. A key is due at the end of the tick that holds its deadline."""
NEVER_US = 1 << 62
"""The deadline of a key that is never due."""
PAGE_BITS = 8
"""A page holds 2**PAGE_BITS consecutive keys. At most 8: a key is found by its lowest byte."""
TOMBSTONES_MIN = 4
"""A page is compacted when its tombstones outnumber its keys by more than this."""
DUE_SLICE = 20_000
"""The work of one search for due keys, in cells sorted: a few milliseconds."""
VISIT_WORK = 20
"""The work of scheduling a page again, in the same unit."""
SHARDS = 61
"""Dicts that share the pages. A dict grows in one step, and sparse keys make millions of pages."""


class _Page[Item]:
    """The armed keys among 2**PAGE_BITS consecutive ones. A key has at most one cell."""

    __slots__ = ("deadlines", "is_sorted", "items", "live", "low_bytes", "tick")

    def __init__(self, tick: int) -> None:
        self.low_bytes = bytearray()
        self.items: list[Item | None] = []
        """None is a tombstone. It keeps its deadline, so a sorted page stays sorted."""
        self.deadlines = array("q")
        self.live = 0
        self.is_sorted = False
        self.tick = tick
        """Its place in the schedule, which is never after the tick of any of its keys."""

    def rebuild(self) -> None:
        """Drop the tombstones and sort the cells by deadline."""
        low_bytes, items, deadlines = self.low_bytes, self.items, self.deadlines.tolist()
        order = [at for at, item in enumerate(items) if item is not None]
        order.sort(key=deadlines.__getitem__)
        self.low_bytes = bytearray([low_bytes[at] for at in order])
        self.items = [items[at] for at in order]
        self.deadlines = array("q", [deadlines[at] for at in order])
        self.is_sorted = True

    def trim(self) -> int:
        """Drop the tombstones before the first key. Return how many they were."""
        count = 0
        while self.items[count] is None:
            count += 1
        del self.low_bytes[:count], self.items[:count], self.deadlines[:count]
        return count


class Timers[Item]:
    """Integer keys, each with a deadline in microseconds and an item other than None.

    >>> timers = Timers[str]()
    >>> timers.arm(7, "report", 25_000)
    >>> timers.take_due(29_999, 10), timers.take_due(30_000, 10)
    ([], [(7, 'report')])
    """

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Forget everything, without touching what `parts` returned."""
        self._shards: list[dict[int, _Page[Item]]] = [{} for _ in range(SHARDS)]
        self._schedule = SortedList()
        """(tick, page number) of every page."""
        self._count = 0
        self.dead = 0
        """How many tombstones the pages hold."""
        self.behind = False
        """Whether the last search for due keys ran out of its slice, and should be repeated soon."""

    # reading

    def __len__(self) -> int:
        return self._count

    def __contains__(self, key: int) -> bool:
        return self._find(key) is not None

    def get(self, key: int) -> int | None:
        """Return the deadline of a key, or None if it is not armed."""
        found = self._find(key)
        return None if found is None else found[0].deadlines[found[1]]

    def item(self, key: int) -> Item | None:
        """Return the item of a key, or None if it is not armed."""
        found = self._find(key)
        return None if found is None else found[0].items[found[1]]

    def items(self) -> Iterator[tuple[int, int]]:
        """Iterate over the armed keys and their deadlines, in no particular order."""
        for shard in self._shards:
            for number, page in shard.items():
                cells = zip(page.low_bytes, page.items, page.deadlines, strict=True)
                for low_byte, item, deadline_us in cells:
                    if item is not None:
                        yield number << PAGE_BITS | low_byte, deadline_us

    def _find(self, key: int) -> tuple[_Page[Item], int] | None:
        number = key >> PAGE_BITS
        page = self._shards[number % SHARDS].get(number)
        if page is None:
            return None
        at = page.low_bytes.find(key & 255)
        return None if at < 0 or page.items[at] is None else (page, at)

    # writing

    def arm(self, key: int, item: Item, deadline_us: int) -> Item | None:
        """Set the item and the deadline of a key. Return its previous item, if it was armed."""
        page = self._page_for(key >> PAGE_BITS, deadline_us)
        at = page.low_bytes.find(key & 255)
        previous = None
        if at < 0:
            page.low_bytes.append(key & 255)
            page.items.append(item)
            page.deadlines.append(deadline_us)
        else:
            previous = page.items[at]
            page.items[at], page.deadlines[at] = item, deadline_us
            self.dead -= previous is None
        if previous is None:
            page.live += 1
            self._count += 1
        return previous

    def arm_new(self, keys: Sequence[int], items: Sequence[Item], deadlines: Sequence[int]) -> None:
        """Arm ascending keys that have never been armed, a page at a time."""
        start = 0
        while start < len(keys):
            number = keys[start] >> PAGE_BITS
            end = bisect_left(keys, (number + 1) << PAGE_BITS, start)
            page = self._page_for(number, min(deadlines[start:end]))
            page.low_bytes.extend([key & 255 for key in keys[start:end]])
            page.items.extend(items[start:end])
            page.deadlines.extend(deadlines[start:end])
            page.live += end - start
            start = end
        self._count += len(keys)

    def extend(self, key: int, deadline_us: int) -> bool:
        """Move the deadline of a key, but never backwards. Return whether the key is armed."""
        found = self._find(key)
        if found is None:
            return False
        page, at = found
        if deadline_us > page.deadlines[at]:
            page.deadlines[at] = deadline_us
            page.is_sorted = False
        return True

    def disarm(self, key: int) -> None:
        """Forget a key, if it is armed."""
        self.disarm_all((key,))

    def disarm_all(self, keys: Iterable[int]) -> dict[int, Item]:
        """Forget these keys. Return those that were armed, with their items."""
        removed: dict[int, Item] = {}
        for number, neighbours in groupby(keys, PAGE_BITS.__rrshift__):
            shard = self._shards[number % SHARDS]
            page = shard.get(number)
            if page is None:
                continue
            low_bytes, items, live = page.low_bytes, page.items, page.live
            for key in neighbours:
                at = low_bytes.find(key & 255)
                if at >= 0 and (item := items[at]) is not None:
                    removed[key], items[at] = item, None
                    live -= 1
            page.live = live
            if not live:
                self.dead -= len(items)
                del shard[number]
                self._schedule.remove((page.tick, number))
            elif len(items) > 2 * live + TOMBSTONES_MIN:
                self._rebuild(page)
        self._count -= len(removed)
        self.dead += len(removed)
        return removed

    def _page_for(self, number: int, deadline_us: int) -> _Page[Item]:
        """Return a page that is ready to take a deadline: it exists, and is scheduled in time."""
        shard, tick = self._shards[number % SHARDS], deadline_us // TICK_US
        page = shard.get(number)
        if page is None:
            page = shard[number] = _Page(tick)
            self._schedule.add((tick, number))
        elif tick < page.tick:
            self._reschedule(number, page, tick)
        page.is_sorted = False
        return page

    def _reschedule(self, number: int, page: _Page[Item], tick: int) -> None:
        self._schedule.remove((page.tick, number))
        self._schedule.add((tick, number))
        page.tick = tick

    def _rebuild(self, page: _Page[Item]) -> None:
        self.dead -= len(page.items) - page.live
        page.rebuild()

    # expiry

    def next_us(self) -> int | None:
        """Return a time before which nothing is due, or None if nothing ever is."""
        end_us: int = (self._schedule[0][0] + 1) * TICK_US if self._schedule else NEVER_US
        return end_us if end_us < NEVER_US else None

    def iter_due(self, now_us: int) -> Iterator[dict[int, Item]]:
        """Iterate over batches of due keys with their items, in tick order and never early.

        The caller disarms or postpones all keys of a batch before it asks for the next. It may stop
        at any point, and the keys that it has left alone keep their place in the order.
        """
        self.behind, work = False, 0
        while self._schedule:
            tick, number = self._schedule[0]
            end_us = (tick + 1) * TICK_US
            if end_us > now_us:
                return
            if work >= DUE_SLICE:
                self.behind = True
                return
            work += VISIT_WORK
            page = self._shards[number % SHARDS][number]
            if not page.is_sorted:
                work += len(page.items)
                self._rebuild(page)
            # Only this tick, not all up to now: other pages may hold keys that were due in between.
            count = bisect_left(page.deadlines, end_us)
            cells = zip(page.low_bytes[:count], page.items, strict=False)
            first = number << PAGE_BITS
            if due := {first | low_byte: item for low_byte, item in cells if item is not None}:
                yield due
            if page.live and page.is_sorted:
                self.dead -= page.trim()
                self._reschedule(number, page, page.deadlines[0] // TICK_US)

    def take_due(self, now_us: int, count_max: int) -> list[tuple[int, Item]]:
        """Disarm and return the first `count_max` keys that are due, with their items."""
        found: list[tuple[int, Item]] = []
        for due in self.iter_due(now_us):
            found += self.disarm_all(list(due)[: count_max - len(found)]).items()
            if len(found) >= count_max:
                break
        return found

    # freeing

    def parts(self) -> tuple[Any, Drain]:
        """Return the schedule and the items for DeferredFree. Call `clear` before they are freed."""
        return self._schedule, Drain(_pop_items(self._shards), self._count + self.dead)


class Drain:
    """An iterator that frees one object a step, as a container that DeferredFree can empty."""

    def __init__(self, steps: Iterable[object], count_max: int) -> None:
        self.steps = iter(steps)
        self._left = count_max

    def __len__(self) -> int:
        return self._left

    def pop(self) -> None:
        """Take one step."""
        next(self.steps, None)
        self._left -= 1


def _pop_items[Item](shards: list[dict[int, _Page[Item]]]) -> Iterator[Item | None]:
    for shard in shards:
        while shard:
            items = shard.popitem()[1].items
            while items:
                yield items.pop()
