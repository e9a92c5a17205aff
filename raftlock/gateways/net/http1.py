"""An HTTP/1.1 server's side of a connection: it serves one request at a time, and bounds what it buffers both ways."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping
from email.utils import formatdate
from functools import lru_cache, partial
from http.client import responses

from msgspec import Struct

from raftlock.gateways.net.guard import Guard, Guarded
from raftlock.gateways.net.parser import Message, Parser
from raftlock_wire.limits import HTTP_HEADER_TIMEOUT_S, HTTP_IDLE_TIMEOUT_S

PARSE_SIZE_PER_TURN = 16 << 10
"""What one connection may have parsed in one iteration of the event loop."""
READ_AHEAD_SIZE_MAX = 64 << 10
"""Reading pauses at this much unparsed input, and parsing at this much unread body."""
PAUSE_S_MAX = 1.0
"""A hang-up cannot be noticed while reading is paused. So after this time the pipelined requests that a waiting one
holds up are discarded, and its response closes the connection."""
_WAITING_REQUEST_SIZE = 1 << 10
_NOT_MODIFIED = 304


class BadBody(Exception):
    """A request's body is malformed or late."""


class BodyTooLarge(Exception):
    """A request's body is larger than its reader allows."""


class Response(Struct):
    """A whole response. Its headers come from `header_lines`."""

    status: int
    headers: bytes
    body: bytes = b""


def header_lines(headers: Mapping[str, str]) -> bytes:
    """Encode headers. Raise ValueError for one that is not a line of printable ASCII."""
    lines = [f"{name}: {value}" for name, value in headers.items()]
    if not all(map(str.isprintable, lines)):
        raise ValueError("a response header contains a control character")
    return "\r\n".join([*lines, ""]).encode("ascii")


@lru_cache(maxsize=32)
def _first_lines(status: int, is_1_1: bool, now_s: int) -> bytes:
    date = formatdate(now_s, usegmt=True)
    return f"HTTP/1.{is_1_1:d} {status} {responses.get(status, '')}\r\nDate: {date}\r\n".encode()


