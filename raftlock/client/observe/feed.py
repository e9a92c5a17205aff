"""A watch on its event loop: its part on each shard, and the connections that all watches share."""

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import NamedTuple

from raftlock.client.clock import client_now_us
from raftlock.client.core.changes import Change
from raftlock.client.core.watch import Changes, Subscription, WatchSession
from raftlock.client.errors import RaftlockError, Unavailable
from raftlock.client.net.reconnect import Link
from raftlock.client.net.router import Router
from raftlock.client.observe.merger import Merger
from raftlock_wire.watching import Cursor, cursors_in


class Wanted(NamedTuple):
    """The valid arguments of a watch."""

    name: str
    is_prefix: bool
    cursor: str | None
    shard: int | None
    """The shard that its client is confined to."""


class Line(NamedTuple):
    """The connection of a client's watches to one shard."""

    core: WatchSession
    link: Link


class Lines:
    """A client's connections for watches. Each exists only while a watch uses it."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self.by_shard: dict[int, Line] = {}

    def to(self, shard: int) -> Line:
        """Return a shard's line, connecting if it is new."""
        if shard not in self.by_shard:
            core = WatchSession(self._router.rng)
            self.by_shard[shard] = line = Line(core, self._router.link(core, shard))
            line.link.start()
        return self.by_shard[shard]

    def flush_or_close(self, line: Line) -> None:
        """Disconnect a line if it has no watch left, or else send what it has queued."""
        if self.by_shard.get(line.link.shard) is not line:
            return
        if line.core.subscriptions:
            line.link.flush_soon()
        else:
            del self.by_shard[line.link.shard]
            self._router.drop(line.link)


class Part(Subscription):
    """A watch's subscription on one shard, whose changes go to `deliver`."""

    def __init__(
        self,
        wanted: Wanted,
        cursor: Cursor | None,
        line: Line,
        deliver: Callable[[list[Change], str | None], None],
    ) -> None:
        super().__init__(wanted.name, prefix=wanted.is_prefix, cursor=cursor)
        self.line = line
        self._deliver = deliver

    @property
    def until_us(self) -> int | None:
        """When it fails unless a node accepts it, or None if one has."""
        return None if self.opening is None else self.opening.until_us

    def put(self, changes: list[Change], cursor: str | None) -> None:
        """Pass changes on instead of queueing them."""
        self._deliver(changes, cursor)


class Feed:
    """One watch. The loop refers only to this, so a Watch can be freed."""

    def __init__(
        self, wanted: Wanted, router: Router, lines: Lines, running: dict[Feed, None]
    ) -> None:
        """The feed is in `running` from its start to its end."""
        self.changes = Changes(wanted.cursor)
        self._wanted = wanted
        self._router = router
        self._lines = lines
        self._running = running
        self._parts: list[Part] = []
        self._merger = Merger([])
        self._cursor = wanted.cursor
        """Follows the changes that have been queued."""
        self._until_us: int | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False
        """Whether the reader has closed it. What is left of the backlog is then not shown."""
        self._over = False
        self._error: Exception | None = None
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()
        self._ready = asyncio.Event()
        self.changes.on_ready = self._ready.set

    @property
    def is_open(self) -> bool:
        """Whether every shard is serving it now."""
        parts = self._parts
        return bool(parts) and all(part.is_open for part in parts)

    # On the loop

    def start(self, timeout_ms: int) -> None:
        """Start the watch. It fails unless each of its shards accepts it in time."""
        router = self._router
        self._until_us = client_now_us() + timeout_ms * 1_000
        if not router.count:
            router.when_placed(self._place)
            self._timer = self._loop.call_later(
                timeout_ms / 1_000, lambda: self.end(router.unreachable(router.first))
            )
        self._running[self] = None
        if router.count:
            self._place(None)

    def place_again(self) -> None:
        """Start on the shards of a new set. They do not know the cursor, so a `reset` follows."""
        limits_us = (part.until_us for part in self._parts)
        self._until_us = max(filter(None, limits_us), default=None)
        self._drop_parts()
        self._place(None)

    def _place(self, rejection: RaftlockError | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        wanted = self._wanted
        try:
            if rejection is not None:
                raise rejection
            shards = self._router.shards_of(
                wanted.name, is_prefix=wanted.is_prefix, within=wanted.shard
            )
        except (RaftlockError, ValueError) as error:
            self.end(error)
            return
        cursors = [self._cursor_on(shard) for shard in shards]
        self._merger = Merger(cursors)
        self._parts = [
            self._open(stream, shard, cursors[stream], self._until_us)
            for stream, shard in enumerate(shards)
        ]

    def _cursor_on(self, shard: int) -> Cursor | None:
        """Return a shard's part of the cursor. A node answers another cluster's with a reset."""
        if self._cursor is None:
            return None
        cursors = cursors_in(self._cursor)
        return cursors[shard if len(cursors) == self._router.count else 0]

    def _open(self, stream: int, shard: int, cursor: Cursor | None, until_us: int | None) -> Part:
        line = self._lines.to(shard)
        part = Part(self._wanted, cursor, line, lambda *news: self._received(stream, *news))
        # The parts share the reader's backlog, so each stops asking for more when it is full.
        part.backlog = self.changes.backlog
        part.on_ready = lambda: self._failed(part)
        line.core.watch(part, client_now_us(), until_us)
        line.link.flush_soon()
        return part

    def _received(self, stream: int, changes: list[Change], cursor: str | None) -> None:
        changes, stale = self._merger.add(stream, changes, cursor)
        for other in stale:
            old = self._parts[other]
            self._parts[other] = self._open(other, old.line.link.shard, None, old.until_us)
            self._drop(old)
        self._cursor = self._merger.cursor or self._cursor
        self.changes.put(changes, self._cursor)

    def _failed(self, part: Part) -> None:
        link, error = part.line.link, part.error
        if isinstance(error, Unavailable) and not str(error):
            error = Unavailable(link.why_unreached)
        self.end(error and self._router.on_shard(link, error))

    def _drop(self, part: Part) -> None:
        part.on_ready = lambda: None
        part.line.core.unwatch(part, client_now_us())
        self._lines.flush_or_close(part.line)

    def _drop_parts(self) -> None:
        parts, self._parts = self._parts, []
        for part in parts:
            self._drop(part)

    def end(self, error: Exception | None = None) -> None:
        """End the watch. Its backlog can still be taken."""
        if self._over:
            return
        self._error, self._over = error, True
        self._running.pop(self, None)
        self._router.forget(self._place)
        if self._timer is not None:
            self._timer.cancel()
        self._drop_parts()
        self._ready.set()

    async def wait(self) -> None:
        """Wait for a change, or the end of the watch. It takes nothing, so it is safe to cancel."""
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("this watch belongs to the event loop of its client")
        for part in self._parts:
            part.line.core.advance(part, client_now_us())
            part.line.link.flush_soon()
        while not (self.changes.backlog or self._over):
            self._ready.clear()
            await self._ready.wait()

    # In any thread

    def take(self) -> Change | None:
        """Return the next change, if there is one."""
        return None if self._closed else self.changes.take()

    def has_ended(self) -> bool:
        """Return whether no more changes will come. Raise the error that ended the watch."""
        if self._closed:
            return True
        if not self._over or self.changes.backlog:
            return False
        if self._error is not None:
            raise self._error
        return True

    def close(self) -> None:
        """End the watch without blocking. A finalizer may call this too."""
        self._closed = True
        if not self._over and os.getpid() == self._pid:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self.end)
