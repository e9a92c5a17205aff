"""How far a leader may run ahead of its followers with what is due: a client's next entry waits behind all of it.

It owns the count of Expires and WaitTimeouts that are proposed and not applied. It must not know what they end.
"""

from collections import deque

from raftlock_wire.limits import EXPIRIES_PER_ENTRY_MAX

WINDOW_COMMANDS = 3 * EXPIRIES_PER_ENTRY_MAX
"""Enough to keep the followers busy (bench/PROFILE.md)."""
WINDOW_US = 40_000
"""What was proposed longer ago takes no room. So however long a commit takes, nothing is held back below 37,500 a second. Guarantee 4
is for 20,000, which also leaves the time until the leader's next turn."""


class DueWindow:
    """Of one leadership, on its lease clock."""

    def __init__(self) -> None:
        self._proposed = 0
        """Commands so far. They are applied, and grow old, in their order."""
        self._applied = self._old = 0
        self._recent: deque[tuple[int, int]] = deque()
        """When some were proposed, and how many there were with them."""

    @property
    def has_room(self) -> bool:
        """Return whether more may be proposed. Until then it stays due, and can be renewed."""
        return self._proposed - max(self._applied, self._old) < WINDOW_COMMANDS

    def tick(self, now_us: int) -> None:
        """Learn the time."""
        while self._recent and self._recent[0][0] + WINDOW_US <= now_us:
            _, self._old = self._recent.popleft()

    def proposed(self, count: int, now_us: int) -> None:
        """Learn that the next entry takes so many."""
        if count:
            self._proposed += count
            self._recent.append((now_us, self._proposed))

    def applied(self, count: int) -> None:
        """Learn that so many were applied."""
        self._applied += count
