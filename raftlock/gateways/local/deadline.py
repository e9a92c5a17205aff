"""A timeout that is cheap to set and clear for every request."""

import asyncio
from collections.abc import Callable


class Deadline:
    """Calls a function at a time that usually moves before it comes. Call `close` last.

    Scheduling and cancelling a timer of the event loop costs several microseconds. So the timer is left running when
    the deadline is cleared or moves later, and checks what is due when it fires.
    """

    __slots__ = ("_due_s", "_fires_s", "_loop", "_then", "_timer")

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._then: Callable[[], None] | None = None
        self._due_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._fires_s = 0.0

    def set(self, after_s: float, then: Callable[[], None]) -> None:
        """Call `then` after this time, instead of what was set before."""
        self._then = then
        self._due_s = self._loop.time() + after_s
        if self._timer is None or self._due_s < self._fires_s:
            self._schedule()

    def clear(self) -> None:
        """Call nothing."""
        self._then = None

    def close(self) -> None:
        """Call nothing, and free the timer."""
        self._then = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _schedule(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._fires_s = self._due_s
        self._timer = self._loop.call_at(self._due_s, self._fire)

    def _fire(self) -> None:
        self._timer = None
        if self._then is None:
            return
        if self._due_s > self._fires_s:
            self._schedule()
            return
        then, self._then = self._then, None
        then()