class Request(Message, kw_only=True):
    """A request that is being served, by `respond` or by `begin`, `send` and `end`. After a hang-up these do nothing."""

    connection: Connection
    on_hang_up: Callable[[], object] | None = None
    """Called if the connection is closed or half-closed before the response has ended."""
    added_headers: bytes = b""
    """Header lines for whichever response it gets."""
    status: int = 0
    """That of the response, once it has begun."""
    _is_chunked: bool = False
    _has_continued: bool = False
    _arrival: asyncio.Future[None] | None = None

    @property
    def is_open(self) -> bool:
        """Return whether a response that is written before the next `await` goes to an open connection."""
        return not self.connection.transport.is_closing()

    async def read(self) -> bytes:
        """Return more of the body, or b"" at its end. Raise BadBody."""
        while not self.body and not self.is_complete:
            if self.error:
                raise BadBody(self.error)
            if not self.status and self._awaits_continue():
                self._has_continued = True
                self._write(b"HTTP/1.1 100 Continue\r\n\r\n")
            self._arrival = asyncio.get_running_loop().create_future()
            await self._arrival
        data = bytes(self.body)
        self.body.clear()
        self.connection.advance_soon()
        return data

    async def read_all(self, size_max: int) -> bytes:
        """Return the whole body. Raise BadBody or BodyTooLarge."""
        if self.is_complete and len(self.body) <= size_max:
            return bytes(self.body)
        # As a float, because int() refuses thousands of leading zeros.
        if float(self.headers.get(b"content-length", 0)) > size_max:
            raise BodyTooLarge
        self.connection.guard.set_deadline(HTTP_HEADER_TIMEOUT_S, self._time_out)
        body = bytearray()
        while data := await self.read():
            body += data
            if len(body) > size_max:
                raise BodyTooLarge
        return bytes(body)

    def wake_reader(self) -> None:
        """Let `read` see what has changed."""
        if self._arrival is not None and not self._arrival.done():
            self._arrival.set_result(None)

    def _time_out(self) -> None:
        self.error = f"it was not received within {HTTP_HEADER_TIMEOUT_S} s"
        self.keep_alive = False
        self.wake_reader()

    def _awaits_continue(self) -> bool:
        expects = self.is_1_1 and self.headers.get(b"expect", b"").lower() == b"100-continue"
        return expects and not self._has_continued

    def respond(self, response: Response) -> None:
        """Send a whole response."""
        head = self._head(response.status, response.headers, len(response.body))
        self._write(head if self.method == "HEAD" else head + response.body)
        self.end()

    def begin(self, status: int, headers: bytes, size: int | None = None) -> None:
        """Begin a response whose body follows in parts."""
        if size is None:
            self._is_chunked = self.is_1_1
            self.keep_alive &= self.is_1_1
            headers += b"Transfer-Encoding: chunked\r\n" * self.is_1_1
        # A stream's request need never be complete.
        self.connection.guard.protect()
        self._write(self._head(status, headers, size))

    async def send(self, data: bytes) -> None:
        """Send part of the body, and wait while the client is behind in reading."""
        if data:
            self._write(b"%x\r\n%b\r\n" % (len(data), data) if self._is_chunked else data)
        await self.connection.writable.wait()

    def end(self) -> None:
        """End the response."""
        if self._is_chunked:
            self._write(b"0\r\n\r\n")
        self.is_answered, self.on_hang_up = True, None
        self.connection.answered(self)

    def _head(self, status: int, headers: bytes, size: int | None) -> bytes:
        self.status = status
        if not self.is_complete and self._awaits_continue():
            # The client may send the body or not, so the start of its next request would be ambiguous.
            self.keep_alive = False
        if not (self.keep_alive and self.is_1_1):
            headers += b"Connection: %b\r\n" % (b"keep-alive" if self.keep_alive else b"close")
        first = _first_lines(status, self.is_1_1, int(time.time()))
        if size is None or status == _NOT_MODIFIED:
            return b"%b%b%b\r\n" % (first, headers, self.added_headers)
        return b"%b%b%bContent-Length: %d\r\n\r\n" % (first, headers, self.added_headers, size)

    def _write(self, data: bytes) -> None:
        if not (transport := self.connection.transport).is_closing():
            transport.write(data)


