"""What waits for its turn, a line for each source: deficit round robin (Shreedhar and Varghese, SIGCOMM 1995).

It owns the order in which sources are served, and nothing else: who sends a thousand items waits for itself, not the
others for it. It must not know what an item is.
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
    """Lines of items. Within a line the order is that of arrival; each line gets the same share of the work."""

    def __init__(self) -> None:
        self._lines: dict[Source, _Line[Source, Item]] = {}
        self._turns: deque[_Line[Source, Item]] = deque()
        self.count = 0
        """As `len`, for what looks in every turn: a call takes ten times as long."""

    def __len__(self) -> int:
        return self.count

    def __contains__(self, source: Source) -> bool:
        """Return whether something of a source waits."""
        return source in self._lines

    def add(self, source: Source, item: Item, share: int) -> None:
        """Let an item wait. A new line goes behind all others, with a whole share to begin with."""
        line = self._lines.get(source)
        if line is None:
            self._lines[source] = line = _Line(source, share)
            self._turns.append(line)
        line.items.append(item)
        self.count += 1

    def take(self, share: int) -> tuple[Source, Item]:
        """Remove and return the next item. A line is served until its credit is used up, then the next one.

        Raise IndexError when nothing waits. A line that is empty is forgotten, with its credit and its debt: who asks
        for one thing at a time never waits for what it asked before.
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
        """Take what an item of a line has cost off its credit, before the next is taken."""
        line = self._lines.get(source)
        if line is not None:
            line.credit -= cost

    def drop(self, source: Source) -> list[Item]:
        """Remove a line and return what was in it."""
        line = self._lines.pop(source, None)
        if line is None:
            return []
        self.count -= len(line.items)
        # Its turn comes and finds nothing. To look for it here would take long, and ten thousand may be dropped together.
        dropped, line.items = list(line.items), deque()
        if not self.count:
            self._turns.clear()
        return dropped

    def heads(self) -> list[Item]:
        """Return the first item of each line: nothing that waits is older than the oldest of them."""
        return [line.items[0] for line in self._turns if line.items]
