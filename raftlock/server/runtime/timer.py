"""The time of the next turn, which nearly every turn puts off.

It owns the loop's timer for it. It must not know what is due.
"""

import asyncio
from collections.abc import Callable


class Alarm:
    """Calls `due` at the time that was set last, on a clock in microseconds."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, *, clock: Callable[[], int], due: Callable[[], None]
    ) -> None:
        self._loop = loop
        self._clock = clock
        self._due = due
        self._due_us = 0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_us = 0
        """When the timer ends: earlier than the turn is due, if that was put off since."""

    def set(self, due_us: int, now_us: int) -> None:
        """Call at `due_us`, and not at the time that was set before."""
        self._due_us = due_us
        # A timer of the loop costs as much as a small turn: one that is put off is set again when it ends.
        if self._timer is None or due_us < self._timer_us:
            self._start(now_us)

    def _start(self, now_us: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_us = self._due_us
        # The loop counts whole milliseconds: rounded down, the timer would end before the time.
        delay_ms = -(-(self._due_us - now_us) // 1_000)
        self._timer = self._loop.call_later(delay_ms / 1_000, self._ended)

    def _ended(self) -> None:
        self._timer = None
        now_us = self._clock()
        if now_us < self._due_us:
            self._start(now_us)
        else:
            self._due()
