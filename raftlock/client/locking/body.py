"""The body of an `async with` block, which is interrupted when its lock is lost."""

import asyncio
import inspect

from raftlock.client.errors import LockLost
from raftlock.client.locking import generators


class Body:
    """Follows the task that runs a block. In an async generator, that can change at each `yield`."""

    __slots__ = ("_cancelled", "_cancelling", "_due", "_ended", "_generator", "_task")

    def __init__(self, around: generators.Generators) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._cancelling = task, task.cancelling()
        self._cancelled = self._ended = False
        self._due: LockLost | None = None
        """What to raise in the generator when it is resumed."""
        self._generator = None
        if around and around[0].f_code.co_flags & inspect.CO_ASYNC_GENERATOR:
            self._generator = around[0]
            generators.listen(around[0], self._switched)

    def stop(self, loss: LockLost) -> None:
        """Cancel the block, or raise `loss` at the `yield` where it is paused."""
        if self._ended:
            return
        if self._generator is not None and generators.is_at_yield(self._generator):
            self._due = loss
        elif self._task is asyncio.current_task():
            # The block found the loss itself, in a late release. Cancelling it now would take
            # effect at its next await, which may be after the block.
            self._task.get_loop().call_soon(self.stop, loss)
        else:
            self._cancelled = True
            self._task.cancel()

    def _switched(self, resumed: bool) -> None:
        task = asyncio.current_task(self._task.get_loop())
        if task is not None and task is not self._task and not self._cancelled:
            self._task, self._cancelling = task, task.cancelling()
        if (loss := self._due) is not None:
            self._due = None
            if resumed:
                raise loss
            # An exception resumed it, as in `aclose`, which is not reported.
            self._task.get_loop().call_soon(self.stop, loss)

    def end(self) -> bool:
        """End the block. Return whether anything but the loss has cancelled it."""
        self._ended = True
        if self._generator is not None:
            generators.stop_listening(self._generator, self._switched)
        if self._cancelled:
            self._task.uncancel()
        return self._task.cancelling() > self._cancelling
