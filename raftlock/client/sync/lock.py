"""The synchronous client's lock, and the `with` block that reports a loss when it ends."""

import contextlib
import os
import threading
from collections.abc import Callable, Mapping
from functools import partial
from types import TracebackType
from typing import NoReturn, Self

from raftlock.client.arguments import Seconds
from raftlock.client.errors import ClientClosed, Forcing, LockLost, RaftlockError
from raftlock.client.locking.lock import Lock
from raftlock.client.locking.terms import Claim
from raftlock.client.threads.callbacks import Callbacks
from raftlock.client.threads.engine import Engine
from raftlock.client.threads.latch import Latch
from raftlock.client.threads.loop_thread import can_wait
from raftlock.transport.threads import unpatched


class _Loss:
    """The listeners for a lock's loss. The loop refers only to this, so a SyncLock can be freed."""

    def __init__(self, callbacks: Callbacks) -> None:
        self.latch = Latch()
        self._callbacks = callbacks
        self._mutex = unpatched("_thread", "allocate_lock")()
        self._listeners: list[Callable[[], None]] = []

    def listen(self, listener: Callable[[], None]) -> bool:
        """Add a listener, or return False if the lock is already lost."""
        with self._mutex:
            if self.latch.is_set():
                return False
            self._listeners.append(listener)
            return True

    def notify(self, lock: Lock) -> None:
        """Notify the listeners. Called on the loop."""
        del lock
        with self._mutex:
            self.latch.set()
            listeners, self._listeners = self._listeners, []
        self._callbacks.call(listeners)


class SyncLock:
    """A lock held by a `Client`. It is thread-safe, and renewed until it is released or lost.

    `with lock:` releases it at the end of the block, and raises LockLost if it was lost. In a
    forked child the lock counts as lost, and releasing it does nothing.
    """

    def __init__(self, engine: Engine, lock: Lock, client: object) -> None:
        """Wrap `lock`. Called on the loop."""
        self._client = client
        """Keeps the client from being garbage-collected while the program has one of its locks."""
        self._engine = engine
        self._lock = lock
        self._pid = engine.pid
        self._loss = _Loss(engine.callbacks)
        self._entered = False
        lock.on_lost(self._loss.notify)

    def __enter__(self) -> Self:
        if self._entered:
            raise RuntimeError(
                "this lock is already in use by a `with` block, which will release it"
            )
        self._lock.begin_block()
        if not self.held:
            self.leave()
            self.raise_if_lost()
        self._entered = True
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            self._end(error)
        except BaseException:
            # Ctrl-C can arrive before the release is sent, and nothing else would send it.
            self.leave()
            raise

    def _end(self, error: BaseException | None) -> None:
        """Release the lock at the end of its block. Raise LockLost if it was lost before then."""
        if not self.overtaken:
            try:
                self.release()
            except RaftlockError:
                # The release is retried in the background. The block's own exception matters more,
                # especially Ctrl-C.
                if error is None:
                    raise
            return
        why = self.why_lost
        # Release only now. Any earlier, the next holder could have overlapped the block (L11).
        self.leave()
        if error is None or (isinstance(error, Exception) and not isinstance(error, LockLost)):
            raise LockLost(self.resource, self.token, why, self.forcing) from error

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a lock belongs to the process that acquired it: pass its resource and token instead"
        )

    def __repr__(self) -> str:
        state = "held" if self.held else "over"
        return f"<SyncLock {self.resource!r} token {self.token}, {state}>"

    @property
    def resource(self) -> str:
        """The lock's name, or the first of its names."""
        return self._lock.resource

    @property
    def claims(self) -> tuple[Claim, ...]:
        """What the grant holds of each of its names."""
        return self._lock.claims

    @property
    def forcing(self) -> Forcing | None:
        """Who force-released the lock and why, once this client has been told."""
        return self._lock.forcing

    @property
    def token(self) -> int:
        """The fencing token. Send it with each write to the resource that the lock protects."""
        return self._lock.token

    @property
    def held(self) -> bool:
        """Whether the lock is still held. It reads the clock, so it is correct even if renewals are stuck."""
        return self._lock.held

    @property
    def remaining(self) -> float:
        """Seconds until the lock is lost unless it is renewed, or 0 if it is not held."""
        return 0.0 if self._elsewhere else self._lock.remaining

    @property
    def lost(self) -> threading.Event:
        """An event that is set when the lock is lost. Releasing the lock does not set it."""
        if self._elsewhere:
            # Not the parent's event, whose mutex another thread may have held at the fork.
            over = Latch()
            over.set()
            return over
        return self._loss.latch

    @property
    def _elsewhere(self) -> bool:
        return os.getpid() != self._pid

    def on_lost(self, callback: Callable[[SyncLock], None]) -> None:
        """Call `callback` in a background thread when the lock is lost, or immediately if it already is."""
        if self._elsewhere or not self._loss.listen(partial(callback, self)):
            callback(self)

    def raise_if_lost(self) -> None:
        """Raise LockLost unless the lock is still held."""
        if not self.held:
            raise LockLost(self.resource, self.token, self.why_lost, self.forcing)

    @property
    def overtaken(self) -> bool:
        """Whether the lock ended without being released. It can be true before `lost` is set."""
        return self._elsewhere or self._lock.overtaken

    @property
    def why_lost(self) -> str:
        """Why the lock ended. It has no meaning while the lock is held."""
        return (
            "this process was forked, and the lock belongs to its parent"
            if self._elsewhere
            else self._lock.why_lost
        )

    def release(self) -> None:
        """Release the lock. This does nothing if it was already released.

        The name stays taken until its `min_hold` is over, and until re-entered blocks have ended.

        Raises:
            OutcomeUnknown: No node responded within `request_timeout`. The release is retried in
                the background until the lease expires.
        """
        if self._elsewhere or not (can_wait() and self._lock.needs_release):
            self.leave()
        else:
            try:
                self._engine.run(self._lock.release)
            except BaseException:
                # An early interrupt cancels the release before it starts. If it did start, this
                # does nothing.
                self.leave()
                raise

    def leave(self) -> None:
        """Internal: release the lock from any thread without waiting, except in a forked child."""
        if not self._elsewhere:
            # At once, so that a program that exits now waits for the release.
            self._engine.client.blocks.running.pop(self._lock, None)
            with contextlib.suppress(ClientClosed):
                self._engine.post(self._lock.release_later)

    def abandon(self) -> None:
        """Internal: give back a lock that its caller never received. Call it only on the loop."""
        self._engine.client.abandon(self._lock)

    def change_ttl(self, ttl: Seconds) -> None:
        """Set the lease's TTL to `ttl` seconds, counted from now.

        Raises:
            ValueError: The lock was acquired without a `ttl`.
            LockLost: The lock is no longer held.
        """
        if self._elsewhere:
            self.raise_if_lost()
        self._engine.run(partial(self._lock.change_ttl, ttl))

    def change_metadata(self, metadata: Mapping[str, str] | None) -> None:
        """Replace the lock's metadata. The change is logged, and leaves the lease as it is.

        Raises:
            LockLost: The lock is no longer held, or was force-released and is expiring.
            OutcomeUnknown: No node responded in time. The change may still take effect.
        """
        if self._elsewhere:
            self.raise_if_lost()
        self._engine.run(partial(self._lock.change_metadata, metadata))
