"""Logs what a node is waiting for, once the wait is long enough to need an operator."""

import logging
import time

from raftlock.server.bootstrap.rule import Wait
from raftlock.telemetry import logs

log = logging.getLogger("raftlock.node")

LOG_AFTER_S = 2.0
"""Shorter waits are part of every bootstrap, and their advice would mislead."""
LOG_AGAIN_S = 60.0


class WaitLog:
    """Takes the outcome of every poll."""

    def __init__(self) -> None:
        self._wait: Wait | None = None
        self._log_at_s = 0.0
        self.is_logged = False
        """Whether the present kind of wait has been logged, so that polling may slow down."""

    def report(self, wait: Wait) -> None:
        """Note the present wait, and log it if that is due."""
        now_s = time.monotonic()
        if self._wait is None or wait.why != self._wait.why:
            self._log_at_s, self.is_logged = now_s + LOG_AFTER_S, False
        elif wait != self._wait:
            self._log_at_s = min(self._log_at_s, now_s + LOG_AFTER_S)
        self._wait = wait
        if now_s >= self._log_at_s:
            self._log_at_s, self.is_logged = now_s + LOG_AGAIN_S, True
            logs.event(log, "waiting", level=logging.WARNING, **wait._asdict())
