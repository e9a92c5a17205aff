"""The timer for the next turn, which is cheap to postpone because nearly every turn postpones it."""

import asyncio
from collections.abc import Callable


class TurnTimer:
    """Calls `due` at the most recently set time, on a clock in microseconds."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, *, clock: Callable[[], int], due: Callable[[], None]
    ) -> None:
        self._loop = loop
        self._clock = clock
        self._due = due
        self._due_us = 0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_us = 0
        """When the event loop's timer fires, which is before `_due_us` if that has been postponed."""

    def set(self, due_us: int, now_us: int) -> None:
        """Replace the deadline."""
        self._due_us = due_us
        # Creating a timer costs as much as a small turn, so a postponed one is re-armed only when it fires.
        if self._timer is None or due_us < self._timer_us:
            self._start(now_us)

    def _start(self, now_us: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_us = self._due_us
        # The event loop counts whole milliseconds, and rounding down would fire early.
        delay_ms = -(-(self._due_us - now_us) // 1_000)
        self._timer = self._loop.call_later(delay_ms / 1_000, self._fired)

    def _fired(self) -> None:
        self._timer = None
        now_us = self._clock()
        if now_us < self._due_us:
            self._start(now_us)
        else:
            self._due()
