"""A timer heap, so that the cost of a tick does not grow with the number of locks held."""

from collections.abc import Iterator
from heapq import heapify, heappop, heappush

STALE_MIN = 64
"""The heap is rebuilt when its stale entries outnumber the items by this many."""


class Timers[T]:
    """Items with an optional due time each, in a heap with lazy deletion.

    Rescheduling leaves the old heap entry in place. An entry is stale unless it is the one in
    `_items`.
    """

    def __init__(self) -> None:
        self._items: dict[T, tuple[int | None, int, T]] = {}
        """Each item's entry: its due time, its insertion number and itself."""
        self._heap: list[tuple[int, int, T]] = []
        self._number = 0

    def __len__(self) -> int:
        return len(self._items)

    def __contains__(self, item: T) -> bool:
        return item in self._items

    def __iter__(self) -> Iterator[T]:
        return iter(self._items)

    def schedule(self, item: T, due_us: int | None) -> None:
        """Add an item or change its due time. With None, it keeps its place but is never due."""
        items, heap = self._items, self._heap
        if item not in items:
            number = self._number = self._number + 1
        else:
            known_us, number, _ = items[item]
            if known_us == due_us:
                return
        if due_us is None:
            items[item] = (None, number, item)
            return
        if len(heap) >= 2 * len(items) + STALE_MIN:
            heap[:] = [entry for entry in heap if items.get(entry[2]) is entry]
            heapify(heap)
        items[item] = entry = (due_us, number, item)
        heappush(heap, entry)

    def drop(self, item: T) -> None:
        """Remove an item, if it is present."""
        self._items.pop(item, None)

    def next_us(self) -> int | None:
        """Return the earliest due time, or None."""
        items, heap = self._items, self._heap
        while heap:
            entry = heap[0]
            if items.get(entry[2]) is entry:
                return entry[0]
            heappop(heap)
        return None

    def take_due(self, now_us: int) -> list[T]:
        """Return the due items in insertion order. They stay, unscheduled until `schedule`."""
        due: list[tuple[int, T]] = []
        while (due_us := self.next_us()) is not None and due_us <= now_us:
            _, number, item = heappop(self._heap)
            self._items[item] = (None, number, item)
            due.append((number, item))
        due.sort(key=lambda pair: pair[0])
        return [item for _, item in due]

    @property
    def heap_size(self) -> int:
        """The number of heap entries, including stale ones."""
        return len(self._heap)
