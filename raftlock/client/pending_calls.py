"""An AsyncClient's unfinished calls, which fail when the client is closed."""

import asyncio
from typing import Any

from raftlock.client.errors import ClientClosed


class PendingCall:
    """The result that a task waits for.

    Unlike a future's, it survives the task's cancellation: a grant that arrives at that moment must
    still be released.
    """

    __slots__ = ("_waiter", "done", "result")

    def __init__(self) -> None:
        self.done = False
        self.result: Any = None
        self._waiter: asyncio.Future[None] | None = None

    def resolve(self, result: Any) -> None:
        """Set the result, unless there is one."""
        if not self.done:
            self.done, self.result = True, result
            self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def wait(self, timeout_s: float | None) -> None:
        """Return when there is a result, or after `timeout_s`."""
        if self.done:
            return
        loop = asyncio.get_running_loop()
        self._waiter = loop.create_future()
        timer = None if timeout_s is None else loop.call_later(timeout_s, self._wake)
        try:
            await self._waiter
        finally:
            if timer is not None:
                timer.cancel()


class PendingCalls:
    """The calls that tasks are waiting for."""

    def __init__(self) -> None:
        self._calls: set[PendingCall] = set()

    async def wait(self, call: PendingCall, timeout_s: float | None = None) -> None:
        """Wait for a call's result, the timeout, or the closing of the client."""
        self._calls.add(call)
        try:
            await call.wait(timeout_s)
        finally:
            self._calls.discard(call)

    def close(self) -> None:
        """Resolve every remaining call with ClientClosed, since no response will come."""
        for call in self._calls:
            call.resolve(ClientClosed("the client was closed during the call"))
