"""Requests that arrive without a leader or during a transfer, kept briefly for the next leader.

An election usually takes less time than a client's pause between two attempts.
"""

from collections import OrderedDict, deque

from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import Frame
from raftlock_wire.limits import LEADERLESS_MS


class PendingForLeader:
    """Frames of this node's own connections, in order."""

    def __init__(self) -> None:
        self._frames: OrderedDict[int, tuple[ClientConnection, Frame]] = OrderedDict()
        """By sequence number."""
        self.origins: dict[ClientConnection, deque[int]] = {}
        """The numbers of each connection's frames, so that dropping a connection needs no scan."""
        self._last = 0
        self._known_us = 0
        """When a leader was last known, or the time of the first turn."""
        self.expects_leader = False
        """Whether requests are kept: the node is paused, or has only just lost its leader."""
        self._was_known = True

    def __len__(self) -> int:
        return len(self._frames)

    def update(self, now_us: int, *, leader_known: bool, paused: bool) -> None:
        """Record whether a leader is known now, and whether requests are kept even so."""
        if leader_known or self._was_known:
            self._known_us = now_us
        self._was_known = leader_known
        is_recent = now_us < self._known_us + LEADERLESS_MS * 1_000
        self.expects_leader = is_recent and (paused or not leader_known)

    @property
    def wake_us(self) -> int | None:
        """Return when the frames time out, or None if there are none."""
        return self._known_us + LEADERLESS_MS * 1_000 if self._frames else None

    def keep(self, origin: ClientConnection, frame: Frame) -> None:
        """Append a frame."""
        self._last += 1
        self._frames[self._last] = (origin, frame)
        self.origins.setdefault(origin, deque()).append(self._last)

    def take(self) -> tuple[ClientConnection, Frame]:
        """Remove and return the first frame."""
        _, (origin, frame) = self._frames.popitem(last=False)
        numbers = self.origins[origin]
        numbers.popleft()
        if not numbers:
            del self.origins[origin]
        return origin, frame

    def drop(self, origin: ClientConnection) -> int:
        """Discard a connection's frames, and return their size in bytes."""
        dropped = [self._frames.pop(number) for number in self.origins.pop(origin, ())]
        return sum(len(frame.payload) for _, frame in dropped)