class Connection(Guarded):
    """Passes each request to `serve`, once the one before it is answered and the client has caught up in reading."""

    may_idle = False
    """Whether it stays open between requests until it is evicted or its host falls silent."""

    def __init__(self, guard: Guard) -> None:
        super().__init__(guard)
        self._parser: Parser[Request] = Parser(partial(Request, connection=self))
        self._unparsed = b""
        self._current: Request | None = None
        self.writable = asyncio.Event()
        self.writable.set()
        self._discards = self._is_paused = self._times_headers = self._advance_is_due = False

    def serve(self, request: Request) -> None:
        """Begin to answer a request, which is malformed if it has an `error`. Its body may be incomplete."""
        raise NotImplementedError

    def input_size(self) -> int:
        """Return about how many bytes are held for input that nobody has read."""
        parser = self._parser
        size = len(self._unparsed) + parser.head_size + len(parser.waiting) * _WAITING_REQUEST_SIZE
        return size + (len(self._current.body) if self._current else 0)

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        if not self._discards:
            self._unparsed += data
            self._advance()

    def advance_soon(self) -> None:
        """Go on with the pending input, after other connections have had a turn."""
        if (self._unparsed or self._parser.waiting) and not self._advance_is_due:
            self._advance_is_due = True
            asyncio.get_running_loop().call_soon(self._advance_now)

    def _advance_now(self) -> None:
        self._advance_is_due = False
        self._advance()

    def _advance(self) -> None:
        parser = self._parser
        if self._unparsed and self._may_parse():
            self._parse()
        if self._current is None and parser.waiting:
            if self.writable.is_set():
                self._start(parser.waiting.popleft())
        elif parser.head_size and not (
            self._current or parser.reading or self._times_headers or self._discards
        ):
            # A request's first bytes start the timeout, and later ones do not extend it.
            self._times_headers = True
            self.guard.expect_headers()
        if self._unparsed or self._is_paused:
            self._regulate()

    def _may_parse(self) -> bool:
        reading = self._parser.reading
        return not (self._parser.waiting or (reading and len(reading.body) >= READ_AHEAD_SIZE_MAX))

    def _parse(self) -> None:
        data, reading = self._unparsed, self._parser.reading
        self._unparsed = self._parser.feed(data[:PARSE_SIZE_PER_TURN]) + data[PARSE_SIZE_PER_TURN:]
        if self._parser.failed:
            self._discard_input()
        if reading is None:
            return
        reading.wake_reader()
        if reading.is_answered and (reading.is_complete or reading.error):
            self._after(reading)
        elif reading.is_complete:
            self.guard.on_deadline = None
            self.guard.protect()

    def _start(self, request: Request) -> None:
        self._current, self._times_headers, self.guard.on_deadline = request, False, None
        if request.is_complete:
            self.guard.protect()
        self.serve(request)

    def _regulate(self) -> None:
        """Pause or resume reading."""
        if self._may_parse():
            self.advance_soon()
        is_full = len(self._unparsed) >= READ_AHEAD_SIZE_MAX
        if is_full != self._is_paused and not self.transport.is_closing():
            self._is_paused = is_full
            (self.transport.pause_reading if is_full else self.transport.resume_reading)()
        if self._current and self._current.is_complete:
            self.guard.on_deadline = None
            if is_full:
                self.guard.set_deadline(PAUSE_S_MAX, self._take_no_more)

    def _discard_input(self) -> None:
        self._discards, self._unparsed = True, b""
        self._regulate()

    def _take_no_more(self) -> None:
        self._parser.waiting.clear()
        self._discard_input()
        if self._current is not None:
            self._current.keep_alive = False

    def answered(self, request: Request) -> None:
        """Go on after the end of a response."""
        if request is self._current:
            self._current = None
            request.body.clear()
            self._after(request)

    def _after(self, request: Request) -> None:
        guard = self.guard
        guard.may_evict()
        if request.keep_alive and not self.transport.is_closing():
            # A refusal can precede the end of its request's body, which is then skipped.
            timeout_s = HTTP_IDLE_TIMEOUT_S if request.is_complete else HTTP_HEADER_TIMEOUT_S
            if request.is_complete and self.may_idle:
                guard.on_deadline = None
            else:
                guard.set_deadline(timeout_s, self.transport.abort)
            self.advance_soon()
            return
        more_may_come = self._discards or self._parser.reading or self.input_size()
        self._take_no_more()
        if not more_may_come or self.transport.is_closing():
            guard.close(HTTP_IDLE_TIMEOUT_S)
            return
        # Closing with unread input would reset the connection, and the client might lose the response.
        guard.set_deadline(HTTP_HEADER_TIMEOUT_S, self.close)
        if self.transport.can_write_eof():
            with contextlib.suppress(OSError):
                self.transport.write_eof()

    def pause_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self.writable.clear()

    def resume_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self.writable.set()
        self.advance_soon()

    def eof_received(self) -> None:
        """Take a half-close for a hang-up, since the two cannot be told apart. Earlier responses are still sent."""
        self._hang_up()
        self.guard.close(HTTP_IDLE_TIMEOUT_S)

    def close(self) -> None:
        """See Guarded."""
        self._hang_up()
        super().close()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        """See asyncio.BaseProtocol."""
        self._hang_up()
        self._parser.close()

    def _hang_up(self) -> None:
        request, self._current, self._is_paused = self._current, None, False
        self._take_no_more()
        self.writable.set()
        if request is not None and (tell := request.on_hang_up) is not None:
            request.on_hang_up = None
            tell()
