"""PySyncObj's side of the loads in `many_leases`. It runs inside the leader, on the table of a ReplLockManager.

Each lock there has the time of its last acquire, by its caller's word. One that is older than the manager's ttl goes to the
next who asks. It leaves the table when any node's manager prolongs its own locks, four times a ttl.
"""

import asyncio
import time
from collections.abc import Sequence
from typing import Any

from bench.peers.calls import Refused
from bench.peers.many_leases import KEPT_TTL_S

CLIENT = "leases"
"""Not the manager's own id, whose locks it would prolong all together, as a session's."""


class ManagerLeases:
    """The locks of a manager that has no others. `manager_ttl_s` is its autoUnlockTime."""

    def __init__(self, manager: Any, manager_ttl_s: float) -> None:
        self._table = manager._consumer()
        self._manager_ttl_s = manager_ttl_s

    def _held(self, numbers: range) -> list[int]:
        now = time.time()
        return [number for number in numbers if self._table.isAcquired(number, CLIENT, now)]

    async def _acquire(self, numbers: Sequence[int], ttl_s: float) -> None:
        """Replicate an acquire of each, dated so that the manager's one ttl ends when this one does."""
        loop, answered = asyncio.get_running_loop(), asyncio.Event()
        errors: list[int] = []

        def done(_: bool, error: int) -> None:
            # On the library's thread.
            errors.append(error)
            if len(errors) == len(numbers) and not loop.is_closed():
                loop.call_soon_threadsafe(answered.set)

        dated = time.time() + ttl_s - self._manager_ttl_s
        for number in numbers:
            self._table.acquire(number, CLIENT, dated, callback=done)
        await answered.wait()
        if any(errors):
            raise Refused(f"error {max(errors)}")

    async def take(self, numbers: range, ttl_s: float) -> None:
        """See Leases."""
        if self._held(numbers):
            raise Refused("held")
        await self._acquire(numbers, ttl_s)

    async def renew(self, numbers: range) -> int:
        """See Leases. A holder renews one lock by acquiring it again."""
        if held := self._held(numbers):
            await self._acquire(held, KEPT_TTL_S)
        return len(held)

    async def count(self) -> int:
        """See Leases. The library has no call for it."""
        return len(self._table._ReplLockManagerImpl__locks)

    async def close(self) -> None:
        """See Leases: there is no connection."""
