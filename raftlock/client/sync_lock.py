"""A lock as the user of Client holds it, and the body of `with` that learns at its end whether it was overtaken."""

import contextlib
import os
import threading
from collections.abc import Callable
from functools import partial
from types import TracebackType
from typing import NoReturn

from raftlock.client.engine import Engine
from raftlock.client.errors import ClientClosed, LockLost, RaftlockError
from raftlock.client.handles import HandleState
from raftlock.client.latch import Latch
from raftlock.client.lock import Lock
from raftlock.client.loop_thread import Callbacks, can_wait
from raftlock.transport.threads import unpatched


class _Loss:
    """Who is to be told that a lock is lost. The loop refers to this, not to the SyncLock, so that one can be dropped."""

    def __init__(self, callbacks: Callbacks) -> None:
        self.latch = Latch()
        self._callbacks = callbacks
        self._mutex = unpatched("_thread", "allocate_lock")()
        self._listeners: list[Callable[[], None]] = []

    def listen(self, listener: Callable[[], None]) -> bool:
        """Add a listener. Return False, without adding it, if the lock is lost already."""
        with self._mutex:
            if self.latch.is_set():
                return False
            self._listeners.append(listener)
            return True

    def happened(self, lock: Lock) -> None:
        """Tell everybody; called on the loop."""
        del lock
        with self._mutex:
            self.latch.set()
            listeners, self._listeners = self._listeners, []
        self._callbacks.call(listeners)


class SyncLock:
    """A lock that this client holds. It renews by itself until it is released or lost. Safe for threads.

    `with lock` releases it at the end of the block, which ends like that of `client.lock()` when it is lost.
    """

    def __init__(self, engine: Engine, lock: Lock, client: object) -> None:
        """Listen for the end of `lock`; called on the loop."""
        self._client = client
        """Kept alive: a client is not closed as garbage while the program has one of its locks."""
        self._engine = engine
        self._lock = lock
        self._pid = os.getpid()
        self._loss = _Loss(engine.callbacks)
        self._entered = False
        lock.on_lost(self._loss.happened)

    def __enter__(self) -> SyncLock:
        if self._entered:
            raise RuntimeError("a lock has one block: it is released at its end")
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
            # Ctrl-C may come before anything was asked, and nobody else would release it.
            self.leave()
            raise

    def _end(self, error: BaseException | None) -> None:
        """Release the lock at the end of its block. Raise LockLost if it was lost before."""
        if not self.overtaken:
            try:
                self.release()
            except RaftlockError:
                # It is asked on in the background. What ended the body says more: Ctrl-C above all.
                if error is None:
                    raise
            return
        why = self.why_lost
        # The body has ended only now: before, a release would have let the next holder in beside it (L11).
        self.leave()
        if error is None or (isinstance(error, Exception) and not isinstance(error, LockLost)):
            raise LockLost(self.resource, self.token, why) from error

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a lock belongs to the process that acquired it: pass its resource and token instead"
        )

    def __repr__(self) -> str:
        state = "held" if self.held else "over"
        return f"<SyncLock {self.resource!r} token {self.token}, {state}>"

    @property
    def resource(self) -> str:
        """Return the name of what is locked."""
        return self._lock.resource

    @property
    def token(self) -> int:
        """Return the fencing token: hand it to whatever the lock guards."""
        return self._lock.token

    @property
    def held(self) -> bool:
        """Return whether the lock may be believed now. It is the clock that says so, whatever the client's thread does."""
        return self._lock.held

    @property
    def remaining(self) -> float:
        """Return the seconds until the deadline, as it stands; renewals move it."""
        return 0.0 if self._elsewhere else self._lock.remaining

    @property
    def lost(self) -> threading.Event:
        """Return what is set when the lock is over or can no longer be known to be held. In a forked child it is."""
        if self._elsewhere:
            # Not the parent's event: a thread that does not exist here may have held its mutex at the fork.
            over = Latch()
            over.set()
            return over
        return self._loss.latch

    @property
    def _elsewhere(self) -> bool:
        return os.getpid() != self._pid

    def on_lost(self, callback: Callable[[SyncLock], None]) -> None:
        """Call `callback` when the lock is lost, in a thread of the client's; at once, here, if it is lost already."""
        if self._elsewhere or not self._loss.listen(partial(callback, self)):
            callback(self)

    def raise_if_lost(self) -> None:
        """Raise LockLost if the lock is over."""
        if not self.held:
            raise LockLost(self.resource, self.token, self.why_lost)

    @property
    def overtaken(self) -> bool:
        """Return whether the lock ended without being released."""
        return self._elsewhere or self._lock.overtaken

    @property
    def why_lost(self) -> str:
        """Return why the lock is over; for one that is held, why it would be."""
        return (
            "it is its parent's: this process was forked"
            if self._elsewhere
            else self._lock.why_lost
        )

    def release(self) -> None:
        """Release the lock. Asked until it is answered or the lease is over; returning early does not stop that.

        In a forked child it does nothing: the lock is the parent's. In a finalizer that cannot wait it does not wait.
        """
        handle = self._lock.handle
        if not can_wait():
            self.leave()
        elif not self._elsewhere and (handle.state is HandleState.HELD or handle.release_owed):
            try:
                self._engine.run(self._lock.release)
            except BaseException:
                # Interrupted at once, it is taken back before it has begun. What was asked is not asked again.
                self.leave()
                raise

    def leave(self) -> None:
        """Release what was lost at the client's own deadline, without waiting. Not in a forked child: it is the parent's."""
        if not self._elsewhere:
            with contextlib.suppress(ClientClosed):
                self._engine.post(self._lock.release_later)

    def release_later(self) -> None:
        """Release the lock without waiting; called on the loop."""
        self._lock.release_later()

    def change_ttl(self, ttl: float) -> None:
        """Give a lock with a lease of its own another ttl, in seconds. It counts from now."""
        if self._elsewhere:
            self.raise_if_lost()
        self._engine.run(partial(self._lock.change_ttl, ttl))


class SyncHolding:
    """`with client.lock(...)`: LockLost leaves the block if the lock was lost before its end."""

    def __init__(self, acquire: Callable[[], SyncLock]) -> None:
        self._acquire = acquire
        self._in_use = threading.Lock()
        self._lock: SyncLock | None = None

    def __enter__(self) -> SyncLock:
        # Before the acquire: a second thread would otherwise leave the first one's lock, or have its own released by it.
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError("this block is in use: call client.lock() again for another one")
        try:
            self._lock = None
            self._lock = self._acquire()
            return self._lock.__enter__()
        except BaseException:
            if self._lock is not None:
                # Interrupted behind the acquire: there is no block that would release it.
                self._lock.leave()
            self._in_use.release()
            raise

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._lock is not None
        try:
            self._lock.__exit__(kind, error, trace)
        finally:
            self._in_use.release()
