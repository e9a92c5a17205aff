"""A lock as the user of AsyncClient holds it, and the body of `async with` that ends when the lock does."""

import asyncio
import os
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Protocol

from raftlock.client.clock import client_now_us
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.errors import LockLost, RaftlockError


class Keeper(Protocol):
    """What a lock needs of its client."""

    def deadline_us(self, handle: Handle) -> int:
        """Return until when a handle may be believed."""

    async def release(self, lock: Lock) -> None:
        """Release a lock."""

    def release_later(self, lock: Lock) -> None:
        """Release a lock without waiting for the answer."""

    async def change_ttl(self, lock: Lock, ttl: float) -> None:
        """Give a lock another ttl."""


class Lock:
    """A lock held by an `AsyncClient`. It is renewed until it is released or lost.

    `async with lock:` releases it at the end of the block. If the lock is lost, the block is
    cancelled and raises LockLost.
    """

    def __init__(self, client: Keeper, handle: Handle) -> None:
        self._client = client
        self._handle = handle
        self._pid = os.getpid()
        self._is_lost = handle.state is HandleState.LOST
        """It may be, between its grant and this moment, when nobody listened yet."""
        self._lost: asyncio.Event | None = None
        """Made when somebody asks for it: it is larger than all the rest of a lock."""
        self._callbacks: tuple[Callable[[Lock], None], ...] = ()
        handle.on_lost = self._on_lost
        self._body: asyncio.Task[Any] | None = None
        self._cancelling = 0
        self._cancelled = False

    # `async with lock`: as in the block of client.lock(), of a lock that is held already

    async def __aenter__(self) -> Lock:
        if self._body is not None:
            raise RuntimeError(
                "this lock is already in use by a `with` block, which will release it"
            )
        if not self.held:
            # The release is owed to others; there is no body that would have to end first.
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
            # It lets go late, by itself. Cancelled now, it would hear of it at its next await: that may be behind the block.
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
        # Only our own cancellation becomes LockLost: one that the caller asked for goes through.
        outer = body.cancelling() - self._cancelled > self._cancelling
        if self._cancelled:
            body.uncancel()
        # By the clock too: a body that kept the loop busy beyond the deadline ends before `lost` is set.
        if self.overtaken:
            # The body has ended only now: before, a release would have let the next holder in beside it (L11).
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
            # It is asked on in the background. What ended the body says more: a cancellation above all.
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
            except Exception as error:  # noqa: BLE001 - it is the caller's, and may raise anything
                # No further: it would end the client's look at its deadlines, and leave other bodies running.
                asyncio.get_running_loop().call_exception_handler(
                    {"message": f"a callback for the loss of {self!r} failed", "exception": error}
                )

    @property
    def handle(self) -> Handle:
        """Internal: the state that the client keeps for this lock."""
        return self._handle


class Holding:
    """`async with client.lock(...)`: the body is cancelled when the lock is lost, and LockLost leaves the block."""

    def __init__(self, acquire: Callable[[], Coroutine[Any, Any, Lock]]) -> None:
        self._acquire = acquire
        self._in_use = False
        self._lock: Lock | None = None

    async def __aenter__(self) -> Lock:
        # Before the acquire: a second task would otherwise leave the first one's lock, or have its own released by it.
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
