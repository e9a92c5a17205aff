"""One timer of the event loop for a deadline that changes often."""

import asyncio
from collections.abc import Callable


class Alarm:
    """Calls a function no later than asked, and perhaps earlier. The function then sets it again.

    Most deadlines are dropped long before they pass, so an early call now and then is much cheaper
    than a timer for each.
    """

    __slots__ = ("_at_s", "_ring", "_timer")

    def __init__(self, ring: Callable[[], None]) -> None:
        self._ring = ring
        self._timer: asyncio.TimerHandle | None = None
        self._at_s = 0.0

    @property
    def is_set(self) -> bool:
        """Whether a call is scheduled."""
        return self._timer is not None

    def ring_within(self, delay_s: float) -> float:
        """Schedule the call, unless one is due by then. Return that time, on the loop's clock."""
        loop = asyncio.get_running_loop()
        at_s = loop.time() + delay_s
        if self._timer is None or at_s < self._at_s:
            self.cancel()
            self._timer, self._at_s = loop.call_at(at_s, self._on_timer), at_s
        return at_s

    def cancel(self) -> None:
        """Cancel the call, if one is scheduled."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_timer(self) -> None:
        self._timer = None
        self._ring()
