"""Rate limits warnings that remote parties can trigger, so that they cannot fill the disk."""

import logging
import time
from collections.abc import Callable

from raftlock.telemetry import logs

NODE_LOG = logging.getLogger("raftlock.node")

LINES_MAX = 10
WINDOW_S = 1.0
REPEAT_AFTER_S = 60.0
"""Identical lines are suppressed for this long: peers redial a wiped member five times a second until it is replaced."""


class LogThrottle:
    """Logs at most `LINES_MAX` lines a second per event. Event names come from the code, so their number is bounded."""

    def __init__(
        self, clock: Callable[[], float] = time.monotonic, *, log: logging.Logger = NODE_LOG
    ) -> None:
        self._log = log
        self._clock = clock
        self._windows: dict[str, tuple[float, int]] = {}
        """Per event: when its window began, and the lines logged in it."""
        self._suppressed: dict[str, int] = {}
        self._logged: dict[tuple[str, ...], float] = {}
        """When each line of the last minute was logged, oldest first. The rate limit bounds its size."""

    def warn(self, event: str, /, **fields: object) -> None:
        """Log a warning, or only count it if its event is over the limit or the same line was logged recently."""
        now_s = self._clock()
        began_s, count = self._windows.get(event, (now_s, 0))
        if now_s - began_s >= WINDOW_S:
            began_s, count = now_s, 0
        known = {name: f"{value!s:.200}" for name, value in fields.items()}
        if count >= LINES_MAX or self._is_repeat(event, known, now_s):
            self._suppressed[event] = self._suppressed.get(event, 0) + 1
            return
        self._windows[event] = (began_s, count + 1)
        left_out = self._suppressed.pop(event, 0)
        extra: dict[str, object] = {"left_out": left_out} if left_out else {}
        logs.notice(self._log, event, {**known, **extra}, level=logging.WARNING)

    def _is_repeat(self, event: str, fields: dict[str, str], now_s: float) -> bool:
        # Ignore the port, which changes with every reconnect.
        same = (event, *(v.rpartition(":")[0] if k == "address" else v for k, v in fields.items()))
        while self._logged and now_s - next(iter(self._logged.values())) >= REPEAT_AFTER_S:
            del self._logged[next(iter(self._logged))]
        if same in self._logged:
            return True
        self._logged[same] = now_s
        return False
