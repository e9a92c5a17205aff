"""What a lock can decorate: a function whose work is done when its call, or its coroutine, ends."""

import asyncio
import concurrent.futures
import inspect
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Coroutine, Generator, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncContextDecorator,
    ContextDecorator,
)
from typing import Any

_FUTURES = (asyncio.Future, concurrent.futures.Future)
_LAZY = (Generator, AsyncGenerator, Coroutine, map, filter, ContextDecorator, AsyncContextDecorator)
"""Results whose code has yet to run. The last two are what `contextlib` makes of generators."""
_WRAPPERS = (Iterator, AsyncIterator, AbstractContextManager, AbstractAsyncContextManager)
"""These may be finished results, such as an open file, unless they stand for a generator."""


def is_async(function: object) -> bool:
    """Return whether a function is a coroutine function. Raise TypeError if it cannot be locked."""
    if inspect.isclass(function) or isinstance(function, staticmethod) or not callable(function):
        raise TypeError(
            f"{name_of(function)} is not a function: put the lock's decorator directly above `def`"
        )
    bodies = (function, type(function).__call__)
    if any(map(_is_generator, bodies)):
        raise TypeError(
            f"{name_of(function)} is a generator, whose body would run after the lock is released:"
            " put a `with` block inside it"
        )
    return any(map(inspect.iscoroutinefunction, bodies))


def unfinished_kinds(function: Any) -> tuple[type, ...]:
    """Return the types of result that show that a function has left its work for later.

    Only the result can tell, because another decorator may run a generator or a coroutine to its end.
    """
    wrappers = _WRAPPERS if _is_generator(inspect.unwrap(function)) else ()
    # An async function may well return a connection or a pool, many of which can be awaited.
    return (*_LAZY, *_FUTURES, *wrappers, *(() if is_async(function) else (Awaitable,)))


def finished[Value](function: object, result: Value, unfinished: tuple[type, ...]) -> Value:
    """Return a function's result, or stop the work that it stands for and raise TypeError."""
    # Not `isinstance`, which would evaluate a lazy proxy.
    if not issubclass(type(result), unfinished):
        return result
    if isinstance(result, Generator | Coroutine):
        result.close()
    elif isinstance(result, _FUTURES):
        result.cancel()
    advice = "put a `with` block where that code runs"
    if isinstance(result, Awaitable):
        advice = "await it in an `async def` function, and decorate that with an AsyncClient's lock"
    raise TypeError(
        f"{name_of(function)} returned an object of type {type(result).__name__}, whose code would"
        f" run after the lock is released: {advice}"
    )


def _is_generator(function: object) -> bool:
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)


def name_of(function: object) -> str:
    """Return a function's name, for error messages."""
    return getattr(function, "__qualname__", None) or repr(function)
