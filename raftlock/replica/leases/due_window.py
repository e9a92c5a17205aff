"""Flow control for a mass expiry, in which a client's next entry waits behind every Expire in flight."""

from collections import deque

WINDOW_EXPIRES = 1_500
"""The most Expires in flight during a mass expiry: enough to keep the followers busy."""
PROMISED_EXPIRES = 20_000
LATELY_US = 750_000
"""Guarantee 4 covers PROMISED_EXPIRES leases a second, each up to 250 ms late. Expires are held
back only if more than that were proposed within the rest of a second."""


class DueWindow:
    """How many Expires, or how many timeouts, one leader has proposed recently."""

    def __init__(self) -> None:
        self._recent: deque[tuple[int, int]] = deque()
        """(time on the lease clock, count) of each proposal."""
        self._count = 0

    def has_room(self, in_flight: int) -> bool:
        """Return whether more may be proposed. Until then their leases stay due, and renewable."""
        return self._count <= PROMISED_EXPIRES or in_flight < WINDOW_EXPIRES

    def tick(self, now_us: int) -> None:
        """Forget the proposals that are no longer recent."""
        while self._recent and self._recent[0][0] + LATELY_US <= now_us:
            _, count = self._recent.popleft()
            self._count -= count

    def proposed(self, count: int, now_us: int) -> None:
        """Note that the next entry takes `count` more."""
        self._recent.append((now_us, count))
        self._count += count
