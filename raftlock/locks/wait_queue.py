"""The waiters of one resource, in the order of the log (guarantee 5).

It owns that order. It must not know sessions or grants.
"""

from itertools import islice

from raftlock.locks.records import Waiter

LOOK_AHEAD = 64
"""Waiters that are found at a time: to find its first item, a dict passes over every place that was emptied before it."""


class WaitQueue(dict[tuple[int, int], Waiter]):
    """Waiters by (session, slot), the oldest first.

    No OrderedDict: that looks each key up again when it grows and when a snapshot copies it, for 40 and 75 ms in a full
    queue. One entry may do so to many queues.
    """

    __slots__ = ("_front",)

    def __init__(self) -> None:
        self._front: list[Waiter] = []
        """The oldest at the last look, the first one last. Some may have left since."""

    def pop_first(self) -> Waiter:
        """Take out the oldest waiter. Raise IndexError if there is none."""
        while True:
            if not self._front:
                self._front = list(islice(self.values(), LOOK_AHEAD))[::-1]
            waiter = self._front.pop()
            key = waiter.session, waiter.slot
            # If it has left, its slot may wait again, at the end.
            if self.get(key) is waiter:
                return self.pop(key)
