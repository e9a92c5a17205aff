"""Follows a range of keys by opening one of the node's one-shot watches after the other."""

import asyncio
from typing import Self

from msgspec.structs import replace

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.rpc import Call
from raftlock.gateways.etcd.upstream.client import Attempts, Retry, Upstream
from raftlock.gateways.etcd.upstream.connection import Batch, Connection
from raftlock_wire.keys import KeyEvent, KeysAnswer, KeyWatchEnd
from raftlock_wire.requests import CancelKeyWatch, FlushKeyWatch, WatchKeys
from raftlock_wire.status import Status

REVISION_SIZE_MAX = 96 << 20
"""Of one watch's events. With more, its client's connection would be closed for the memory that it holds."""


class KeyWatch:
    """Holds at most one batch of events, and fetches the next only when asked. Leaving `with` cancels it."""

    def __init__(
        self,
        upstream: Upstream,
        call: Call,
        key: bytes,
        range_end: bytes,
        start: int,
        *,
        prev_kv: bool = False,
    ) -> None:
        self._upstream = upstream
        self._call = call
        self._request = WatchKeys(0, 0, key, range_end, start, prev_kv)
        self._open: tuple[Connection, asyncio.Future[Batch | None]] | None = None
        self._wants_flush = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def open(self) -> int:
        """Start to watch, and return the node's present revision. Raise RpcError."""
        loop, request = asyncio.get_running_loop(), self._request
        attempts = Attempts(self._upstream.view, self._call, Retry.ENDLESS, loop.time())
        while True:
            connection = self._upstream.pool.connection(self._call)
            request.watch = connection.new_id()
            event = connection.watches[request.watch] = loop.create_future()
            self._open = connection, event
            answered = connection.send(request, attempts.until_s)
            if self._wants_flush:
                self.flush()
            answer = await answered
            if isinstance(answer, KeysAnswer):
                return answer.revision
            if answer.status != Status.UNKNOWN:
                connection.watches.pop(request.watch, None)
            self.close()
            await attempts.pause_after(answer)

    async def next(self) -> Batch:
        """Wait for the next whole revisions. There are none after a flush, or if the watch is compacted.

        Raise RpcError. Without a leader it waits, unless the call requires one.
        """
        batch = await self._next_part()
        if not batch.watched.next_skip:
            return batch
        # Thousands of watches may want this revision, so they hold none of it while they wait.
        self.rewind(batch.watched.events[0].kv.mod_revision)
        del batch
        async with self._upstream.joining:
            return await self._join_parts()

    async def _join_parts(self) -> Batch:
        events: list[KeyEvent] = []
        size = 0
        while (part := await self._next_part()).watched.end is None:
            events += part.watched.events
            size += part.size
            if size > REVISION_SIZE_MAX:
                raise Failure.REVISION_TOO_LARGE.error()
            if not part.watched.next_skip:
                return Batch(replace(part.watched, events=events), size)
        return part

    async def _next_part(self) -> Batch:
        while True:
            if self._open is None:
                await self.open()
            assert self._open is not None
            batch = await self._open[1]
            self._open = None
            if batch is None:
                continue
            watched, view = batch.watched, self._upstream.view
            view.revision = max(view.revision, watched.revision)
            self._request.start_revision, self._request.skip = watched.next_start, watched.next_skip
            if watched.end is KeyWatchEnd.FORBIDDEN:
                raise Failure.PERMISSION_DENIED.error()
            if watched.end is not KeyWatchEnd.CUT_OFF:
                self._wants_flush = False
                return batch
            if self._call.requires_leader:
                raise Failure.NO_LEADER.error()

    def rewind(self, revision: int) -> None:
        """Make `next` start again from a revision that it has just returned."""
        self._request.start_revision, self._request.skip = revision, 0

    def flush(self) -> None:
        """Make `next` return even if nothing has changed, which tells how far the watch has got."""
        self._wants_flush = True
        self._tell(FlushKeyWatch(0, self._request.watch))

    def close(self) -> None:
        """Cancel the node's watch."""
        self._tell(CancelKeyWatch(0, self._request.watch))
        if self._open is not None:
            self._open[0].watches.pop(self._request.watch, None)
            self._open = None

    def _tell(self, request: FlushKeyWatch | CancelKeyWatch) -> None:
        if self._open is not None and request.watch in self._open[0].watches:
            self._open[0].tell(request)
