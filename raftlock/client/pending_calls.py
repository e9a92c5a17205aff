"""The calls of an AsyncClient that wait for an answer, and their end when the client is closed."""

import asyncio
from collections.abc import Callable
from typing import Any

from raftlock.client.errors import ClientClosed


class PendingCalls:
    """The futures that callers wait for."""

    def __init__(self) -> None:
        self._futures: set[asyncio.Future[Any]] = set()

    def add(self, future: asyncio.Future[Any]) -> None:
        """Let `close` end a future, if nothing else does. Added when it was asked for: what was not is never answered."""
        self._futures.add(future)
        future.add_done_callback(self._futures.discard)

    def close(self) -> None:
        """Let every caller that still waits hear that the client was closed: nothing else would ever answer it."""
        for future in list(self._futures):
            if not future.done():
                future.set_result(ClientClosed("the client was closed during the call"))


def resolver(future: asyncio.Future[Any]) -> Callable[[Any], None]:
    """Return what sets a future that may have been left meanwhile."""

    def resolve(result: Any) -> None:
        if not future.done():
            future.set_result(result)

    return resolve
