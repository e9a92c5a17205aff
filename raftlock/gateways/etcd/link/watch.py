"""Follows a range of keys by opening one of the node's one-shot watches after the other."""

import asyncio
from typing import Self

from msgspec.structs import replace

from raftlock.gateways.callers import Caller
from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link.client import KeyClient, Retry
from raftlock.gateways.etcd.rpc import Call
from raftlock.replica.watches.keys.watcher import encoded_size
from raftlock_wire.answers import Pushed
from raftlock_wire.keys import KeyEvent, KeysAnswer, KeysWatched, KeyWatchEnd
from raftlock_wire.requests import CancelKeyWatch, FlushKeyWatch, WatchKeys

WATCHES_PER_CALLER_MAX = 10_000
"""For one host and principal."""
REVISION_SIZE_MAX = 96 << 20
"""Of one watch's events. With more, its client's connection would be closed for the memory that it holds."""
OPEN_PATIENCE_US = 24 * 3_600_000_000
"""A node answers every attempt, and would refuse a second one on the same connection."""


class KeyWatch:
    """Holds at most one batch of events, and fetches the next only when asked. Leaving `with` cancels it."""

    def __init__(
        self,
        keys: KeyClient,
        call: Call,
        key: bytes,
        range_end: bytes,
        start: int,
        *,
        prev_kv: bool = False,
    ) -> None:
        self._keys = keys
        self._call = call
        self._request = WatchKeys(0, 0, key, range_end, start, prev_kv)
        self._counted: tuple[str, str] | None = None
        self._open: tuple[Caller, asyncio.Future[KeysWatched | None]] | None = None
        """Who has opened the node's watch, and its event, or None if the connection is lost."""
        self._wants_flush = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def open(self) -> int:
        """Start to watch, and return the node's present revision. Raise RpcError."""
        keys, call, request = self._keys, self._call, self._request
        caller = await keys.caller(call)
        if self._counted is None:
            if keys.watches[call.peer.host, caller.principal] >= WATCHES_PER_CALLER_MAX:
                raise Failure.TOO_MANY_WATCHES.error()
            self._counted = call.peer.host, caller.principal
            keys.watches[self._counted] += 1
        link, event = keys.link(), asyncio.get_running_loop().create_future()
        number = request.watch = link.last_watch = link.last_watch + 1

        def arrived(watched: Pushed | None) -> None:
            link.watches.pop(number, None)
            if isinstance(watched, KeysWatched):
                keys.view.heard(link, watched)
            if not event.done():
                event.set_result(watched)

        link.watches[number] = arrived
        try:
            answer = await keys.ask(
                replace(call, caller=caller),
                request,
                KeysAnswer,
                Retry.ENDLESS,
                patience_us=OPEN_PATIENCE_US,
            )
        except BaseException:
            self._cancel()
            raise
        self._open = caller, event
        if event.done() and event.result() is None:
            # The request was repeated on a later connection, where nobody listens for this number.
            self._cancel()
        elif self._wants_flush:
            self.flush()
        return answer.revision

    async def next(self) -> KeysWatched:
        """Wait for the next whole revisions. There are none after a flush, or if the watch is compacted.

        Raise RpcError. Without a leader it waits, unless the call requires one.
        """
        watched = await self._next_part()
        if not watched.next_skip:
            return watched
        # Thousands of watches may want this revision, so they hold none of it while they wait.
        self.rewind(watched.events[0].kv.mod_revision)
        del watched
        async with self._keys.joining:
            return await self._join_parts()

    async def _join_parts(self) -> KeysWatched:
        events: list[KeyEvent] = []
        size = 0
        while (part := await self._next_part()).end is None:
            events += part.events
            size += size_of(part)
            if size > REVISION_SIZE_MAX:
                raise Failure.REVISION_TOO_LARGE.error()
            if not part.next_skip:
                return replace(part, events=events)
        return part

    async def _next_part(self) -> KeysWatched:
        while True:
            while self._open is None:
                await self.open()
            watched = await self._keys.while_valid(self._call, *self._open)
            self._open = None
            if watched is None:
                continue
            self._request.start_revision, self._request.skip = watched.next_start, watched.next_skip
            if watched.end is KeyWatchEnd.FORBIDDEN:
                raise Failure.PERMISSION_DENIED.error()
            if watched.end is not KeyWatchEnd.CUT_OFF:
                self._wants_flush = False
                return watched
            if self._call.requires_leader:
                raise Failure.NO_LEADER.error()

    def rewind(self, revision: int) -> None:
        """Make `next` start again from a revision that it has just returned."""
        self._request.start_revision, self._request.skip = revision, 0

    def flush(self) -> None:
        """Make `next` return even if nothing has changed, which tells how far the watch has got."""
        self._wants_flush = True
        if self._open is not None and not self._open[1].done():
            self._keys.link().tell(FlushKeyWatch(0, self._request.watch))

    def close(self) -> None:
        """Stop watching. A task that waits in `open` or `next` must be cancelled too."""
        if self._open is not None and (self._open[1].cancelled() or not self._open[1].done()):
            self._cancel()
        if (counted := self._counted) is not None:
            self._counted, watches = None, self._keys.watches
            watches[counted] -= 1
            if not watches[counted]:
                del watches[counted]

    def _cancel(self) -> None:
        self._open, link = None, self._keys.link()
        link.watches.pop(self._request.watch, None)
        link.tell(CancelKeyWatch(0, self._request.watch))


def size_of(watched: KeysWatched) -> int:
    """Return an upper bound of the events' bytes in a message."""
    return sum(map(encoded_size, watched.events))
