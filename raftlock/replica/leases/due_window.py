"""How far a leader may run ahead of its followers in a mass expiry: a client's next entry waits behind all of it.

It owns how many Expires were proposed lately; another one does so for WaitTimeouts. It must not know what they end.
"""

from collections import deque

WINDOW_EXPIRES = 1_500
"""The most Expires in flight: enough to keep the followers busy. More would only delay clients' entries behind them."""
PROMISED_EXPIRES = 20_000
LATELY_US = 750_000
"""Guarantee 4 is for so many leases within a second, each up to 250 ms late. More Expires than that in the rest of a second
are beyond it, and only then is any held back."""


class DueWindow:
    """Of one leadership, on its lease clock."""

    def __init__(self) -> None:
        self._lately: deque[tuple[int, int]] = deque()
        """When some were proposed, and how many."""
        self._count = 0

    def has_room(self, in_flight: int) -> bool:
        """Return whether more Expires may follow so many. Until then their leases stay due, and can be renewed."""
        return self._count <= PROMISED_EXPIRES or in_flight < WINDOW_EXPIRES

    def tick(self, now_us: int) -> None:
        """Learn the time."""
        while self._lately and self._lately[0][0] + LATELY_US <= now_us:
            self._count -= self._lately.popleft()[1]

    def proposed(self, count: int, now_us: int) -> None:
        """Learn that the next entry takes so many."""
        self._lately.append((now_us, count))
        self._count += count
