"""What `Client.lock(...)` returns: a context manager that is also a decorator."""

import functools
import threading
from collections.abc import Callable
from types import TracebackType

from raftlock.client.core.results import AcquireResult, not_acquired
from raftlock.client.locking.blocks import IN_USE
from raftlock.client.locking.decorating import finished, is_async, name_of, unfinished_kinds
from raftlock.client.locking.terms import Terms
from raftlock.client.sync.lock import SyncLock

type Take = Callable[[Terms, type[SyncLock]], SyncLock | AcquireResult]


class SyncHolding[Held: SyncLock = SyncLock]:
    """The context manager and decorator that `Client.lock` returns."""

    def __init__(self, take: Take, wanted: Terms, kind: type[SyncLock] = SyncLock) -> None:
        self._take = take
        self._wanted = wanted
        self._kind = kind
        self._in_use = threading.Lock()
        self._lock: SyncLock | None = None

    def yielding[Other: SyncLock](self, kind: type[Other]) -> SyncHolding[Other]:
        """Internal: return a block like this one whose lock is of a subclass."""
        return SyncHolding(self._take, self._wanted, kind)

    def __enter__(self) -> Held:
        # Check before acquiring, or two threads that share this object would release each other's
        # locks.
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError(IN_USE)
        result = None
        try:
            result = self._take(self._wanted, self._kind)
            if isinstance(result, AcquireResult):
                raise not_acquired(result)
            self._lock = result
            return result.__enter__()  # type: ignore[return-value]
        except BaseException:
            if isinstance(result, SyncLock):
                # Interrupted after the acquire, so no block will release the lock.
                result.leave()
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

    def __call__[**Arguments, Value](
        self, function: Callable[Arguments, Value]
    ) -> Callable[Arguments, Value]:
        """Decorate a function, so that each call takes the lock."""
        if is_async(function):
            raise TypeError(
                f"{name_of(function)} is asynchronous: decorate it with an AsyncClient's lock"
            )
        unfinished = unfinished_kinds(function)

        @functools.wraps(function)
        def locked(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Value:
            with SyncHolding(self._take, self._wanted, self._kind):
                return finished(function, function(*args, **kwargs), unfinished)

        return locked
