"""Coroutines that other threads wait for, and the order in which those threads are woken."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from raftlock.client.errors import ClientClosed
from raftlock.client.threads.latch import Latch
from raftlock.transport.threads import unpatched

RELAY_TIMEOUT_S = 0.005
"""How long the loop waits for the threads that it wakes in turn, before it wakes the rest at once.

It is CPython's switch interval, for which any busy thread can delay the loop anyway.
"""

_allocate_lock = unpatched("_thread", "allocate_lock")


class Call[Value]:
    """A coroutine that another thread waits for. Until `done` is set, only the loop touches it."""

    __slots__ = (
        "_ended",
        "_error",
        "_task",
        "_unwanted",
        "_value",
        "_work",
        "done",
        "left",
        "wake_next",
    )

    def __init__(
        self,
        work: Callable[[], Coroutine[Any, Any, Value]],
        unwanted: Callable[[Value], None] | None,
        ended: Callable[[Call[Value]], None],
    ) -> None:
        """`ended` is called on the loop when there is an outcome, and must see that `done` is set."""
        self._work: Callable[[], Coroutine[Any, Any, Value]] | None = work
        self._unwanted = unwanted
        self._ended = ended
        self._task: asyncio.Task[None] | None = None
        self.left = False
        """Whether its thread has stopped waiting."""
        self.done = Latch()
        self.wake_next: Callable[[], None] | None = None
        """What its thread calls as soon as it is awake."""
        self._error: Exception | None = None
        self._value: Any = None

    def begin(self) -> None:
        """Run the coroutine up to its first wait, so that calls that begin together share a frame."""
        self._task = asyncio.Task(self._run(), loop=asyncio.get_running_loop(), eager_start=True)

    def leave(self) -> None:
        """Handle an interrupted wait: cancel the coroutine, or pass its result to `unwanted`."""
        self.left = True
        if self._task is not None and not self._task.cancel():
            self._discard_result()

    def outcome(self) -> Value:
        """Return the result or raise the error, once. The loop may refer to the call a little longer."""
        value: Value = self._value
        error, self._error, self._value, self._work = self._error, None, None, None
        if error is not None:
            raise error
        return value

    async def _run(self) -> None:
        assert self._work is not None
        try:
            self._value = await self._work()
        except asyncio.CancelledError:
            self._error = ClientClosed("the client was closed during the call")
        except Exception as error:  # noqa: BLE001 - the waiting thread raises it
            self._error = error
        if self.left:
            self._discard_result()
        else:
            self._ended(self)

    def _discard_result(self) -> None:
        if self._unwanted is not None and self._error is None:
            self._unwanted(self._value)


def relay(calls: Sequence[Call[Any]]) -> None:
    """Wake the threads of finished calls, and return when they have all run, or after a short time.

    Each thread wakes the next, and the last wakes the caller. Woken together, all but one would
    go back to sleep on the GIL. A thread keeps the GIL until it waits again, so by the end most have
    made their next call. Those calls then share a frame, and thus a commit.
    """
    all_awake = _allocate_lock()
    all_awake.acquire()
    wake = all_awake.release
    for call in reversed(calls):
        if not call.left:
            call.wake_next, wake = wake, call.done.set
    wake()
    if not all_awake.acquire(timeout=RELAY_TIMEOUT_S):
        # A thread was interrupted or cannot run. The others must not depend on it.
        for call in calls:
            call.done.set()
