"""The asyncio client's Lock, and the `async with` block that is cancelled when it is lost."""

import asyncio
import os
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Protocol

from raftlock.client.clock import client_now_us
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.errors import LockLost, RaftlockError


class LockClient(Protocol):
    """What a Lock needs from its client."""

    def deadline_us(self, handle: Handle) -> int:
        """Return the time until which the lock is certain to be held."""

    async def release(self, lock: Lock) -> None:
        """Release a lock."""

    def release_later(self, lock: Lock) -> None:
        """Release a lock without waiting for the response."""

    async def change_ttl(self, lock: Lock, ttl: float) -> None:
        """Change a lock's TTL."""


class Lock:
    """A lock held by an `AsyncClient`. It is renewed until it is released or lost.

    `async with lock:` releases it at the end of the block. If the lock is lost, the block is
    cancelled and raises LockLost.
    """

    def __init__(self, client: LockClient, handle: Handle) -> None:
        self._client = client
        self._handle = handle
        self._pid = os.getpid()
        self._is_lost = handle.state is HandleState.LOST
        """The lock can be lost between its grant and the creation of this object."""
        self._lost: asyncio.Event | None = None
        """Created on demand, because an Event is larger than the rest of the lock."""
        self._callbacks: tuple[Callable[[Lock], None], ...] = ()
        handle.on_lost = self._on_lost
        self._body: asyncio.Task[Any] | None = None
        self._cancelling = 0
        self._cancelled = False

    async def __aenter__(self) -> Lock:
        if self._body is not None:
            raise RuntimeError(
                "this lock is already in use by a `with` block, which will release it"
            )
        if not self.held:
            # No block will run, so release now for the sake of any waiters.
            self.release_later()
            raise LockLost(self.resource, self.token, self.why_lost)
        body = asyncio.current_task()
        assert body is not None
        self._body, self._cancelling = body, body.cancelling()
        self.on_lost(Lock._stop)
        return self

    def _stop(self) -> None:
        if self._body is None:
            return
        if self._body is asyncio.current_task():
            # The block found the loss itself, in a late release. Cancelling it now would take
            # effect at its next await, which may be after the block.
            asyncio.get_running_loop().call_soon(self._stop)
            return
        self._cancelled = True
        self._body.cancel()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        body, self._body = self._body, None
        assert body is not None
        # Only our own cancellation becomes LockLost. One from outside propagates.
        outer = body.cancelling() - self._cancelled > self._cancelling
        if self._cancelled:
            body.uncancel()
        # This reads the clock: a block that stalled the loop past the deadline ends before `lost`
        # is set.
        if self.overtaken:
            # Release only now. Any earlier, the next holder could have overlapped the block (L11).
            self.release_later()
            if (isinstance(error, asyncio.CancelledError) and outer) or isinstance(error, LockLost):
                return
            if error is None or isinstance(error, asyncio.CancelledError):
                raise LockLost(self.resource, self.token, self.why_lost) from None
            if isinstance(error, Exception):
                raise LockLost(self.resource, self.token, self.why_lost) from error
            return
        try:
            await asyncio.shield(self.release())
        except RaftlockError:
            # The release is retried in the background. The block's own exception matters more,
            # especially a cancellation.
            if error is None:
                raise

    def __repr__(self) -> str:
        state = "held" if self.held else "over"
        return f"<Lock {self.resource!r} token {self.token}, {state}>"

    @property
    def resource(self) -> str:
        """The lock's name."""
        return self._handle.resource

    @property
    def token(self) -> int:
        """The fencing token. Send it with each write to the resource that the lock protects."""
        return self._handle.token

    @property
    def held(self) -> bool:
        """Whether the lock is still held. It reads the clock, so it is correct even if renewals are stuck."""
        return (
            self._handle.state is HandleState.HELD
            and self.remaining > 0
            and os.getpid() == self._pid
        )

    @property
    def remaining(self) -> float:
        """Seconds until the lock is lost unless it is renewed, or 0 if it is not held."""
        return max(0.0, (self._client.deadline_us(self._handle) - client_now_us()) / 1e6)

    @property
    def lost(self) -> asyncio.Event:
        """An asyncio event that is set when the lock is lost. Releasing the lock does not set it."""
        if self._lost is None:
            self._lost = asyncio.Event()
            if self._is_lost:
                self._lost.set()
        return self._lost

    def on_lost(self, callback: Callable[[Lock], None]) -> None:
        """Call `callback` on the event loop when the lock is lost, or immediately if it already is."""
        if self._is_lost:
            callback(self)
        else:
            self._callbacks += (callback,)

    def raise_if_lost(self) -> None:
        """Raise LockLost unless the lock is still held."""
        if self._is_lost or not self.held:
            raise LockLost(self.resource, self.token, self.why_lost)

    @property
    def overtaken(self) -> bool:
        """Whether the lock ended without being released. It can be true before `lost` is set."""
        return self._handle.state is not HandleState.RELEASED and not self.held

    @property
    def why_lost(self) -> str:
        """Why the lock ended. It has no meaning while the lock is held."""
        if self._handle.state is HandleState.RELEASED:
            return "it was released"
        return self._handle.why_lost or "its deadline passed"

    async def release(self) -> None:
        """Release the lock. This does nothing if it was already released.

        Raises:
            OutcomeUnknown: No node responded within `request_timeout`. The release is retried in
                the background until the lease expires.
        """
        if self._handle.state is HandleState.HELD or self._handle.release_owed:
            await self._client.release(self)

    def release_later(self) -> None:
        """Release the lock in the background, without waiting for the response."""
        self._client.release_later(self)

    async def change_ttl(self, ttl: float) -> None:
        """Set the lease's TTL to `ttl` seconds, counted from now.

        Raises:
            ValueError: The lock was acquired without a `ttl`.
            LockLost: The lock is no longer held.
        """
        await self._client.change_ttl(self, ttl)

    def _on_lost(self, handle: Handle) -> None:
        del handle
        self._is_lost = True
        if self._lost is not None:
            self._lost.set()
        callbacks, self._callbacks = self._callbacks, ()
        for callback in callbacks:
            try:
                callback(self)
            except Exception as error:  # noqa: BLE001 - a user's callback may raise anything
                # Propagating it would abort the deadline check, and leave the blocks of other lost
                # locks running.
                asyncio.get_running_loop().call_exception_handler(
                    {"message": f"a callback for the loss of {self!r} failed", "exception": error}
                )

    @property
    def handle(self) -> Handle:
        """Internal: the state that the client keeps for this lock."""
        return self._handle


class Holding:
    """The context manager that `AsyncClient.lock` returns."""

    def __init__(self, acquire: Callable[[], Coroutine[Any, Any, Lock]]) -> None:
        self._acquire = acquire
        self._in_use = False
        self._lock: Lock | None = None

    async def __aenter__(self) -> Lock:
        # Check before acquiring, or two tasks that share this object would release each other's
        # locks.
        if self._in_use:
            raise RuntimeError(
                "this context manager is in use: call client.lock() once for each block"
            )
        self._in_use = True
        try:
            self._lock = await self._acquire()
            return await self._lock.__aenter__()
        except BaseException:
            self._in_use = False
            raise

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._lock is not None
        try:
            await self._lock.__aexit__(kind, error, trace)
        finally:
            self._in_use = False
