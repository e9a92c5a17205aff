"""The synchronous client's watch."""

import os
from collections.abc import Callable
from typing import Self

from raftlock.client.core.changes import Change
from raftlock.client.errors import ClientClosed
from raftlock.client.observe.watch import BaseWatch, Watch
from raftlock.client.threads.engine import Engine


class SyncWatch(BaseWatch):
    """The iterator of `Change` that `Client.watch` returns. Read it from one thread at a time.

    It ends when it or its client is closed, at the end of a `with` block, or when it is no longer
    referenced. Ctrl-C during a wait for the next change loses nothing.
    """

    def __init__(self, engine: Engine, client: object, open_watch: Callable[[], Watch]) -> None:
        """Internal: use `Client.watch`."""

        async def opened() -> Watch:
            return open_watch()

        self._client = client
        """Keeps the client from being garbage-collected while the program has its watch."""
        self._engine = engine
        self._watch = engine.run(opened, Watch.close)
        self._feed = self._watch._feed

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        if os.getpid() != self._engine.pid:
            raise RuntimeError(
                "this watch belongs to the process that opened it: open a new one from its cursor"
            )
        # Changes are taken in this thread, so a backlog costs one call into the loop, not one each.
        while (change := self._feed.take()) is None:
            if self._feed.has_ended():
                raise StopIteration
            try:
                self._engine.run(self._feed.wait)
            except ClientClosed:
                raise StopIteration from None
        return change
