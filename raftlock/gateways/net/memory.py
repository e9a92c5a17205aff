"""Bounds the memory that all connections hold together."""

from typing import Protocol


class Holder(Protocol):
    """A connection."""

    def drop(self, reason: str, why: str) -> None:
        """Close the connection at once, and log why."""


class Memory:
    """Drops the largest holders while the total is over the bound.

    Refusing newcomers instead would let one client that never reads lock out all others.
    """

    def __init__(self, size_max: int) -> None:
        self.size_max = size_max
        self.size = 0
        self._sizes: dict[Holder, int] = {}

    def report(self, holder: Holder, size: int) -> None:
        """Record what a connection holds now. A closed one must report 0."""
        sizes = self._sizes
        self.size += size - sizes.pop(holder, 0)
        if size:
            sizes[holder] = size
        while self.size > self.size_max:
            largest = max(sizes, key=sizes.__getitem__)
            held = sizes.pop(largest)
            self.size -= held
            why = (
                f"its calls and unread responses take {held} bytes, the most while memory is short"
            )
            largest.drop("memory", why)
