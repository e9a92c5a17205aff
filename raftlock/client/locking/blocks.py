"""What `AsyncClient.lock(...)` returns: a context manager that is also a decorator."""

import functools
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any

from raftlock.client.core.results import AcquireResult, not_acquired
from raftlock.client.locking.decorating import finished, is_async, name_of, unfinished_kinds
from raftlock.client.locking.lock import Lock
from raftlock.client.locking.nesting import Caller, current_caller
from raftlock.client.locking.terms import Terms

type Take = Callable[[Terms, Caller, type[Lock]], Coroutine[Any, Any, Lock | AcquireResult]]

IN_USE = "this context manager is in use: call client.lock() once for each block"


class Holding[Held: Lock = Lock]:
    """The context manager and decorator that `AsyncClient.lock` returns."""

    def __init__(self, take: Take, wanted: Terms, kind: type[Lock] = Lock) -> None:
        self._take = take
        self._wanted = wanted
        self._kind = kind
        self._in_use = False
        self._lock: Lock | None = None

    def yielding[Other: Lock](self, kind: type[Other]) -> Holding[Other]:
        """Internal: return a block like this one whose new grant is of a subclass."""
        return Holding(self._take, self._wanted, kind)

    async def __aenter__(self) -> Held:
        # Check before acquiring, or two tasks that share this object would release each other's
        # locks.
        if self._in_use:
            raise RuntimeError(IN_USE)
        self._in_use = True
        try:
            result = await self._take(self._wanted, current_caller(self._wanted), self._kind)
            if isinstance(result, AcquireResult):
                raise not_acquired(result)
            self._lock = result
            return await result.__aenter__()  # type: ignore[return-value]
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

    def __call__[**Arguments, Value](
        self, function: Callable[Arguments, Coroutine[Any, Any, Value]]
    ) -> Callable[Arguments, Coroutine[Any, Any, Value]]:
        """Decorate an `async def` function, so that each call takes the lock."""
        if not is_async(function):
            raise TypeError(
                f"{name_of(function)} is not an `async def` function: decorate it with a Client's lock"
            )
        unfinished = unfinished_kinds(function)

        @functools.wraps(function)
        async def locked(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Value:
            async with Holding(self._take, self._wanted, self._kind):
                return finished(function, await function(*args, **kwargs), unfinished)

        return locked
