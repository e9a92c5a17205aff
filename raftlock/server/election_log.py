"""Decides when frequent elections, or a long time without a leader, deserve a warning."""

from collections import deque

from raftlock_wire.ids import NO_NODE

WINDOW_S = 300.0
CHANGES_MIN = 3
"""This many leader changes within the window indicate a problem."""
WARN_EVERY_S = 60.0
LEADERLESS_S = 10.0
"""An election finishes within this time, even on a slow machine."""


class Elections:
    """The leader changes that this node has seen recently."""

    def __init__(self) -> None:
        self._term = 0
        self._changes: deque[float] = deque(maxlen=1_000)
        """When each leader change was observed."""
        self._warned_s: float | None = None
        self._leaderless_since_s: float | None = None
        self._leaderless_warned_s: float | None = None

    def no_leader(self, now_s: float) -> int:
        """Record that no leader is known. Return for how many seconds if a warning is due, and otherwise 0."""
        if self._leaderless_since_s is None:
            self._leaderless_since_s = now_s
        for_s = now_s - self._leaderless_since_s
        if for_s < LEADERLESS_S:
            return 0
        if (
            self._leaderless_warned_s is not None
            and now_s - self._leaderless_warned_s < WARN_EVERY_S
        ):
            return 0
        self._leaderless_warned_s = now_s
        return int(for_s)

    def led(self, now_s: float, *, term: int, leader: int) -> int:
        """Record the current leader. Return the number of recent changes if a warning is due, and otherwise 0."""
        if leader != NO_NODE:
            self._leaderless_since_s = self._leaderless_warned_s = None
        if leader == NO_NODE or term <= self._term:
            return 0
        # The first leader that a node sees is not a change.
        if self._term:
            self._changes.append(now_s)
        self._term = term
        while self._changes and now_s - self._changes[0] > WINDOW_S:
            self._changes.popleft()
        if len(self._changes) < CHANGES_MIN:
            return 0
        if self._warned_s is not None and now_s - self._warned_s < WARN_EVERY_S:
            return 0
        self._warned_s = now_s
        return len(self._changes)
