"""An AsyncClient's unfinished calls, which fail when the client is closed."""

import asyncio
from typing import Any

from raftlock.client.core.timers import Timers
from raftlock.client.errors import ClientClosed
from raftlock.client.net.alarm import Alarm


class PendingCall:
    """The result that a task waits for.

    Unlike a future's, it survives the task's cancellation: a grant that arrives at that moment must
    still be released.
    """

    __slots__ = ("done", "result", "waiter")

    def __init__(self) -> None:
        self.done = False
        self.result: Any = None
        self.waiter: asyncio.Future[None] | None = None

    def resolve(self, result: Any) -> None:
        """Set the result, unless there is one."""
        if not self.done:
            self.done, self.result = True, result
            self.wake()

    def wake(self) -> None:
        """End the task's wait, if it is waiting."""
        if self.waiter is not None and not self.waiter.done():
            self.waiter.set_result(None)


class PendingCalls:
    """The calls that tasks are waiting for. Their timeouts share one timer of the loop."""

    def __init__(self) -> None:
        self._calls: Timers[PendingCall] = Timers()
        self._alarm = Alarm(self._time_out)

    async def wait(self, call: PendingCall, timeout_s: float | None = None) -> None:
        """Wait for a call's result, the timeout, or the closing of the client."""
        if call.done:
            return
        call.waiter = asyncio.get_running_loop().create_future()
        due_us = None if timeout_s is None else round(self._alarm.ring_within(timeout_s) * 1e6)
        self._calls.schedule(call, due_us)
        try:
            await call.waiter
        finally:
            self._calls.drop(call)

    def _time_out(self) -> None:
        now_us = round(asyncio.get_running_loop().time() * 1e6)
        for call in self._calls.take_due(now_us):
            call.wake()
        if (due_us := self._calls.next_us()) is not None:
            self._alarm.ring_within((due_us - now_us) / 1e6)

    def close(self) -> None:
        """Resolve every remaining call with ClientClosed, since no response will come."""
        self._alarm.cancel()
        for call in self._calls:
            call.resolve(ClientClosed("the client was closed during the call"))
