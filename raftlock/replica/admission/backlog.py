"""The frames that did not fit into earlier turns."""

from collections.abc import Hashable
from heapq import heappop, heappush

from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.fair_queue import FairQueue

type Frame = tuple[bytes, int]
"""A payload, and the lease clock of the last turn before it arrived."""


class Backlog(FairQueue[ClientConnection, Frame]):
    """A fair queue that knows when its oldest frame arrived.

    A leader asks for that in every turn. After a failover each client has a frame here, and a scan
    in every turn would take a time that grows with the square of their number.
    """

    def __init__(self) -> None:
        super().__init__()
        self._counts: dict[int, int] = {}
        """How many of the frames arrived at each time."""
        self._times: list[int] = []
        """A heap of those times. The first has frames."""

    @property
    def oldest_us(self) -> int:
        """Return when the oldest frame arrived. There must be one."""
        return self._times[0]

    def add(
        self, source: ClientConnection, item: Frame, share: int, group: Hashable = None
    ) -> None:
        """Append a frame."""
        super().add(source, item, share, group)
        _, arrived_us = item
        if arrived_us not in self._counts:
            heappush(self._times, arrived_us)
        self._counts[arrived_us] = self._counts.get(arrived_us, 0) + 1

    def take(self, share: int) -> tuple[ClientConnection, Frame]:
        """Remove and return the next frame."""
        origin, frame = super().take(share)
        self._removed(frame)
        return origin, frame

    def drop(self, source: ClientConnection) -> list[Frame]:
        """Remove and return a connection's frames."""
        frames = super().drop(source)
        for frame in frames:
            self._removed(frame)
        return frames

    def _removed(self, frame: Frame) -> None:
        counts, times = self._counts, self._times
        counts[frame[1]] -= 1
        while times and not counts[times[0]]:
            del counts[heappop(times)]
