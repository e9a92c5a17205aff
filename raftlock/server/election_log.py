"""Leaders that are lost again and again, or for long, for the log. It owns when that is worth a line. It must not know why."""

from collections import deque

from raftlock_wire.ids import NO_NODE

WINDOW_S = 300.0
MANY = 3
"""So many leaders lost within the window are no accident."""
SAY_EVERY_S = 60.0
NONE_S = 10.0
"""An election is over by then, also on a slow machine."""


class Elections:
    """What this node saw of leaders, over the last minutes."""

    def __init__(self) -> None:
        self._term = 0
        self._lost: deque[float] = deque(maxlen=1_000)
        """When a new leader was learned of, after another one."""
        self._said_s: float | None = None
        self._none_since_s: float | None = None
        self._none_said_s: float | None = None

    def none_leads(self, now_s: float) -> int:
        """Learn that no leader is known. Return for how many seconds already, or 0 when there is nothing to say, or not yet."""
        if self._none_since_s is None:
            self._none_since_s = now_s
        for_s = now_s - self._none_since_s
        if for_s < NONE_S:
            return 0
        if self._none_said_s is not None and now_s - self._none_said_s < SAY_EVERY_S:
            return 0
        self._none_said_s = now_s
        return int(for_s)

    def led(self, now_s: float, *, term: int, leader: int) -> int:
        """Learn who leads. Return how many leaders were lost lately, or 0 when there is nothing to say, or not yet."""
        if leader != NO_NODE:
            self._none_since_s = self._none_said_s = None
        if leader == NO_NODE or term <= self._term:
            return 0
        # The first is no loss: this node started, or came back from behind a partition.
        if self._term:
            self._lost.append(now_s)
        self._term = term
        while self._lost and now_s - self._lost[0] > WINDOW_S:
            self._lost.popleft()
        if len(self._lost) < MANY:
            return 0
        if self._said_s is not None and now_s - self._said_s < SAY_EVERY_S:
            return 0
        self._said_s = now_s
        return len(self._lost)
