"""A fair queue: deficit round robin (Shreedhar and Varghese, SIGCOMM 1995), on two levels.

A source that queues a thousand items delays itself, and not the others. A group with a thousand
sources delays its own sources, and not the other groups.
"""

from collections import deque
from collections.abc import Hashable


class _Line[Key: Hashable, Item]:
    """The items of a source, or the lines of a group."""

    __slots__ = ("credit", "items", "key")

    def __init__(self, key: Key, credit: int) -> None:
        self.key = key
        self.credit = credit
        self.items: deque[Item] = deque()


def _next_line[Key: Hashable, Item](
    turns: deque[_Line[Key, Item]], share: int
) -> _Line[Key, Item] | None:
    """Bring the next line with credit to the front. Return None if all lines are empty."""
    while turns:
        line = turns[0]
        if not line.items:
            turns.popleft()
        elif line.credit > 0:
            return line
        else:
            line.credit += share
            turns.rotate(-1)
    return None


class FairQueue[Source: Hashable, Item]:
    """One FIFO line per source. Groups get equal shares of the work, and so do the lines of a group."""

    def __init__(self) -> None:
        self._lines: dict[Source, _Line[Source, Item]] = {}
        self._groups: dict[Hashable, _Line[Hashable, _Line[Source, Item]]] = {}
        self._turns: deque[_Line[Hashable, _Line[Source, Item]]] = deque()
        self._served: _Line[Hashable, _Line[Source, Item]] | None = None
        """The group of the last item that was taken."""
        self.count = 0
        """The number of items. Hot paths read it directly, to save the call of `len`."""

    def __len__(self) -> int:
        return self.count

    def __contains__(self, source: Source) -> bool:
        """Return whether a source has items queued."""
        return source in self._lines

    def add(self, source: Source, item: Item, share: int, group: Hashable = None) -> None:
        """Append an item. A new line starts last in `group`, with a full share of credit."""
        line = self._lines.get(source)
        if line is None:
            self._lines[source] = line = _Line(source, share)
            lines = self._groups.get(group)
            if lines is None:
                self._groups[group] = lines = _Line(group, share)
                self._turns.append(lines)
            lines.items.append(line)
        line.items.append(item)
        self.count += 1

    def take(self, share: int) -> tuple[Source, Item]:
        """Remove and return the next item. Raise IndexError if the queue is empty.

        A line is served until its credit is used up. An empty line is forgotten along with its
        debt, so a source that queues one item at a time never pays for earlier ones.
        """
        while lines := _next_line(self._turns, share):
            if line := _next_line(lines.items, share):
                break
            del self._groups[lines.key]
        else:
            raise IndexError("the queue is empty")
        item = line.items.popleft()
        self.count -= 1
        self._served = lines
        if not line.items:
            lines.items.popleft()
            del self._lines[line.key]
            if not lines.items:
                self._turns.popleft()
                del self._groups[lines.key]
            if not self.count:
                self._clear()
        return line.key, item

    def charge(self, source: Source, cost: int) -> None:
        """Deduct an item's cost from its line's and its group's credit, before the next `take`."""
        if self._served is not None:
            self._served.credit -= cost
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
            self._clear()
        return dropped

    def _clear(self) -> None:
        self._groups.clear()
        self._turns.clear()
        self._served = None

    def heads(self) -> list[Item]:
        """Return the first item of each line. The oldest item is among them."""
        return [line.items[0] for line in self._lines.values()]
