"""Which of a client's locks are in use by a `with` block, so that closing must not release them."""

import asyncio
from typing import Protocol

from raftlock.client.core.handles import Handle
from raftlock.client.locking.generators import Generators

CLOSED = "the client was closed"


class Lock(Protocol):
    """What is needed of a block's lock."""

    @property
    def handle(self) -> Handle: ...

    @property
    def outermost(self) -> Lock: ...

    def end(self, why: str) -> None: ...


class Blocks:
    """A client's running blocks. No grant is released under one. Threads add and remove their own."""

    def __init__(self) -> None:
        self.running: dict[Lock, Generators] = {}
        """The lock of each, and the generators that the block is in."""
        self.closed = False
        self._one_ended = asyncio.Event()

    @property
    def renewed(self) -> list[Lock]:
        """The locks that a closed client must go on renewing."""
        return [lock for lock in self.running.copy() if lock.handle.renews]

    def close(self) -> set[Handle]:
        """Tell the blocks to stop, and return their grants. No other block can begin after this."""
        self.closed = True
        locks = self.renewed
        for lock in locks:
            lock.outermost.end(CLOSED)
        return {lock.handle for lock in locks}

    def remove(self, lock: Lock) -> None:
        """Record the end of a lock's block, if it has one."""
        self.running.pop(lock, None)
        if self.closed:
            self._one_ended.set()

    async def ended(self) -> None:
        """After `close`, wait until its blocks have ended."""
        while self.renewed:
            self._one_ended.clear()
            await self._one_ended.wait()
