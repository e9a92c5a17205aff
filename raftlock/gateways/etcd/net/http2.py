"""HTTP/2 by ngh2, a binding of libnghttp2. No other module imports it."""

import asyncio
import contextlib
from collections.abc import Callable

import ngh2

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.net.authority import AuthorityFilter
from raftlock.gateways.etcd.net.calls import Api
from raftlock.gateways.etcd.net.connection import Connection, Port
from raftlock.gateways.etcd.net.exchange import Exchange, Headers
from raftlock.gateways.net.guard import Guard

_CONFIGURATION = ngh2.Configuration(
    # The window opens only as handlers read.
    auto_window_update=False,
    stream_reset_rate_limit=(limits.RESETS_BURST, limits.RESETS_PER_S),
    # More than one turn's input can ask for, so that pings are never punished.
    max_outbound_ack=limits.READ_SIZE_PER_TURN,
    max_inbound_header_list_size=limits.HEADERS_SIZE_MAX,
)
_SETTINGS = {
    ngh2.Setting.MAX_CONCURRENT_STREAMS: limits.STREAMS_PER_CONNECTION_MAX,
    ngh2.Setting.INITIAL_WINDOW_SIZE: limits.STREAM_WINDOW_SIZE,
    ngh2.Setting.MAX_HEADER_LIST_SIZE: limits.HEADERS_SIZE_MAX,
}


def _accepts(data: bytes) -> bool:
    """Return whether a connection with this input would have a request."""
    session = ngh2.Connection(ngh2.Role.SERVER)
    session.initiate_connection()
    with contextlib.suppress(ngh2.NGH2Error):
        session.receive_data(data)
    return ngh2.RequestReceived in map(type, session.events())


