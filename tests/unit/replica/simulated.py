"""An event loop in simulated time."""

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from typing import Any


class JumpingLoop(asyncio.SelectorEventLoop):
    """A loop whose time stands still while it works, and jumps to the next timer when it has nothing to do."""

    def __init__(self) -> None:
        super().__init__(_JumpingSelector(self))
        self.now_s = 100.0

    def time(self) -> float:
        """Return the simulated time."""
        return self.now_s


class _JumpingSelector(selectors.SelectSelector):
    def __init__(self, loop: JumpingLoop) -> None:
        super().__init__()
        self._loop = loop

    def select(self, timeout: float | None = None) -> list[Any]:
        """Jump instead of waiting. With no timer at all nothing could ever happen: that is a failed test."""
        ready = super().select(0)
        if not ready:
            assert timeout is not None, "everything waits for something that never comes"
            self._loop.now_s += max(0.0, timeout)
        return ready


def run[Result](main: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
    """Run a test in simulated time."""
    with asyncio.Runner(loop_factory=JumpingLoop) as runner:
        return runner.run(main())
