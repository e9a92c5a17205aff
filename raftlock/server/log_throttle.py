"""What strangers do wrong, for the log: at most ten lines a second of each kind, so that they cannot fill the disk.

It owns which lines are written and how many were left out. It must not know what they are about.
"""

import logging
import time
from collections.abc import Callable

from raftlock.telemetry import logs

log = logging.getLogger("raftlock.node")

LINES_MAX = 10
WINDOW_S = 1.0
SAME_AGAIN_S = 60.0
"""A member with an emptied disk is called five times a second by each of the others, until somebody replaces it."""


class LogThrottle:
    """Rate-limited warnings. The kinds are few and fixed: they come from the code, never from the network."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._windows: dict[str, tuple[float, int]] = {}
        """For each kind: when its window began, and how many lines it has."""
        self._left_out: dict[str, int] = {}
        self._said: dict[tuple[str, ...], float] = {}
        """When each line of the last minute was written, the oldest first: no more than the windows let through."""

    def say(self, event: str, **fields: object) -> None:
        """Log an event, or count it: if too many of its kind were logged within this second, or the same within a minute."""
        now_s = self._clock()
        began_s, count = self._windows.get(event, (now_s, 0))
        if now_s - began_s >= WINDOW_S:
            began_s, count = now_s, 0
        known = {name: f"{value!s:.200}" for name, value in fields.items()}
        if count >= LINES_MAX or self._said_before(event, known, now_s):
            self._left_out[event] = self._left_out.get(event, 0) + 1
            return
        self._windows[event] = (began_s, count + 1)
        left_out = self._left_out.pop(event, 0)
        extra: dict[str, object] = {"left_out": left_out} if left_out else {}
        logs.notice(log, event, {**known, **extra}, level=logging.WARNING)

    def _said_before(self, event: str, fields: dict[str, str], now_s: float) -> bool:
        # Who calls again comes from another port.
        same = (event, *(v.rpartition(":")[0] if k == "address" else v for k, v in fields.items()))
        while self._said and now_s - next(iter(self._said.values())) >= SAME_AGAIN_S:
            del self._said[next(iter(self._said))]
        if same in self._said:
            return True
        self._said[same] = now_s
        return False
