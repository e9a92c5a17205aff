"""One connection to the node, shared by all calls of one identity."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from msgspec import Raw
from msgspec.msgpack import Decoder, encode

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.upstream.answers import (
    Head,
    decode_answer,
    decode_head,
    decode_rejection,
)
from raftlock.gateways.etcd.upstream.view import ClusterView
from raftlock.replica.clients.frames import overloaded
from raftlock.transport.frames import FramedProtocol, frame
from raftlock_wire import limits
from raftlock_wire.answers import Answer, NamedValues, NoQuorum, Unknown, Welcome
from raftlock_wire.codec import array_header
from raftlock_wire.errors import FrameTooLarge
from raftlock_wire.keys import KeysWatched
from raftlock_wire.messages import TOKEN_EXPIRES_IN, Event
from raftlock_wire.requests import AckKeyEvents, Hello, NodeStatus, Request
from raftlock_wire.status import Status

REQUEST_SIZE_MAX = limits.FRAME_SIZE_MAX - len(array_header(limits.FRAME_MESSAGES_MAX))
UNSENT_SIZE_MAX = 8 << 20
"""Bytes that the node has not read yet, beyond which requests are answered OVERLOADED."""
_HELLO_ID = 1
_GOODBYE = Head(0, int(Event.GOODBYE))

_decode_frame = Decoder(list[Raw]).decode
_decode_leader = Decoder(int).decode
_decode_welcome = Decoder(Welcome).decode
_decode_watched = Decoder(KeysWatched).decode

type Connect = Callable[[Callable[[], Connection]], Awaitable[object]]


class Batch(NamedTuple):
    """The event of a watch."""

    watched: KeysWatched
    size: int
    """In bytes, as the node encoded it."""


class Connection(FramedProtocol):
    """Takes requests at once, and sends them as soon as the node has accepted its hello."""

    frame_size_max = limits.PEER_FRAME_SIZE_MAX

    def __init__(self, connect: Connect, key: str | None, view: ClusterView) -> None:
        super().__init__()
        self.is_closed = False
        self.used_s = 0.0
        """The time until which its latest request may be waited for."""
        self.watches: dict[int, asyncio.Future[Batch | None]] = {}
        """The open watches. Each gets its event, or None if the connection is lost."""
        self._loop = asyncio.get_running_loop()
        self._key = key
        self._view = view
        self._transport: asyncio.WriteTransport | None = None
        self._is_greeted = False
        self._opened_s = self._loop.time()
        self._token_ends_s = math.inf
        self._last_id = _HELLO_ID
        self._pending: dict[int, tuple[asyncio.Future[Answer], type[Request], float]] = {}
        """By request id: who waits, for the answer to what, and until when."""
        self._unsent: list[bytes] = []
        self._unsent_size = 0
        self._opening = self._loop.create_task(self._open(connect))

    @property
    def is_idle(self) -> bool:
        """Return whether closing it would disturb no call."""
        return not (self._pending or self.watches)

    @property
    def is_usable(self) -> bool:
        """Return whether it takes new requests. After its token has expired, they would end as UNKNOWN."""
        return not self.is_closed and self._loop.time() < self._token_ends_s

    def new_id(self) -> int:
        """Return a number that no request or watch of this connection has had."""
        self._last_id += 1
        return self._last_id

    def send(self, request: Request, until_s: float) -> asyncio.Future[Answer]:
        """Give a request its id and queue it. Without an answer by `until_s`, it is UNKNOWN.

        Raise RpcError if it does not fit into a frame.
        """
        answered: asyncio.Future[Answer] = self._loop.create_future()
        if (
            len(self._pending) >= limits.REQUESTS_PER_CONNECTION_MAX
            or self._unsent_size > UNSENT_SIZE_MAX
        ):
            answered.set_result(overloaded(0))
        else:
            self.tell(request)
            self._pending[request.id] = answered, type(request), until_s
            self.used_s = until_s
        return answered

    def tell(self, request: Request) -> None:
        """Queue a request whose answer does not matter."""
        request.id = self.new_id()
        encoded = encode(request)
        if len(encoded) > REQUEST_SIZE_MAX:
            raise Failure.TOO_LARGE.error()
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._unsent.append(encoded)
        self._unsent_size += len(encoded)

    def expire(self, now_s: float) -> None:
        """Answer UNKNOWN to the requests that have waited too long."""
        late = [number for number, (_, _, until_s) in self._pending.items() if until_s <= now_s]
        for number in late:
            _settle(self._pending.pop(number)[0], Unknown(id=number))

    def close(self, refusal: Answer | None = None) -> None:
        """Close it, and answer every request that waits."""
        self.is_closed = True
        self.discard_input()
        self._opening.cancel()
        if refusal is None:
            refusal = Unknown(id=0) if self._is_greeted else NoQuorum(id=0, why="no connection")
        for answered, _, _ in self._pending.values():
            _settle(answered, refusal)
        for watch in self.watches.values():
            _settle(watch, None)
        self._pending.clear()
        self.watches.clear()
        self._unsent.clear()
        if self._transport is not None:
            self._transport.abort()

    # Sending

    async def _open(self, connect: Connect) -> None:
        try:
            await connect(lambda: self)
        except OSError:
            self.close()

    def connection_made(self, transport: asyncio.WriteTransport) -> None:  # type: ignore[override]
        """Say hello."""
        self._transport = transport
        transport.set_write_buffer_limits(high=0)
        version = limits.PROTOCOL_VERSION
        hello = Hello(_HELLO_ID, version, version, None, self._key, "etcd gateway")
        transport.write(frame(encode([hello])))

    def _flush(self) -> None:
        """Send the requests of this iteration of the event loop, in as few frames as possible."""
        transport = self._transport
        if self.is_closed or transport is None or not self._is_greeted:
            return
        if transport.get_write_buffer_size():
            # They stay here, where they count towards the bound, until `resume_writing`.
            return
        unsent, self._unsent, self._unsent_size = self._unsent, [], 0
        if unsent and self._view.take_status_due():
            # It goes first, so that the term is known when the other answers come.
            status = NodeStatus(self.new_id())
            self._pending[status.id] = self._loop.create_future(), NodeStatus, self.used_s
            unsent.insert(0, encode(status))
        start = size = 0
        for end, encoded in enumerate(unsent):
            if size + len(encoded) > REQUEST_SIZE_MAX or end - start == limits.FRAME_MESSAGES_MAX:
                transport.write(_frame_of(unsent[start:end]))
                start, size = end, 0
            size += len(encoded)
        if unsent:
            transport.write(_frame_of(unsent[start:]))

    def resume_writing(self) -> None:
        """Send what has gathered while the node was not reading."""
        self._loop.call_soon(self._flush)

    # Receiving

    def frame_received(self, payload: bytes) -> None:
        """Hand each answer and event to whoever waits for it."""
        leader, *messages = _decode_frame(payload)
        leader_id = _decode_leader(leader)
        # The frame of a goodbye names no leader, whether or not there is one.
        if leader_id != self._view.leader and decode_head(messages[0]) != _GOODBYE:
            self._view.leader_is(leader_id)
        for message in messages:
            head = decode_head(message)
            if (pending := self._pending.get(head.id)) is not None:
                answered, asked, _ = pending
                answer = decode_answer(message, head.status, asked)
                del self._pending[head.id]
                if type(answer) is NamedValues:
                    self._view.status_is(answer)
                _settle(answered, answer)
            elif head.id == _HELLO_ID:
                self._greeted(head.status, message)
            elif head.id == 0 and head.status == Event.KEYS_WATCHED:
                self._watched(Batch(_decode_watched(message), len(message)))

    def _greeted(self, status: int, message: Raw) -> None:
        if status == Status.OK:
            self._is_greeted = True
            left_ms = _decode_welcome(message).limits.get(TOKEN_EXPIRES_IN, math.inf)
            self._token_ends_s = self._opened_s + left_ms / 1_000
            self._flush()
        else:
            self.close(decode_rejection(message) if status == Status.UNAUTHENTICATED else None)

    def _watched(self, batch: Batch) -> None:
        if batch.watched.wants_ack:
            self.tell(AckKeyEvents(0))
        if (watch := self.watches.pop(batch.watched.watch, None)) is not None:
            _settle(watch, batch)

    def frame_refused(self, error: FrameTooLarge) -> None:  # noqa: ARG002
        """Close the connection."""
        self.close()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        """Answer every request that waits."""
        self.close()


def _frame_of(requests: list[bytes]) -> bytes:
    return frame(array_header(len(requests)) + b"".join(requests))


def _settle[T](future: asyncio.Future[T], result: T) -> None:
    """Set the result, unless the call that waited for it was cancelled."""
    if not future.done():
        future.set_result(result)
