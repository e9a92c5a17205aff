"""The Watch service. Clients resume from a header's revision, so it never runs ahead of the events sent."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Sequence

from raftlock.gateways.etcd.errors import Failure, call_tasks
from raftlock.gateways.etcd.link.client import NOTHING, KeyClient, Retry
from raftlock.gateways.etcd.link.watch import KeyWatch, size_of
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, Code, RpcError, Stream
from raftlock.gateways.etcd.services.operations import check
from raftlock.gateways.etcd.services.responses import Headers, fill_kv
from raftlock.replica.watches.keys.watcher import encoded_size
from raftlock_wire import limits
from raftlock_wire.keys import NO_END, KeyEvent, KeysWatched

WATCHES_PER_STREAM_MAX = 4_096
HELD_SIZE_MAX = 256 << 10
"""Bytes of events that wait while a client is behind in reading. Further ones are fetched again later."""
FRAGMENT_SIZE = 3 << 19
"""A watch with `fragment` gets no larger response, unless that has a single event. gRPC clients take 4 MiB by default."""
COMPACTED_KEPT_MAX = 64
"""Compacted watches whose cancel request is still answered, as etcd does."""
PROGRESS_NOTIFY_S = 600.0
PROGRESS_TIMEOUT_S = 5.0
"""Like etcd, the gateway does not answer a progress request for watches that stay behind."""
PROGRESS_PAUSE_S = 0.005
NO_WATCH = -1

EMPTY_RANGE = "mvcc: watcher range is empty"
DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"

type _Stream = Stream[pb.WatchRequest, pb.WatchResponse]


class WatchService:
    """Serves watches from the events that the link's node has applied."""

    def __init__(self, keys: KeyClient, headers: Headers) -> None:
        self.keys = keys
        self.headers = headers
        self.count = 0
        """Watches of all streams. The node does not count those whose client is behind."""

    async def watch(self, call: Call, stream: _Stream) -> None:
        """Serve one stream, which goes on after the client has half-closed it."""
        async with call_tasks() as tasks:
            watches = _Watches(self, call, stream, tasks)
            try:
                async for request in stream:
                    match request.WhichOneof("request_union"):
                        case "create_request":
                            await watches.create(request.create_request)
                        case "cancel_request":
                            await watches.cancel(request.cancel_request.watch_id)
                        case "progress_request":
                            await watches.report_progress()
                await asyncio.Future()
            finally:
                watches.close()


class _Watch:
    """One watch of a stream."""

    def __init__(self, watch_id: int, request: pb.WatchCreateRequest, source: KeyWatch) -> None:
        self.id = watch_id
        self.source = source
        self.wants_puts = pb.WatchCreateRequest.NOPUT not in request.filters
        self.wants_deletes = pb.WatchCreateRequest.NODELETE not in request.filters
        self.wants_fragments = request.fragment
        self.position = 0
        """Every event up to this revision has been sent."""
        self.moved = asyncio.Event()
        """Set when a batch has been handled, or the watch has ended."""
        self.is_quiet = False
        """Whether it is to be told its progress, because nothing was sent for a long time."""
        self.task: asyncio.Task[None] | None = None
        self._notifying: asyncio.TimerHandle | None = None
        self._wants_progress = request.progress_notify

    def wanted(self, events: Sequence[KeyEvent]) -> list[KeyEvent]:
        """Return the events that pass its filters."""
        return [
            one for one in events if (self.wants_puts if one.kv.version else self.wants_deletes)
        ]

    def notified(self) -> None:
        """Record that the client has heard of this watch."""
        self.is_quiet = False
        if self._wants_progress:
            if self._notifying is not None:
                self._notifying.cancel()
            self._notifying = asyncio.get_running_loop().call_later(PROGRESS_NOTIFY_S, self._notify)

    def _notify(self) -> None:
        self.is_quiet = True
        self.source.flush()

    def close(self) -> None:
        """Stop watching."""
        self.source.close()
        self.moved.set()
        if self._notifying is not None:
            self._notifying.cancel()
        if self.task is not None and self.task is not asyncio.current_task():
            self.task.cancel()


