"""GET /api/v1/watch: a watch as server-sent events."""

import asyncio
import contextlib
import itertools
import json
from collections.abc import Iterator
from typing import Any

from raftlock.gateways.backend import Backend
from raftlock.gateways.callers import Caller, InvalidCredentials
from raftlock.gateways.cluster.watch import DISCONNECTED
from raftlock.gateways.core.errors import Overloaded, WatchClosed
from raftlock.gateways.http import views
from raftlock.gateways.http.callers import caller_of
from raftlock.gateways.http.endpoints.locks import NO_STORE
from raftlock.gateways.http.parsing import queries
from raftlock.gateways.http.routes import Routes
from raftlock.gateways.merge.watch import Cursors, MergedBatch, MergedWatch
from raftlock.gateways.net.http1 import Request, header_lines
from raftlock_wire import limits
from raftlock_wire.watching import Kind

PATH = "/api/v1/watch"
GONE, CLOSED = "gone", "closed"
"""The events that only HTTP has."""
RECONNECT_MS = 1_000
EVENTS_AT_ONCE = 100
"""Events that are encoded in one iteration of the event loop, over all streams: about a millisecond."""
HEADERS = {
    **NO_STORE,
    "Content-Type": "text/event-stream",
    # nginx would otherwise hold events back until its buffer is full.
    "X-Accel-Buffering": "no",
}


class WatchHandler:
    """The node's event streams."""

    def __init__(self, backend: Backend, *, watches_max: int) -> None:
        self._watches_max = watches_max
        self._router = backend.router
        self._authenticator = backend.authenticator
        self._open = 0
        self._encoding = asyncio.Lock()

    def add_to(self, routes: Routes) -> None:
        """Add the route."""
        routes.add(("GET",), PATH, self.watch)

    async def watch(self, request: Request) -> None:
        """GET …?resource=&prefix=&after=&shard=."""
        query = queries.query_of(request.query)
        wanted = queries.watch(query, request.header(b"last-event-id"))
        router, caller = self._router, await caller_of(request)
        only = queries.shard(query, router.count)
        if only is None and not wanted.prefix:
            only = router.number_of(wanted.name)
        watch = MergedWatch(router, router.covering(wanted.name, only=only), wanted, caller)
        if self._open >= self._watches_max:
            why = f"{self._open} watches are open on {router.title}, which is its limit over HTTP"
            raise Overloaded(unknown=False, why=why, retry_after_ms=RECONNECT_MS)
        self._open += 1
        try:
            with contextlib.closing(watch):
                await watch.open()
                await self._stream(request, watch, caller)
        finally:
            self._open -= 1

    async def _stream(self, request: Request, watch: MergedWatch, caller: Caller) -> None:
        request.keep_alive = False
        request.begin(200, header_lines(HEADERS))
        try:
            await _write(request, f"retry: {RECONNECT_MS}\n\n")
            try:
                async with self._authenticator.while_valid(caller):
                    while True:
                        await self._send(request, events_of(await watch.next_batch(), watch))
            except (WatchClosed, InvalidCredentials) as closed:
                cause = closed.cause if isinstance(closed, WatchClosed) else DISCONNECTED
                await _write(request, event(CLOSED, {"cause": cause, "detail": closed.why}))
            request.end()
        except TimeoutError:
            # A graceful close would wait for a reader that has stopped reading.
            request.connection.transport.abort()

    async def _send(self, request: Request, events: Iterator[str]) -> None:
        while True:
            # Streams take turns. If all encoded a large batch at once, renewals would have to wait.
            async with self._encoding:
                await asyncio.sleep(0)
                some = list(itertools.islice(events, EVENTS_AT_ONCE))
            if some:
                await _write(request, "".join(some))
            if len(some) < EVENTS_AT_ONCE:
                return


async def _write(request: Request, text: str) -> None:
    async with asyncio.timeout(limits.UNREAD_MS / 1_000):
        await request.send(text.encode())


def events_of(batch: MergedBatch, watch: MergedWatch) -> Iterator[str]:
    """Yield the events of a batch, or a heartbeat if it has none."""
    if batch.reset:
        # The reader now forgets its holders, so it must not resume from its last cursor.
        yield event(Kind.RESET, {"cause": batch.reset}, queries.FROM_THE_HOLDERS)
    for change in batch.changes:
        if batch.builds_holders:
            yield event(GONE if change.kind == Kind.ENDED else Kind.HOLDER, views.change(change))
        else:
            yield event(change.kind, views.change(change), _id_of(watch.cursors_after(change)))
    if batch.builds_holders and batch.cursors:
        yield event(Kind.SYNCED, {}, _id_of(batch.cursors))
    elif not batch.changes:
        # An ID without data advances the reader's cursor, and is not dispatched.
        yield f": alive\nid: {_id_of(batch.cursors)}\n\n" if batch.cursors else ": alive\n\n"


def _id_of(cursors: Cursors) -> str:
    return queries.BETWEEN_SHARDS.join(map(str, cursors))


def event(kind: str, data: dict[str, Any], resume_from: str | None = None) -> str:
    """Return one event. Its JSON is a line of ASCII, so a user's text cannot begin another field."""
    id_line = "" if resume_from is None else f"id: {resume_from}\n"
    return f"event: {kind}\n{id_line}data: {json.dumps({'kind': kind, **data})}\n\n"