class Http2Connection(Connection):
    """Starts a call for each stream, and writes what all of them send in one turn together."""

    def __init__(
        self,
        port: Port,
        guard: Guard,
        api_of: Callable[[Http2Stream], Api[Http2Stream]],
    ) -> None:
        super().__init__(port, guard)
        self._api_of = api_of
        self._loop = asyncio.get_running_loop()
        self.session = ngh2.Connection(ngh2.Role.SERVER, _CONFIGURATION)
        self.session.initiate_connection(_SETTINGS)
        self.session.set_local_window_size(limits.CONNECTION_WINDOW_SIZE)
        self._streams: dict[int, Http2Stream] = {}
        self.streams_size = 0
        """The sum of what the streams hold."""
        self.blocked: dict[Http2Stream, asyncio.Event] = {}
        """Streams whose senders wait for the client to read."""
        self.answered_early: set[Http2Stream] = set()
        """Streams whose response has ended before their request."""
        self.writing_paused = False
        self._unparsed = b""
        self._authority = AuthorityFilter(_accepts)
        self._flush_is_due = False

    def held_size(self) -> int:
        """See Connection."""
        unsent = self.session.queued_body_size()
        calls = len(self._streams) * limits.CALL_SIZE
        return calls + self.streams_size + len(self._unparsed) + unsent

    # Input

    def data_received(self, data: bytes) -> None:
        """Parse a turn's share of the input, and leave the rest for later turns."""
        if self._unparsed:
            self._unparsed += data
        elif len(data) <= limits.READ_SIZE_PER_TURN:
            self._parse(data)
        else:
            self._unparsed = data
            self.transport.pause_reading()
            self._parse_some()

    def _parse_some(self) -> None:
        data, size = self._unparsed, limits.READ_SIZE_PER_TURN
        self._unparsed = data[size:]
        self._parse(data[:size])
        if self.closed:
            self._unparsed = b""
        elif self._unparsed:
            self._loop.call_soon(self._parse_some)
        else:
            self.transport.resume_reading()

    def _parse(self, data: bytes) -> None:
        if self.closed:
            return
        try:
            window_size = self.session.local_window_size
            self.session.receive_data(self._authority.filtered(data))
        except ngh2.NGH2Error as error:
            self._break(error)
            return
        self._flush_is_due = True
        # Calls start after all events, so that most find their whole request, and one that is already reset never runs.
        for stream in self._handle_events():
            if not stream.ended and not self.closed:
                crowded = stream.rank > limits.CALLS_PER_CONNECTION_MAX
                self.port.calls.start(self._api_of(stream), stream, crowded=crowded)
        self._flush()
        # ngh2 0.3 never returns the window of a frame whose stream is reset halfway through it. After tens of
        # thousands of those the connection would stall, so have the client open a new one.
        if window_size < limits.CONNECTION_WINDOW_SIZE // 8:
            self.close()

    def _handle_events(self) -> list[Http2Stream]:
        """Return the new streams."""
        streams = self._streams
        opened = []
        for event in self.session.events():
            if type(event) is ngh2.DataReceived:
                streams[event.stream_id].received(event.data, event.end_stream)
            elif type(event) is ngh2.RequestReceived:
                if not streams:
                    self.guard.protect()
                stream = streams[event.stream_id] = Http2Stream(self, event, len(streams) + 1)
                opened.append(stream)
            elif type(event) is ngh2.StreamClosed:
                # A stream with malformed headers is closed without having been opened.
                if (closed := streams.pop(event.stream_id, None)) is not None:
                    closed.close()
                    if not streams:
                        self.guard.may_evict()
            elif type(event) is ngh2.TrailersReceived:
                streams[event.stream_id].received(b"", True)
            elif type(event) is ngh2.SettingsReceived and not self.closed:
                # gRPC clients keep idle connections, so from here on there is no timeout.
                self.guard.on_deadline = None
            elif type(event) is ngh2.ConnectionClosed:
                # Go's client says goodbye with a GOAWAY that names one of its own streams, which is no cause for alarm.
                if event.error_code and not event.debug_data.startswith(b"GOAWAY"):
                    why = f"it broke the rules of HTTP/2 (error code {event.error_code})"
                    self.port.refused(self.peer.address, "bad_http", why)
                self._loop.call_soon(self.close)
        return opened

    # Output

    def flush_soon(self) -> None:
        """Write the session's output in the next turn."""
        if not self._flush_is_due:
            self._flush_is_due = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_is_due = False
        if self.closed:
            return
        try:
            self._write()
            if self.answered_early:
                self._reset_answered()
        except ngh2.NGH2Error as error:
            self._break(error)
            return
        if self.blocked and not self.writing_paused:
            for stream in [stream for stream in self.blocked if not stream.is_behind()]:
                self.blocked.pop(stream).set()
        self.report()

    def _write(self) -> None:
        # Output is taken even while the client does not read: in the transport's buffer it can be counted.
        while data := self.session.data_to_send(limits.WRITE_SIZE_MAX):
            if not self.transport.is_closing():
                self.transport.write(data)
            if len(data) < limits.WRITE_SIZE_MAX:
                break
        self._handle_events()

    def _reset_answered(self) -> None:
        """Tell clients to stop sending. A reset overtakes queued data, so it must wait for that to be sent."""
        sent = [one for one in self.answered_early if not self.session.queued_body_size(one.id)]
        for stream in sent:
            self.answered_early.remove(stream)
            self.session.reset_stream(stream.id, ngh2.ErrorCode.NO_ERROR)
        self._write()

    def pause_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self.writing_paused = True

    def resume_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self.writing_paused = False
        self.flush_soon()

    # The end

    def _break(self, error: ngh2.NGH2Error) -> None:
        self.drop("bad_http", f"it broke the rules of HTTP/2: {error}")

    def close(self) -> None:
        """Send GOAWAY, which tells the client which of its calls never started, and close."""
        if not self.closed:
            with contextlib.suppress(ngh2.NGH2Error):
                self._write()
                self.session.terminate_connection()
                self._write()
        super().close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the calls."""
        super().connection_lost(exc)
        while self._streams:
            self._streams.popitem()[1].close()
        # Handlers that are cleaning up keep this object alive, and must not keep its unsent responses too.
        self.session = ngh2.Connection(ngh2.Role.SERVER)


class Http2Stream(Exchange):
    """One stream of a connection."""

    __slots__ = ("_arrival", "_complete", "_connection", "_held_size", "_inbox", "ended", "id", "rank")  # fmt: skip

    def __init__(self, connection: Http2Connection, event: ngh2.RequestReceived, rank: int) -> None:
        super().__init__(connection.peer, dict(event.headers))
        self._connection = connection
        self.id = event.stream_id
        self.rank = rank
        """How many streams the connection had once this one was open."""
        self.ended = False
        """Whether the response has ended, or the stream is closed."""
        self._complete = event.end_stream
        self._inbox = bytearray()
        self._held_size = 0
        self._arrival: asyncio.Future[None] | None = None

    # The request

    def received(self, data: bytes, last: bool) -> None:
        """Take part of the request's body."""
        self._complete = last
        if self.ended:
            self._acknowledge(len(data))
            return
        self._inbox += data
        self.hold(len(data))
        if self._arrival is not None and not self._arrival.done():
            self._arrival.set_result(None)

    async def read(self) -> bytes:
        """See Exchange."""
        while not self._inbox and not self._complete:
            self._arrival = asyncio.get_running_loop().create_future()
            await self._arrival
        return self._take()

    async def read_all(self, size_max: int) -> bytes:
        """See Exchange."""
        # Most requests arrive with their headers, and need no timer.
        if self._complete and len(self._inbox) <= size_max:
            return self._take()
        return await super().read_all(size_max)

    def _take(self) -> bytes:
        if (
            self._held_size > limits.SMALL_REQUEST_SIZE_MAX
            and self._connection.streams_size > limits.RECEIVED_SIZE_MAX
        ):
            raise Failure.TOO_MANY_REQUESTS.error()
        data = bytes(self._inbox)
        self._empty_inbox()
        return data

    def _empty_inbox(self) -> None:
        if self._inbox:
            self._acknowledge(len(self._inbox))
            self._inbox.clear()

    def _acknowledge(self, size: int) -> None:
        """Let the client send as much again."""
        try:
            self._connection.session.acknowledge_received_data(size, self.id)
        except ngh2.ConnectionStateError:
            return
        self._connection.flush_soon()

    def hold(self, size: int) -> None:
        """See Exchange."""
        if not self.ended:
            self._held_size += size
            self._connection.streams_size += size
            if size > limits.STREAM_UNSENT_SIZE_MAX:
                self._connection.report()

    # The response

    def send(self, headers: Headers, data: bytes, trailers: Headers | None = None) -> None:
        """Queue `headers` unless that has been done, then `data`. Trailers end the response, even if there are none.

        A response that has neither data nor an earlier part is sent as a single block of headers and trailers.
        """
        connection = self._connection
        if self.ended or connection.closed:
            return
        session = connection.session
        try:
            if not self.responding and not data and trailers is not None:
                session.send_response(self.id, [*headers, *trailers], end_stream=True)
            else:
                if not self.responding:
                    session.send_response(self.id, headers)
                if data:
                    session.send_data(self.id, data)
                if trailers:
                    session.send_trailers(self.id, trailers)
                elif trailers is not None:
                    session.end_stream(self.id)
        except ngh2.ConnectionStateError, ngh2.StreamProtocolError:
            # libnghttp2 is already closing the stream or the connection, and will report that.
            trailers = ()
        self.responding = True
        if trailers is not None:
            self._end()
            if not self._complete:
                connection.answered_early.add(self)
        connection.flush_soon()
        if len(data) > limits.STREAM_UNSENT_SIZE_MAX:
            connection.report()

    def is_behind(self) -> bool:
        """Return whether the client has too much of this stream left to read."""
        connection = self._connection
        return not (self.ended or connection.closed) and (
            connection.writing_paused
            or connection.session.queued_body_size(self.id) > limits.STREAM_UNSENT_SIZE_MAX
        )

    async def drain(self) -> None:
        """Wait while the client is behind in reading."""
        if self.is_behind():
            await self._connection.blocked.setdefault(self, asyncio.Event()).wait()
        elif self.ended or self._connection.closed:
            # A handler that sends in a loop must still notice its cancellation.
            await asyncio.sleep(0)

    async def respond(self, status: int, content_type: str, body: bytes) -> None:
        """See Exchange."""
        self.send(_head(status, content_type), body, ())
        # Some releases of curl discard a response that is followed by a reset. The rest of the request is ignored.
        self._connection.answered_early.discard(self)

    async def send_chunk(self, content_type: str, data: bytes) -> None:
        """See Exchange."""
        self.send(_head(200, content_type), data)
        await self.drain()

    async def end_chunks(self) -> None:
        """See Exchange."""
        self.send((), b"", ())

    # The end

    def _end(self) -> None:
        self.hold(-self._held_size)
        self.ended = True
        self._empty_inbox()
        if self._connection.blocked and (event := self._connection.blocked.pop(self, None)):
            event.set()

    def close(self) -> None:
        """Handle the end of the stream, which cancels its call if that has not answered."""
        self._connection.answered_early.discard(self)
        if not self.ended:
            self._end()
            self.abandon()


def _head(status: int, content_type: str) -> Headers:
    return [(b":status", b"%d" % status), (b"content-type", content_type.encode())]
