"""One asyncio connection to a node: framing, the hello, and a one-off status request."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable, Iterator, Sequence
from typing import Any, cast

from msgspec import ValidationError, convert

from raftlock.client.arguments import host_and_port
from raftlock.client.core.core import HELLO_ID, ClientSession
from raftlock.client.core.retry import Request
from raftlock.client.deferred import values
from raftlock.client.errors import Unavailable, refusal_of
from raftlock.transport.dialer import Dialer
from raftlock.transport.tls import why_of
from raftlock_wire import limits
from raftlock_wire.answers import Answer, Goodbye, NamedValues, Welcome
from raftlock_wire.errors import WireError
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from raftlock_wire.reading import details_of, id_of, read_answer, read_event, read_frame
from raftlock_wire.status import Status

CONNECT_TIMEOUT_S = 2.0
ANSWER_SIZE_MAX = 64 << 20
NO_CLIENT_PORT = "this is not a raftlock client port"
"""The error for a reply that is no frame. An HTTP server's "HTTP" reads as a huge frame size."""
CLOSED = "it closed the connection (check that this is the client port, 7401 by default, and whether it requires TLS or a client certificate)"


def why_unreached(error: OSError) -> str:
    """Describe a failure to connect or to complete the hello."""
    # A peer that closes a connection with unread data causes a reset.
    return CLOSED if isinstance(error, ConnectionResetError | BrokenPipeError) else why_of(error)


def check_hello(answer: Answer) -> Welcome:
    """Return an accepted hello's answer. Raise Unauthenticated for a rejected API key, or Unavailable."""
    if isinstance(answer, Welcome):
        return answer
    if answer.status == Status.UNAUTHENTICATED:
        raise refusal_of(answer)
    raise Unavailable(f"it refused the handshake: {': '.join(map(str, details_of(answer)))}")


class Connection(asyncio.Protocol):
    """The first frame resolves `hello`, and every later frame is passed to `received`."""

    def __init__(self, received: Callable[[bytes], None], greeting: Request | None = None) -> None:
        loop = asyncio.get_running_loop()
        self.received = received
        self.on_activity: Callable[[], None] | None = None
        """Is called once, when data next arrives or the connection is lost."""
        self._greeting = greeting or ClientSession.hello("raftlock-python")
        self._buffer = bytearray()
        self._transport: asyncio.Transport | None = None
        self.hello: asyncio.Future[Answer] = loop.create_future()
        self.lost: asyncio.Future[None] = loop.create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the hello."""
        self._transport = cast("asyncio.Transport", transport)
        sock = transport.get_extra_info("socket")
        if sock is not None and sock.family != socket.AF_UNIX:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._transport.write(framed([self._greeting]))

    def connection_lost(self, exc: Exception | None) -> None:
        """Resolve `lost`, and fail `hello` if it is still pending."""
        self._transport = None
        if not self.lost.done():
            self.lost.set_result(None)
        self._notify_activity()
        if not self.hello.done():
            self.hello.set_exception(exc or ConnectionResetError("the node closed the connection"))
            # Nobody waits for it if the attempt was cancelled, and asyncio would log that.
            self.hello.exception()

    def data_received(self, data: bytes) -> None:
        """Handle the complete frames, and buffer the rest."""
        self._notify_activity()
        buffer = self._buffer
        buffer += data
        start = 0
        while len(buffer) - start >= limits.FRAME_HEADER_SIZE:
            size = int.from_bytes(buffer[start : start + limits.FRAME_HEADER_SIZE], "big")
            after = start + limits.FRAME_HEADER_SIZE + size
            if size > ANSWER_SIZE_MAX:
                if not self.hello.done():
                    self.hello.set_exception(Unavailable(NO_CLIENT_PORT))
                self.close()
                return
            if after > len(buffer):
                break
            self._frame(bytes(buffer[start + limits.FRAME_HEADER_SIZE : after]))
            start = after
        del buffer[:start]

    def _notify_activity(self) -> None:
        if (on_activity := self.on_activity) is not None:
            self.on_activity = None
            on_activity()

    @property
    def partial_size(self) -> int:
        """The number of bytes received of an incomplete frame."""
        return len(self._buffer)

    def _frame(self, payload: bytes) -> None:
        if self.hello.done():
            try:
                self.received(payload)
            except WireError:
                # What follows a malformed frame is not to be trusted either.
                self.received = lambda _: None
                self.abort()
            return
        try:
            self.hello.set_result(_hello_answer(payload))
        except Unavailable as error:
            self.hello.set_exception(error)

    def encode(self, messages: Sequence[Any]) -> bytes:
        """Return one frame of the core's outbox."""
        return framed(messages)

    def send(self, messages: Sequence[Any]) -> None:
        """Send messages. If the connection is lost they are dropped, and the core retries."""
        # uvloop raises on a write after the connection is lost but before `connection_lost`.
        if self._transport is not None and not self._transport.is_closing():
            self._transport.writelines(frames(messages, self.encode))

    def abort(self) -> None:
        """Close the connection without flushing or a TLS shutdown."""
        if self._transport is not None:
            self._transport.abort()

    def close(self) -> None:
        """Close the connection gracefully."""
        if self._transport is not None:
            self._transport.close()
        # Nobody awaits the hello any more, and asyncio would log its error as never retrieved.
        self.hello.cancel()
        if not self.hello.cancelled():
            self.hello.exception()


