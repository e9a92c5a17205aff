"""The futures of an AsyncClient's unfinished calls, which fail when the client is closed."""

import asyncio
from collections.abc import Callable
from typing import Any

from raftlock.client.errors import ClientClosed


class PendingCalls:
    """The futures that callers are waiting for."""

    def __init__(self) -> None:
        self._futures: set[asyncio.Future[Any]] = set()

    def add(self, future: asyncio.Future[Any]) -> None:
        """Track a future. Add it only once its request has been started."""
        self._futures.add(future)

    def discard(self, future: asyncio.Future[Any]) -> None:
        """Stop tracking a future. A done callback would cost every call a turn of the loop."""
        self._futures.discard(future)

    def close(self) -> None:
        """Resolve every remaining future with ClientClosed, since no response will come."""
        for future in list(self._futures):
            if not future.done():
                future.set_result(ClientClosed("the client was closed during the call"))


def resolver(future: asyncio.Future[Any]) -> Callable[[Any], None]:
    """Return a callback that sets a future's result, unless it is already done or cancelled."""

    def resolve(result: Any) -> None:
        if not future.done():
            future.set_result(result)

    return resolve
