"""The asyncio client's watches, and the connection that they share."""

import asyncio
import contextlib
import os
import random
import ssl
from collections.abc import Sequence
from typing import NoReturn, Self

from raftlock.client import arguments
from raftlock.client.access_keys import AccessKey
from raftlock.client.clock import client_now_us
from raftlock.client.core.changes import Change
from raftlock.client.core.watch import Subscription, WatchSession
from raftlock.client.errors import ClientClosed, Unavailable
from raftlock.client.net.reconnect import Link
from raftlock_wire import limits
from raftlock_wire.watching import Cursor


def subscription(name: str | None, prefix: str | None, cursor: str | None) -> Subscription:
    """Validate the arguments of `watch`. Raise ValueError."""
    if (name is None) == (prefix is None):
        raise ValueError('watch: pass either a name or a prefix; prefix="" matches all names')
    if cursor is not None and not isinstance(cursor, str):
        raise ValueError(f"cursor: {cursor!r} is not a string")
    after = None if cursor is None else arguments.checked(lambda: Cursor.parse(cursor, "cursor"))
    if name is not None:
        return Subscription(arguments.resource(name), prefix=False, cursor=after)
    if not isinstance(prefix, str):
        raise ValueError(f"prefix: {prefix!r} is not a string")
    arguments.utf8("prefix", prefix)
    if len(prefix.encode()) > limits.RESOURCE_SIZE_MAX:
        raise ValueError(f"prefix: must be 0 to {limits.RESOURCE_SIZE_MAX} bytes of UTF-8")
    return Subscription(arguments.plain(prefix), prefix=True, cursor=after)


class Watches:
    """All watches of one client. Their connection exists only while there are any."""

    def __init__(
        self,
        endpoints: Sequence[str],
        rng: random.Random,
        tls: ssl.SSLContext | None,
        access_key: AccessKey,
        timeout_ms: int,
    ) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._tls = tls
        self._access_key = access_key
        self._timeout_ms = timeout_ms
        self._current: tuple[WatchSession, Link] | None = None
        self._stopping: set[asyncio.Task[None]] = set()
        self._closed = False

    def open(self, name: str | None, prefix: str | None, cursor: str | None) -> Watch:
        """Start a watch. Raise ValueError."""
        watch = subscription(name, prefix, cursor)
        if self._closed:
            raise ClientClosed("the client is closed")
        if self._current is None:
            core = WatchSession(self._rng)
            endpoints = self._rng.sample(self._endpoints, len(self._endpoints))
            self._current = core, Link(core, endpoints, self._rng, self._tls, self._access_key)
        core, link = self._current
        feed = Feed(watch, core, link)

        def ready() -> None:
            feed.wake()
            if watch.over and not core.subscriptions:
                self._disconnect()

        watch.on_ready = ready
        now_us = client_now_us()
        core.watch(watch, now_us, now_us + self._timeout_ms * 1_000)
        link.start()
        link.flush_soon()
        return Watch(feed)

    def _disconnect(self) -> None:
        if self._current is not None:
            (_, link), self._current = self._current, None
            stopping = asyncio.get_running_loop().create_task(link.stop())
            self._stopping.add(stopping)
            stopping.add_done_callback(self._stopping.discard)

    async def close(self) -> None:
        """End every watch, and close the connection."""
        self._closed = True
        if self._current is not None:
            core, _ = self._current
            for watch in list(core.subscriptions):
                core.unwatch(watch, client_now_us())
        if self._stopping:
            await asyncio.wait(self._stopping)


class Feed:
    """One watch on its event loop. The loop refers only to this, so a Watch can be freed."""

    def __init__(self, watch: Subscription, core: WatchSession, link: Link) -> None:
        self.watch = watch
        self.closed = False
        """Whether the reader has closed it. What is left of the backlog is then not shown."""
        self._core = core
        self._link = link
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()
        self._ready = asyncio.Event()

    def wake(self) -> None:
        """Wake the readers."""
        self._ready.set()

    async def wait(self) -> None:
        """Wait for a change, or the end of the watch. It takes nothing, so it is safe to cancel."""
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("this watch belongs to the event loop of its client")
        if not self.watch.over:
            self._core.advance(self.watch, client_now_us())
            self._link.flush_soon()
        while not (self.watch.backlog or self.watch.over):
            self._ready.clear()
            await self._ready.wait()

    def take(self) -> Change | None:
        """Return the next change, if there is one. Any thread may call this."""
        return None if self.closed else self.watch.take()

    def has_ended(self) -> bool:
        """Return whether no more changes will come. Raise the error that ended the watch."""
        if self.closed:
            return True
        if not self.watch.over or self.watch.backlog:
            return False
        error = self.watch.error
        if isinstance(error, Unavailable) and not str(error):
            failures = self._link.failures.values()
            raise Unavailable("; ".join(["no node could be reached in time", *failures]))
        if error is not None:
            raise error
        return True

    def close(self) -> None:
        """End the watch without blocking. Any thread, and a finalizer, may call this."""
        self.closed = True
        if not self.watch.over and os.getpid() == self._pid:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._unwatch)

    def _unwatch(self) -> None:
        self._core.unwatch(self.watch, client_now_us())
        if self._core.subscriptions:
            self._link.flush_soon()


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
        return self._feed.watch.cursor

    @property
    def connected(self) -> bool:
        """Whether a node is serving the watch. If not, it is being resumed, and changes come late."""
        return self._feed.watch.is_open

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
