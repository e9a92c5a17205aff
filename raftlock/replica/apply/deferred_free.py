"""Incremental freeing of large containers, such as a replaced lock table or an ex-leader's timers.

Dropping millions of objects at once would stall the event loop for longer than an election timeout.
"""

from collections.abc import Iterable
from typing import Any

FREE_SLICE = 2_000
"""Items freed per turn, which takes at most a few milliseconds."""


class DeferredFree:
    """Containers that are emptied a slice at a time."""

    def __init__(self) -> None:
        self.parts: list[Any] = []

    def __len__(self) -> int:
        return len(self.parts)

    def add(self, parts: Iterable[Any]) -> None:
        """Take ownership of dicts, lists, sorted sets or deques.

        The caller must not use them again.
        """
        self.parts += parts

    def free(self) -> None:
        """Free up to FREE_SLICE items."""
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
