"""The asyncio client's Lock, and the `async with` block that is cancelled when it is lost."""

import asyncio
import os
from collections.abc import Callable, Mapping
from types import TracebackType
from typing import Protocol, Self

from raftlock.client.arguments import Seconds
from raftlock.client.clock import client_now_us
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.errors import Forcing, LockLost, RaftlockError
from raftlock.client.locking.body import Body
from raftlock.client.locking.generators import Generators, running_generators
from raftlock.client.locking.running import CLOSED, Blocks
from raftlock.client.locking.terms import Claim, claim_of


class LockClient(Protocol):
    """What a Lock needs from its client."""

    blocks: Blocks

    def deadline_us(self, handle: Handle) -> int:
        """Return the time until which the lock is certain to be held."""

    async def release(self, lock: Lock) -> None:
        """Release a lock."""

    def release_later(self, lock: Lock) -> None:
        """Release a lock without waiting for the response."""

    async def change_ttl(self, lock: Lock, ttl: Seconds) -> None:
        """Change a lock's TTL."""

    async def change_metadata(self, lock: Lock, metadata: Mapping[str, str] | None) -> None:
        """Replace a lock's metadata."""


class Lock:
    """A lock held by an `AsyncClient`. It is renewed until it is released or lost.

    `async with lock:` releases it at the end of the block. If the lock is lost, the block is
    cancelled and raises LockLost.
    """

    _body: Body | None = None
    _inner: tuple[Lock, ...] = ()
    """The re-entries that have not been released."""
    _unwanted = False
    """It was released, so its grant ends with the last re-entered block."""
    _left = False
    """It was released in time, while its grant lives on."""
    _why_ended = ""
    """Why it counts as lost although its grant is not."""

    def __init__(self, client: LockClient, handle: Handle) -> None:
        self._client = client
        self._handle = handle
        self._pid = os.getpid()
        self._is_lost = handle.state is HandleState.LOST
        """The lock can be lost between its grant and the creation of this object."""
        self._lost: asyncio.Event | None = None
        """Created on demand, because an Event is larger than the rest of the lock."""
        self._callbacks: tuple[Callable[[Lock], None], ...] = ()
        self._listen()

    def _listen(self) -> None:
        self._handle.on_lost = self._on_lost

    async def __aenter__(self) -> Self:
        if self._body is not None:
            raise RuntimeError(
                "this lock is already in use by a `with` block, which will release it"
            )
        generators = self.begin_block()
        if not self.held:
            # No block will run, so release now for the sake of any waiters.
            self.release_later()
            raise self.loss()
        self._body = Body(generators)
        self.on_lost(Lock._stop)
        return self

    def _stop(self) -> None:
        if self._body is not None:
            self._body.stop(self.loss())

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        body, self._body = self._body, None
        assert body is not None
        # Only our own cancellation becomes LockLost. One from outside propagates.
        outer = body.end()
        # This reads the clock: a block that stalled the loop past the deadline ends before `lost`
        # is set.
        if self.overtaken:
            # Release only now. Any earlier, the next holder could have overlapped the block (L11).
            self.release_later()
            if (isinstance(error, asyncio.CancelledError) and outer) or isinstance(error, LockLost):
                return
            if error is None or isinstance(error, asyncio.CancelledError):
                raise self.loss() from None
            if isinstance(error, Exception):
                raise self.loss() from error
            return
        try:
            # The release begins before its first wait, so a cancellation ends only that wait.
            await self.release()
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
        """The lock's name, or the first of its names."""
        return self._handle.resource

    @property
    def claims(self) -> tuple[Claim, ...]:
        """What the grant holds of each of its names."""
        return tuple(claim_of(*claim) for claim in self._handle.claims)

    @property
    def forcing(self) -> Forcing | None:
        """Who force-released the lock and why, once this client has been told."""
        return self._handle.forcing

    @property
    def token(self) -> int:
        """The fencing token. Send it with each write to the resource that the lock protects."""
        return self._handle.token

    @property
    def held(self) -> bool:
        """Whether the lock is still held. It reads the clock, so it is correct even if renewals are stuck."""
        return self.remaining > 0 and os.getpid() == self._pid

    @property
    def remaining(self) -> float:
        """Seconds until the lock is lost unless it is renewed, or 0 if it is not held."""
        if self._handle.state is not HandleState.HELD or self._left or self._why_ended:
            return 0.0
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
            raise self.loss()

    @property
    def overtaken(self) -> bool:
        """Whether the lock ended without being released. It can be true before `lost` is set."""
        return not self._released and not self.held

    @property
    def _released(self) -> bool:
        return self._left or (self._handle.state is HandleState.RELEASED and not self._why_ended)

    @property
    def why_lost(self) -> str:
        """Why the lock ended. It has no meaning while the lock is held."""
        if self._released:
            return "it was released"
        if self.forcing is not None:
            return f"it was {self.forcing}"
        return self._why_ended or self._handle.why_lost or "its deadline passed"

    def loss(self) -> LockLost:
        """Internal: return the exception that says why the lock ended."""
        return LockLost(self.resource, self.token, self.why_lost, self.forcing)

    def refused(self, *, ending: bool = False) -> LockLost:
        """Internal: return the error for a request that found the lock over, or ending."""
        if self.forcing is not None:
            return self.loss()
        why = "it was force-released" if ending else "the cluster reports that it is no longer held"
        return LockLost(self.resource, self.token, why)

    async def release(self) -> None:
        """Release the lock. This does nothing if it was already released.

        The name stays taken until its `min_hold` is over, and until re-entered blocks have ended.

        Raises:
            OutcomeUnknown: No node responded within `request_timeout`. The release is retried in
                the background until the lease expires.
        """
        if self._why_ended or not self.needs_release:
            self.release_later()
        else:
            await self._client.release(self)

    def release_later(self) -> None:
        """Release the lock in the background, without waiting for the response."""
        self._client.release_later(self)

    async def change_ttl(self, ttl: Seconds) -> None:
        """Set the lease's TTL to `ttl` seconds, counted from now.

        Raises:
            ValueError: The lock was acquired without a `ttl`.
            LockLost: The lock is no longer held.
        """
        await self._client.change_ttl(self, ttl)

    async def change_metadata(self, metadata: Mapping[str, str] | None) -> None:
        """Replace the lock's metadata. The change is logged, and leaves the lease as it is.

        Raises:
            LockLost: The lock is no longer held, or was force-released and is expiring.
            OutcomeUnknown: No node responded in time. The change may still take effect.
        """
        await self._client.change_metadata(self, metadata)

    def _on_lost(self, handle: Handle) -> None:
        for inner in self._inner:
            inner._on_lost(handle)
        if self._left:
            return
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

    @property
    def needs_release(self) -> bool:
        """Internal: whether the cluster has yet to be told that the grant is over."""
        return self._handle.state is HandleState.HELD or self._handle.release_owed

    @property
    def is_granted(self) -> bool:
        """Internal: whether this lock or one of its re-entries is held."""
        return self.held or any(inner.held for inner in self._inner)

    @property
    def outermost(self) -> Lock:
        """Internal: the lock that was granted, which others may have re-entered."""
        return self

    @property
    def running_blocks(self) -> list[Generators]:
        """Internal: for each block of this lock or of a re-entry, the generators that it is in."""
        found = map(self._client.blocks.running.get, (self, *self._inner))
        return [generators for generators in found if generators is not None]

    def begin_block(self, generators: Generators | None = None) -> Generators:
        """Internal: record a block, from any thread, and return its generators. Check `held` after this."""
        blocks = self._client.blocks
        if generators is None and (generators := blocks.running.get(self)) is None:
            generators = running_generators()
        blocks.running[self] = generators
        # In this order, either `Blocks.close` sees the block or the block sees that it was called.
        if blocks.closed and self.held and self._handle.renews:
            self._why_ended = CLOSED
        return generators

    def let_go(self) -> bool:
        """Internal: stop using the grant. Return whether it is now to be released."""
        self._client.blocks.remove(self)
        self._unwanted = True
        if self._inner and self.running_blocks:
            self._left = self._left or self.held
            return False
        return True

    def end(self, why: str) -> None:
        """Internal: report this lock and its re-entries as lost, whatever becomes of the grant."""
        self.end_reentries(why)
        if self.held:
            self._why_ended = why
        self._on_lost(self._handle)

    def end_reentries(self, why: str) -> None:
        """Internal: report the re-entries as lost."""
        for inner in self._inner:
            inner.end(why)


class Reentry(Lock):
    """A lock that was entered again. It shares the outer lock's grant."""

    def __init__(self, client: LockClient, outer: Lock) -> None:
        self._outer = outer
        super().__init__(client, outer.handle)

    def _listen(self) -> None:
        self._outer._inner += (self,)

    @property
    def outermost(self) -> Lock:
        """Internal: the lock that was granted."""
        return self._outer

    def let_go(self) -> bool:
        """Internal: end the re-entry. Return whether the outer lock's release was waiting for that."""
        self._client.blocks.remove(self)
        # One that was lost stays lost, as a lock does that is released too late.
        self._left = self._left or self.held
        outer = self._outer
        outer._inner = tuple(each for each in outer._inner if each is not self)
        return outer._unwanted and outer.let_go()