class _Watches:
    """The watches of one stream. Its requests are handled one at a time, so are answered in order."""

    def __init__(
        self, service: WatchService, call: Call, stream: _Stream, tasks: asyncio.TaskGroup
    ) -> None:
        self._service = service
        self._keys = service.keys
        self._headers = service.headers
        self._call = call
        self._stream = stream
        self._tasks = tasks
        self._watches: dict[int, _Watch] = {}
        self._compacted: deque[int] = deque(maxlen=COMPACTED_KEPT_MAX)
        self._next_id = 0
        self._sending = asyncio.Lock()
        """A watch holds it while the client is behind in reading."""
        self._held_size = 0
        self._last_event = 0
        """The highest revision of any event sent."""

    def close(self) -> None:
        """End all watches."""
        for watch in list(self._watches.values()):
            self._remove(watch)

    def _remove(self, watch: _Watch) -> None:
        if self._watches.pop(watch.id, None) is not None:
            self._service.count -= 1
            watch.close()

    # Requests

    async def create(self, request: pb.WatchCreateRequest) -> None:
        """Answer with `created`, and with `canceled` too if the watch is refused."""
        key, range_end, start = request.key or b"\0", request.range_end, request.start_revision
        if range_end not in (b"", NO_END) and key >= range_end:
            return await self._refuse(EMPTY_RANGE)
        if request.watch_id and self._is_taken(request.watch_id):
            return await self._refuse(DUPLICATE_ID)
        try:
            check(key, range_end)
            if not set(request.filters) <= set(pb.WatchCreateRequest.FilterType.values()):
                raise Failure.INVALID_FILTER.error()
            # This node may not yet have applied a write that the client has seen succeed.
            start = start or await self._present_revision() + 1
            watch, revision = await self._open(request, key, start)
        except RpcError as error:
            if error.code is Code.UNAVAILABLE:
                raise
            return await self._refuse(_reason(error))
        if not request.watch_id:
            self._next_id = watch.id + 1
        watch.position = max(0, min(revision, start - 1)) if request.start_revision else start - 1
        header = self._headers.at(watch.position)
        # The task first runs after `created` is queued.
        watch.task = self._tasks.create_task(self._follow(watch))
        await self._stream.send(pb.WatchResponse(header=header, watch_id=watch.id, created=True))
        return None

    async def _open(
        self, request: pb.WatchCreateRequest, key: bytes, start: int
    ) -> tuple[_Watch, int]:
        """Add a watch, and return it with the node's revision. Raise RpcError."""
        if (
            len(self._watches) >= WATCHES_PER_STREAM_MAX
            or self._service.count >= limits.KEY_WATCHES_MAX
        ):
            raise Failure.TOO_MANY_WATCHES.error()
        while self._is_taken(self._next_id) and not request.watch_id:
            self._next_id += 1
        source = KeyWatch(
            self._keys, self._call, key, request.range_end, start, prev_kv=request.prev_kv
        )
        watch = _Watch(request.watch_id or self._next_id, request, source)
        self._watches[watch.id] = watch
        self._service.count += 1
        try:
            return watch, await source.open()
        except RpcError:
            self._remove(watch)
            raise

    def _is_taken(self, watch_id: int) -> bool:
        return watch_id in self._watches or watch_id in self._compacted

    async def _present_revision(self) -> int:
        return (await self._keys.read(self._call, NOTHING, Retry.ENDLESS)).revision

    async def _refuse(self, reason: str) -> None:
        response = self._canceled(NO_WATCH, reason)
        response.created = True
        await self._stream.send(response)

    def _canceled(self, watch_id: int, reason: str = "") -> pb.WatchResponse:
        return pb.WatchResponse(
            header=self._headers.latest(), watch_id=watch_id, canceled=True, cancel_reason=reason
        )

    async def cancel(self, watch_id: int) -> None:
        """End a watch. An unknown id gets no answer."""
        if watch_id in self._watches:
            self._remove(self._watches[watch_id])
        elif watch_id in self._compacted:
            self._compacted.remove(watch_id)
        else:
            return
        await self._stream.send(self._canceled(watch_id))

    async def report_progress(self) -> None:
        """Tell a revision that all watches have reached, and that none has passed with an event.

        Clients resume every watch from it, so a lower one would repeat events.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PROGRESS_TIMEOUT_S):
                revision, pause_s = await self._present_revision(), 0.0
                while behind := self._behind(revision := max(revision, self._last_event)):
                    await asyncio.sleep(pause_s)
                    await self._flush(behind)
                    pause_s = PROGRESS_PAUSE_S
            header = self._headers.at(revision)
            await self._stream.send(pb.WatchResponse(header=header, watch_id=NO_WATCH))

    def _behind(self, revision: int) -> list[_Watch]:
        return [watch for watch in self._watches.values() if watch.position < revision]

    async def _flush(self, watches: Sequence[_Watch]) -> None:
        watches = [watch for watch in watches if watch.id in self._watches]
        for watch in watches:
            watch.moved.clear()
            watch.source.flush()
        for watch in watches:
            await watch.moved.wait()

    # Events

    async def _follow(self, watch: _Watch) -> None:
        watch.notified()
        try:
            while watch.id in self._watches:
                await self._forward_next(watch)
        except RpcError as error:
            if error.code is Code.UNAVAILABLE:
                raise
            self._remove(watch)
            await self._stream.send(self._canceled(watch.id, _reason(error)))

    async def _forward_next(self, watch: _Watch) -> None:
        """Send one batch, once the client has read the earlier ones."""
        watched: KeysWatched | None = await watch.source.next()
        assert watched is not None
        size = size_of(watched)
        if self._sending.locked() and watched.events and self._held_size + size > HELD_SIZE_MAX:
            watch.source.rewind(watched.events[0].kv.mod_revision)
            watched, size = None, 0
        self._held_size += size
        try:
            async with self._sending:
                watched = watched or await watch.source.next()
                responses, watched = self._responses(watch, watched), None
                if responses:
                    # Together, since Go's client forgets earlier fragments if anything comes between.
                    await self._stream.send(*responses)
        finally:
            self._held_size -= size

    def _responses(self, watch: _Watch, watched: KeysWatched) -> list[pb.WatchResponse]:
        """Return what to send for a batch, if anything, and count it as sent."""
        if watched.end is not None:
            self._remove(watch)
            self._compacted.append(watch.id)
            response = pb.WatchResponse(header=self._headers.at(0), watch_id=watch.id)
            response.canceled, response.compact_revision = True, watched.floor
            return [response]
        watch.position = max(watch.position, watched.revision)
        watch.moved.set()
        events = watch.wanted(watched.events)
        if not (events or watch.is_quiet):
            return []
        watch.notified()
        if events:
            self._last_event = max(self._last_event, events[-1].kv.mod_revision)
        header = self._headers.at(watch.position)
        parts = _fragments(events) if watch.wants_fragments else [events]
        return [_response(header, watch.id, part, fragment=part is not parts[-1]) for part in parts]


def _fragments(events: Sequence[KeyEvent]) -> list[list[KeyEvent]]:
    parts: list[list[KeyEvent]] = [[]]
    room = FRAGMENT_SIZE
    for event in events:
        size = encoded_size(event)
        if size > room and parts[-1]:
            parts.append([])
            room = FRAGMENT_SIZE
        parts[-1].append(event)
        room -= size
    return parts


def _response(
    header: pb.ResponseHeader, watch_id: int, events: Sequence[KeyEvent], *, fragment: bool
) -> pb.WatchResponse:
    response = pb.WatchResponse(header=header, watch_id=watch_id, fragment=fragment)
    for event in events:
        message = response.events.add()
        fill_kv(message.kv, event.kv)
        if not event.kv.version:
            message.type = pb.Event.DELETE
        if event.previous is not None:
            fill_kv(message.prev_kv, event.previous)
    return response


def _reason(error: RpcError) -> str:
    """Word an error as Go does. Clients look for these texts to know when to authenticate again."""
    return f"rpc error: code = {error.code.name.title().replace('_', '')} desc = {error.text}"
