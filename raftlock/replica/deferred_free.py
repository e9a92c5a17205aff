"""What a table that is out of use, or a leadership that is over, leaves in memory, freed a slice a turn (decision 17).

It owns the containers that it is given: nobody else may look at them any more. It must not know what is in them.
"""

from collections.abc import Iterable
from typing import Any

FREE_SLICE = 2_000
"""Items freed in one turn: half a millisecond of locks, a few of sessions. Ten million locks at once are over a second."""


class DeferredFree:
    """Containers of dead items, on their way out."""

    def __init__(self) -> None:
        self.parts: list[Any] = []

    def __len__(self) -> int:
        return len(self.parts)

    def add(self, parts: Iterable[Any]) -> None:
        """Take containers whose items nobody needs: dicts, lists, sorted sets, queues."""
        self.parts += parts

    def free(self) -> None:
        """Free a slice of the items."""
        left = FREE_SLICE
        while self.parts and left > 0:
            part = self.parts[-1]
            if len(part) <= left:
                left -= len(part)
                self.parts.pop()
                continue
            take = part.popitem if isinstance(part, dict) else part.pop
            for _ in range(left):
                take()
            left = 0
