"""A fair queue: deficit round robin (Shreedhar and Varghese, SIGCOMM 1995).

A source that queues a thousand items delays itself, and not the others.
"""

from collections import deque
from collections.abc import Hashable


class _Line[Source: Hashable, Item]:
    __slots__ = ("credit", "items", "source")

    def __init__(self, source: Source, credit: int) -> None:
        self.source = source
        self.credit = credit
        self.items: deque[Item] = deque()


class FairQueue[Source: Hashable, Item]:
    """One FIFO line per source. Each line gets the same share of the work."""

    def __init__(self) -> None:
        self._lines: dict[Source, _Line[Source, Item]] = {}
        self._turns: deque[_Line[Source, Item]] = deque()
        self.count = 0
        """The number of items. Hot paths read it directly, to save the call of `len`."""

    def __len__(self) -> int:
        return self.count

    def __contains__(self, source: Source) -> bool:
        """Return whether a source has items queued."""
        return source in self._lines

    def add(self, source: Source, item: Item, share: int) -> None:
        """Append an item. A new line starts last, with a full share of credit."""
        line = self._lines.get(source)
        if line is None:
            self._lines[source] = line = _Line(source, share)
            self._turns.append(line)
        line.items.append(item)
        self.count += 1

    def take(self, share: int) -> tuple[Source, Item]:
        """Remove and return the next item. Raise IndexError if the queue is empty.

        A line is served until its credit is used up. An empty line is forgotten along with its
        debt, so a source that queues one item at a time never pays for earlier ones.
        """
        line = self._turns[0]
        while line.credit <= 0 or not line.items:
            if line.items:
                line.credit += share
                self._turns.rotate(-1)
            else:
                self._turns.popleft()
            line = self._turns[0]
        item = line.items.popleft()
        self.count -= 1
        if not line.items:
            self._turns.popleft()
            del self._lines[line.source]
        return line.source, item

    def charge(self, source: Source, cost: int) -> None:
        """Deduct an item's cost from its line's credit. Call it before the next `take`."""
        line = self._lines.get(source)
        if line is not None:
            line.credit -= cost

    def drop(self, source: Source) -> list[Item]:
        """Remove a line and return what was in it."""
        line = self._lines.pop(source, None)
        if line is None:
            return []
        self.count -= len(line.items)
        # `take` skips the empty line. Removing it here would be quadratic when thousands drop.
        dropped, line.items = list(line.items), deque()
        if not self.count:
            self._turns.clear()
        return dropped

    def heads(self) -> list[Item]:
        """Return the first item of each line. The oldest item is among them."""
        return [line.items[0] for line in self._turns if line.items]
