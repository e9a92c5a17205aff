"""A timer heap, so that the cost of a tick does not grow with the number of locks held."""

from collections.abc import Iterator
from heapq import heapify, heappop, heappush

STALE_MIN = 64
"""The heap is rebuilt when its stale entries outnumber the items by this many."""


class Timers[T]:
    """Items with an optional due time each, in a heap with lazy deletion.

    Rescheduling leaves the old heap entry in place. An entry is stale if it disagrees with
    `_items`.
    """

    def __init__(self) -> None:
        self._items: dict[T, tuple[int, int | None]] = {}
        """Each item's insertion number and due time."""
        self._heap: list[tuple[int, int, T]] = []
        self._number = 0

    def __len__(self) -> int:
        return len(self._items)

    def __iter__(self) -> Iterator[T]:
        return iter(self._items)

    def schedule(self, item: T, due_us: int | None) -> None:
        """Add an item or change its due time. With None, it keeps its place but is never due."""
        known = self._items.get(item)
        if known is None:
            self._number += 1
            number = self._number
        elif known[1] == due_us:
            return
        else:
            number = known[0]
        self._items[item] = (number, due_us)
        if due_us is not None:
            if len(self._heap) >= 2 * len(self._items) + STALE_MIN:
                self._rebuild()
            else:
                heappush(self._heap, (due_us, number, item))

    def _rebuild(self) -> None:
        """Rebuild the heap without its stale entries."""
        self._heap = [
            (due_us, number, item)
            for item, (number, due_us) in self._items.items()
            if due_us is not None
        ]
        heapify(self._heap)

    def drop(self, item: T) -> None:
        """Remove an item, if it is present."""
        self._items.pop(item, None)

    def next_us(self) -> int | None:
        """Return the earliest due time, or None."""
        while self._heap:
            due_us, number, item = self._heap[0]
            if self._items.get(item) == (number, due_us):
                return due_us
            heappop(self._heap)
        return None

    def take_due(self, now_us: int) -> list[T]:
        """Return the due items in insertion order. They stay, unscheduled until `schedule`."""
        due: list[tuple[int, T]] = []
        while (due_us := self.next_us()) is not None and due_us <= now_us:
            _, number, item = heappop(self._heap)
            self._items[item] = (number, None)
            due.append((number, item))
        due.sort(key=lambda pair: pair[0])
        return [item for _, item in due]

    @property
    def heap_size(self) -> int:
        """The number of heap entries, including stale ones."""
        return len(self._heap)
