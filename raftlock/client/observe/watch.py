"""The asyncio client's watches."""

from typing import NoReturn, Self

from raftlock.client import arguments
from raftlock.client.core.changes import Change
from raftlock.client.errors import ClientClosed
from raftlock.client.net.router import Router
from raftlock.client.observe.feed import Feed, Lines, Wanted
from raftlock_wire import limits
from raftlock_wire.watching import cursors_in


def _wanted(name: str | None, prefix: str | None, cursor: str | None, shard: int | None) -> Wanted:
    """Validate the arguments of `watch`. Raise ValueError."""
    if (name is None) == (prefix is None):
        raise ValueError('watch: pass either a name or a prefix; prefix="" matches all names')
    if cursor is not None:
        if not isinstance(cursor, str):
            raise ValueError(f"cursor: {cursor!r} is not a string")
        cursor = ",".join(map(str, arguments.checked(cursors_in, cursor)))
    if name is not None:
        return Wanted(arguments.resource(name), False, cursor, shard)
    if not isinstance(prefix, str):
        raise ValueError(f"prefix: {prefix!r} is not a string")
    arguments.utf8("prefix", prefix)
    if len(prefix.encode()) > limits.RESOURCE_SIZE_MAX:
        raise ValueError(f"prefix: must be 0 to {limits.RESOURCE_SIZE_MAX} bytes of UTF-8")
    return Wanted(arguments.plain(prefix), True, cursor, shard)


class Watches:
    """All watches of one client."""

    def __init__(self, router: Router, timeout_ms: int) -> None:
        self._router = router
        self._timeout_ms = timeout_ms
        self.lines = Lines(router)
        self._feeds: dict[Feed, None] = {}
        self._closed = False
        router.on_recount = self._recounted

    def open(
        self, name: str | None, prefix: str | None, cursor: str | None, shard: int | None
    ) -> Watch:
        """Start a watch, of one shard or of all that it concerns. Raise ValueError."""
        wanted = _wanted(name, prefix, cursor, shard)
        if self._closed:
            raise ClientClosed("the client is closed")
        feed = Feed(wanted, self._router, self.lines, self._feeds)
        feed.start(self._timeout_ms)
        return Watch(feed)

    def _recounted(self) -> None:
        self.lines.by_shard.clear()
        for feed in list(self._feeds):
            feed.place_again()

    def close(self) -> None:
        """End every watch."""
        self._closed = True
        for feed in list(self._feeds):
            feed.end()


class BaseWatch:
    """What the watches of both clients have in common."""

    _feed: Feed

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        # This is what closes the watch of a `for` loop that is left early.
        if hasattr(self, "_feed"):
            self.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a watch belongs to the process that opened it: pass its cursor instead")

    @property
    def cursor(self) -> str | None:
        """Pass it to `watch` to continue after the changes taken so far. None until `synced`."""
        return self._feed.changes.cursor

    @property
    def connected(self) -> bool:
        """Whether a node of each of its shards serves the watch. If not, it is being resumed, and changes come late."""
        return self._feed.is_open

    def close(self) -> None:
        """End the watch, and any loop over it. It does not block, and any thread may call it."""
        self._feed.close()


class Watch(BaseWatch):
    """The asynchronous iterator of `Change` that `AsyncClient.watch` returns.

    It ends when it or its client is closed, at the end of an `async with` block, or when it is no
    longer referenced. Cancelling a wait for the next change loses nothing.
    """

    def __init__(self, feed: Feed) -> None:
        """Internal: use `AsyncClient.watch`."""
        self._feed = feed

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        while (change := self._feed.take()) is None:
            if self._feed.has_ended():
                raise StopAsyncIteration
            await self._feed.wait()
        return change
