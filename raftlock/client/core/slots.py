"""Allocation of a session's slots. Each carries one acquire at a time (R1)."""

from heapq import heappop, heappush

from raftlock_wire.limits import SLOTS_MAX


class Slots[T]:
    """Hands out the lowest free slot, so that the server remembers as few as possible."""

    def __init__(self) -> None:
        self._open: dict[int, T] = {}
        self._last_n: list[int] = []
        """The last sequence number of every slot that has been used."""
        self._free: list[int] = []
        """A heap of the used slots that are free again."""

    def __len__(self) -> int:
        return len(self._open)

    def take(self, acquire: T) -> tuple[int, int] | None:
        """Assign a slot. Return it with its next sequence number, or None if all are taken."""
        if self._free:
            slot = heappop(self._free)
        elif len(self._last_n) < SLOTS_MAX:
            slot = len(self._last_n)
            self._last_n.append(0)
        else:
            return None
        self._last_n[slot] += 1
        self._open[slot] = acquire
        return slot, self._last_n[slot]

    def give_back(self, slot: int, acquire: T) -> None:
        """Free a slot, if this acquire occupies it."""
        if self._open.get(slot) is acquire:
            del self._open[slot]
            heappush(self._free, slot)

    def get(self, slot: int) -> T | None:
        """Return the acquire in a slot, if any."""
        return self._open.get(slot)

    @property
    def acquires(self) -> list[T]:
        """The acquires that occupy a slot, oldest first."""
        return list(self._open.values())