def answer_in(payload: bytes, code: int, request_id: int) -> Answer | Goodbye | None:
    """Return a frame's answer to a request, or an earlier GOODBYE. Raise Unavailable if it is malformed."""
    try:
        for message in read_frame(payload, trusted=False)[1]:
            if id_of(message) == request_id:
                return read_answer(code, message)
            if not id_of(message) and isinstance(event := read_event(message), Goodbye):
                return event
    except WireError as error:
        raise Unavailable(NO_CLIENT_PORT) from error
    return None


def _hello_answer(payload: bytes) -> Answer:
    """Return the response to the hello. Raise Unavailable for a GOODBYE or anything malformed."""
    answer = answer_in(payload, Op.HELLO, HELLO_ID)
    if isinstance(answer, Goodbye):
        raise Unavailable(f"the node closed the connection: {answer.text}")
    if answer is None:
        raise Unavailable(NO_CLIENT_PORT)
    return answer


async def fetch_status(
    address: str,
    *,
    timeout: float = CONNECT_TIMEOUT_S,  # noqa: ASYNC109 - divided among the addresses
    tls: ssl.SSLContext | None = None,
    access_key: str | None = None,
) -> values.NodeStatus:
    """Fetch one node's status on a new connection. Raise OSError, TimeoutError or Unavailable.

    The timeout is divided among the name's addresses, so that one that accepts the connection and
    stays silent does not hide the others.
    """
    host_and_port(address)
    dialer = Dialer()
    async with asyncio.timeout(timeout):
        count = len(await dialer.addresses(address))
        for _ in range(count - 1):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(CONNECT_TIMEOUT_S, timeout / count)):
                    return await _status(dialer, address, tls, access_key)
        return await _status(dialer, address, tls, access_key)


async def _status(
    dialer: Dialer, address: str, tls: ssl.SSLContext | None, access_key: str | None
) -> values.NodeStatus:
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    transport = await dialer.connect(lambda: protocol, address, tls)
    writer = asyncio.StreamWriter(cast("asyncio.Transport", transport), protocol, reader, loop)
    try:
        for request in (
            ClientSession.hello("raftlock-status", access_key),
            (int(Op.NODE_STATUS), 2),
        ):
            writer.write(framed([request]))
        while True:
            size = int.from_bytes(await reader.readexactly(limits.FRAME_HEADER_SIZE), "big")
            if size > ANSWER_SIZE_MAX:
                raise Unavailable(NO_CLIENT_PORT)
            match answer_in(await reader.readexactly(size), Op.NODE_STATUS, 2):
                case NamedValues(values=found):
                    return convert(found, values.NodeStatus)
                case Goodbye(text=text):
                    raise Unavailable(text)
                case Answer(status=status):
                    raise Unavailable(f"it refused the status request: {Status(status).name}")
    except (asyncio.IncompleteReadError, ConnectionResetError, BrokenPipeError) as error:
        raise Unavailable(f"{address}: {CLOSED}") from error
    except (Unavailable, ValidationError) as error:
        raise Unavailable(f"{address}: {error}") from error
    finally:
        # Abort, because the caller's loop may stop before a graceful close could finish.
        cast("asyncio.Transport", transport).abort()


def framed(messages: Sequence[Any]) -> bytes:
    """Encode an array as one frame."""
    payload = pack_own(messages)
    return len(payload).to_bytes(limits.FRAME_HEADER_SIZE, "big") + payload


def frames(
    messages: Sequence[Any], encode: Callable[[Sequence[Any]], bytes] = framed
) -> Iterator[bytes]:
    """Yield the messages as frames, halving any batch that exceeds a frame's count or size limit."""
    if len(messages) <= limits.FRAME_MESSAGES_MAX:
        frame = encode(messages)
        if len(frame) <= limits.FRAME_HEADER_SIZE + limits.FRAME_SIZE_MAX or len(messages) == 1:
            yield frame
            return
    half = len(messages) // 2
    yield from frames(messages[:half], encode)
    yield from frames(messages[half:], encode)
