"""An asyncio event loop on simulated time, so that production coroutines run deterministically."""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, Any

ITERATION_US = 20
"""The delay before ready callbacks run. Other input, such as a cancellation, may come first."""

# For a type checker, the base class would require every method that does I/O.
if TYPE_CHECKING:
    _Loop = asyncio.BaseEventLoop
else:
    _Loop = asyncio.AbstractEventLoop


class SimLoop(_Loop):
    """Has timers, futures and tasks, and no I/O. An exception that nothing catches ends the run."""

    def __init__(
        self, now_us: Callable[[], int], after: Callable[[int, Callable[[], None]], None]
    ) -> None:
        """`after` schedules an action, with a delay on the clock `now_us`."""
        self._now_us = now_us
        self._after = after
        self._ready: deque[asyncio.Handle] = deque()
        self._tasks: dict[asyncio.Task[Any], None] = {}
        """Strong references, so that garbage collection never runs a `finally`."""
        self._is_due = self._is_closed = False

    def run[T](self, action: Callable[..., T], *arguments: Any) -> T:
        """Call a function with this as the running loop."""
        outer = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        try:
            return action(*arguments)
        finally:
            asyncio._set_running_loop(outer)

    def close(self) -> None:
        """Run nothing more, as when the process is killed."""
        self._is_closed = True
        for task in list(self._tasks):
            coroutine: Any = task.get_coro()
            self.run(coroutine.close)

    def _iterate(self) -> None:
        while self._ready and not self._is_closed:
            if not (handle := self._ready.popleft()).cancelled():
                handle._run()
        self._is_due = False

    def _put(self, handle: asyncio.Handle) -> None:
        if self._is_closed or handle.cancelled():
            return
        self._ready.append(handle)
        if not self._is_due:
            self._is_due = True
            self._after(ITERATION_US, partial(self.run, self._iterate))

    def _finished(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        if not task.cancelled():
            task.result()

    # What asyncio calls

    def time(self) -> float:
        return self._now_us() / 1e6

    def call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        self._put(handle := asyncio.Handle(callback, args, self, context))
        return handle

    def call_later(self, delay: float, callback: Any, *args: Any, **options: Any) -> Any:  # type: ignore[override]
        return self.call_at(self.time() + delay, callback, *args, **options)

    def call_at(self, when: float, callback: Any, *args: Any, **options: Any) -> Any:  # type: ignore[override]
        handle = asyncio.TimerHandle(when, callback, args, self, **options)
        if not self._is_closed:
            self._after(round(when * 1e6) - self._now_us(), partial(self._put, handle))
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task[T](self, coro: Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:
        task = asyncio.Task(coro, loop=self, **options)
        self._tasks[task] = None
        task.add_done_callback(self._finished)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        # The other reports come from the garbage collector, at times that no seed determines.
        if "handle" in context:
            raise context["exception"]

    def get_debug(self) -> bool:
        return False

    def _timer_handle_cancelled(self, _handle: asyncio.TimerHandle) -> None:
        pass
