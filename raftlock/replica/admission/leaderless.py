"""What this node's clients ask while it knows no leader: it goes to the next one, if there soon is one.

An election takes less time than most pauses between two attempts of a client. It owns what is kept, and until when. It
must not know what becomes of it.
"""

from collections import OrderedDict, deque

from raftlock.replica.admission.classify import ClassifiedFrame
from raftlock.replica.admission.connection import Origin
from raftlock_wire.limits import LEADERLESS_MS


class PendingForLeader:
    """Requests that need a leader, in order, each of a connection of this node."""

    def __init__(self) -> None:
        self._kept: OrderedDict[int, tuple[Origin, ClassifiedFrame]] = OrderedDict()
        """By number, in order."""
        self._numbers: dict[Origin, deque[int]] = {}
        """What is kept of each connection: thousands may go at the same time, and each forgets only its own."""
        self._last = 0
        self._known_us = 0
        """When a leader was known last, or the time of the first turn."""
        self.hopes = False
        """Whether there may soon be a leader, so that requests are kept."""

    def __len__(self) -> int:
        return len(self._kept)

    def look(self, now_us: int, *, leader_known: bool) -> None:
        """Learn whether a leader is known now."""
        if leader_known or not self._known_us:
            self._known_us = now_us
        self.hopes = not leader_known and now_us < self._known_us + LEADERLESS_MS * 1_000

    @property
    def wake_us(self) -> int | None:
        """Return when it is over with hoping, while somebody waits for that, or None."""
        return self._known_us + LEADERLESS_MS * 1_000 if self._kept else None

    def keep(self, origin: Origin, sorted_: ClassifiedFrame) -> int:
        """Keep the requests of a frame. Return their size."""
        self._last += 1
        self._kept[self._last] = (origin, sorted_)
        self._numbers.setdefault(origin, deque()).append(self._last)
        return len(sorted_.passed)

    def __contains__(self, origin: Origin) -> bool:
        """Return whether something of a connection is kept: what it asks now comes after that."""
        return origin in self._numbers

    def take(self) -> tuple[Origin, ClassifiedFrame]:
        """Remove and return the first frame."""
        _, (origin, sorted_) = self._kept.popitem(last=False)
        numbers = self._numbers[origin]
        numbers.popleft()
        if not numbers:
            del self._numbers[origin]
        return origin, sorted_

    def drop(self, origin: Origin) -> int:
        """Forget what a connection asked. Return its size."""
        dropped = [self._kept.pop(number) for number in self._numbers.pop(origin, ())]
        return sum(len(sorted_.passed) for _, sorted_ in dropped)
