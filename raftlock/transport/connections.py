"""A node's TCP connections: socket options, fair reading, backpressure and reconnecting.

A turn is one iteration of the event loop.
"""

import asyncio
import contextlib
import errno
import socket
import ssl
import sys
from collections import deque
from collections.abc import Callable
from typing import Protocol, cast

from raftlock.transport.dialer import Dialer
from raftlock.transport.frames import FramedProtocol, frame, read_view, size_at
from raftlock.transport.proxies import Proxied
from raftlock.transport.tls import shown_name
from raftlock_wire import limits
from raftlock_wire.errors import FrameTooLarge
from raftlock_wire.limits import FRAME_HEADER_SIZE

RECONNECT_MIN_S = 0.01
RECONNECT_MAX_S = 0.2
CONNECT_TIMEOUT_S = 1.0
ANSWER_TIMEOUT_S = 2.0
FRAME_READS_MAX = 4
"""The most consecutive reads that one large frame gets before yielding to other connections."""
CLOSED_A_TURN = 16
"""About a millisecond of work, most of it in the kernel."""
TCPI_BYTES_ACKED = slice(120, 128)
"""The position of tcpi_bytes_acked in Linux's struct tcp_info."""
LINGER_S = 1.0
"""How long a closing connection stays open, so that the other side can read the last frame."""


def tune(transport: asyncio.BaseTransport, *, silence_ms: int) -> None:
    """Disable Nagle's algorithm, and drop the connection once its host is silent for `silence_ms`.

    A host that vanishes or changes its address closes nothing. By default the kernel would
    retransmit for about 15 minutes, during which no new connection would be made.
    """
    sock = transport.get_extra_info("socket")
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    # Keep-alives cover an idle connection, and TCP_USER_TIMEOUT one with unacknowledged data.
    probe_s = max(1, silence_ms // 3_000)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, probe_s)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, probe_s)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, silence_ms)


def is_silence(error: Exception | None) -> bool:
    """Return whether a connection ended because the other host timed out or is unreachable."""
    return isinstance(error, OSError) and error.errno in (
        errno.ETIMEDOUT,
        errno.EHOSTUNREACH,
        errno.ENETUNREACH,
    )


def address_text(transport: asyncio.BaseTransport) -> str:
    """Return the client's address as host:port: the remote one, unless a trusted proxy stated another."""
    protocol = transport.get_protocol()
    if isinstance(protocol, Proxied) and protocol.stated_address:
        return protocol.stated_address
    peer = transport.get_extra_info("peername")
    return f"{peer[0]}:{peer[1]}" if peer else "unknown"


def acknowledged(transport: asyncio.BaseTransport) -> int:
    """Return how many bytes the remote host has acknowledged."""
    sock = transport.get_extra_info("socket")
    if sock is None:
        return 0
    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCPI_BYTES_ACKED.stop)
    return int.from_bytes(info[TCPI_BYTES_ACKED], sys.byteorder)


class ConnectionHandler(Protocol):
    """Receives a connection's events."""

    def connected(self, connection: Connection) -> None:
        """Handle a new connection."""

    def received(self, connection: Connection, payload: bytes) -> None:
        """Handle a frame."""

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        """Handle an oversized frame, by sending the reason and closing the connection."""

    def unread(self, connection: Connection) -> None:
        """Note that the connection is being dropped because the other side does not read."""

    def disconnected(self, connection: Connection) -> None:
        """Handle the end of the connection."""


class Closer:
    """Closes connections whose other side has closed, a few per turn.

    Closing ten thousand at once, when a client host shuts down, would stall the node.
    """

    def __init__(self) -> None:
        self._waiting: deque[asyncio.Transport] = deque()

    def close(self, transport: asyncio.Transport) -> None:
        """Queue a connection to be closed."""
        self._waiting.append(transport)
        if len(self._waiting) == 1:
            asyncio.get_running_loop().call_soon(self._close_some)

    def _close_some(self) -> None:
        for _ in range(min(CLOSED_A_TURN, len(self._waiting))):
            self._waiting.popleft().close()
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._close_some)


class Connection(FramedProtocol, Proxied):
    """A framed connection, either accepted or made by a Link."""

    def __init__(
        self,
        handler: ConnectionHandler,
        *,
        frame_size_max: int,
        close_backlog_size: int,
        silence_ms: int,
        read_size_max: int = 0,
        frames_at_once: int = sys.maxsize,
        send_buffer_size: int = 0,
        closer: Closer | None = None,
    ) -> None:
        """Create a connection that is not yet connected.

        `read_size_max` is the bytes to read per turn, or 0 for no limit. `frames_at_once` is the
        frames to deliver per turn. `send_buffer_size` is SO_SNDBUF, or 0 for the system's default.
        """
        super().__init__()
        self._closer = closer
        self._at_end = False
        self._send_buffer_size = send_buffer_size
        self.frame_size_max = frame_size_max
        self._read_size_max = read_size_max
        if read_size_max:
            self.read_view = read_view(read_size_max)
        self.frames_at_once = frames_at_once
        self._yielding = False
        self._close_backlog_size = close_backlog_size
        self._silence_ms = silence_ms
        self._handler = handler
        self._transport: asyncio.Transport | None = None
        self._writable = True
        self.wanted = True
        """The last value passed to `want_input`."""
        self._sent = 0
        self._ended = False
        self.address = "unknown"
        self.principal = ""
        """The name in the other side's certificate, if one was required."""
        self.timed_out = False
        """Whether the connection was lost because the remote host was silent."""
        self.tag: int = 0
        """For the handler's use: the ID of the client connection or of the peer."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Configure the socket and notify the handler."""
        self.set_up(transport)
        if self._send_buffer_size:
            sock = transport.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, self._send_buffer_size)
        # uvloop's transports have the methods of asyncio.Transport, but do not inherit from it.
        transport = cast("asyncio.Transport", transport)
        transport.set_write_buffer_limits(high=limits.WRITE_BUFFER_PAUSE_SIZE)
        if self._read_size_max and not transport.can_write_eof():
            # The TLS layer keeps reading while paused, by default about half a megabyte per
            # connection.
            transport.set_read_buffer_limits(high=self._read_size_max)  # type: ignore[attr-defined]
        self._transport = transport
        self._handler.connected(self)

    def set_up(self, transport: asyncio.BaseTransport) -> None:
        """Set the TCP options, and find out who the other side is."""
        tune(transport, silence_ms=self._silence_ms)
        self.address = address_text(transport)
        self.principal = shown_name(transport)

    def hand_over(
        self, handler: ConnectionHandler, *, frame_size_max: int, close_backlog_size: int
    ) -> None:
        """Give an open connection to another handler, with other limits. The present one hears no more of it."""
        self._handler = handler
        self.frame_size_max = frame_size_max
        self._close_backlog_size = close_backlog_size
        handler.connected(self)

    def given_up(self) -> None:
        """Report the connection as lost, after the attempt to connect was abandoned.

        The attempt may have succeeded at that very moment. uvloop then closes the connection
        without a callback, and the handler would keep sending on it and getting errors.
        """
        if self._transport is not None:
            self.connection_lost(None)

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the handler."""
        self.timed_out = is_silence(exc)
        self._transport = None
        self._handler.disconnected(self)

    def eof_received(self) -> bool:
        """Leave closing to the Closer, if there is one. A TLS connection is closed by the loop."""
        self._at_end = True
        if self._closer is None or self._transport is None or not self._transport.can_write_eof():
            return False
        self._closer.close(self._transport)
        return True

    def buffer_updated(self, nbytes: int) -> None:
        """Parse one read, and yield to other connections if this one has more to deliver.

        Otherwise uvloop reads up to 32 buffers from one connection in a turn, and a few connections
        with many small requests could keep a leader from serving its peers.
        """
        view, kept = self.read_view, len(self._partial)
        if (
            size_at(view)[0] == nbytes - FRAME_HEADER_SIZE <= self.frame_size_max
            and not (kept or self.discarding or nbytes == self._read_size_max)
            and self._transport is not None
        ):
            # Fast path: most reads are exactly one frame.
            self._handler.received(self, view[FRAME_HEADER_SIZE:nbytes].tobytes())
            return
        super().buffer_updated(nbytes)
        if self.holds or (
            nbytes == self._read_size_max and not self._frame_continues(kept + nbytes)
        ):
            self._yield_turn()

    def _frame_continues(self, received_size: int) -> bool:
        """Return whether all that was received is the start of one frame, so reading continues.

        Buffering it costs only a copy, whereas yielding would spread a request with a thousand
        renewals over three turns.
        """
        return len(self._partial) == received_size < FRAME_READS_MAX * self._read_size_max

    def _yield_turn(self) -> None:
        """Pause reading until the next turn."""
        if not self._yielding:
            self._yielding = True
            self._update_reading()
            asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        self._yielding = False
        if self.holds and self._writable and self.wanted and not self.discarding:
            self.parse_held()
        self._update_reading()

    def frame_received(self, payload: bytes) -> None:
        """Pass a frame to the handler."""
        if self._transport is not None:
            self._handler.received(self, payload)

    def frame_refused(self, error: FrameTooLarge) -> None:
        """Stop parsing, and let the handler send the reason."""
        self.discard_input()
        if self._transport is not None:
            self._handler.refused(self, error)

    def pause_writing(self) -> None:
        """Apply backpressure: stop reading from a side that does not read its responses."""
        self._writable = False
        self._update_reading()
        self._watch_backlog()

    def _watch_backlog(self) -> None:
        drained = self._drained()
        asyncio.get_running_loop().call_later(
            limits.UNREAD_MS / 1_000, self._check_backlog, drained
        )

    @property
    def unread_size(self) -> int:
        """Return the bytes that wait to be written to the socket."""
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    def _drained(self) -> int:
        """Return a number that grows as long as the other side reads what was sent."""
        if self._transport is None:
            return self._sent
        drained = self._sent - self._transport.get_write_buffer_size()
        if not self._transport.can_write_eof():
            # TLS passes megabytes at once to a lower buffer that is not counted above, and that may
            # be draining.
            drained += acknowledged(self._transport)
        return drained

    def _check_backlog(self, drained: int) -> None:
        """Disconnect the other side if it has read nothing. A slow reader is tolerated."""
        if self._transport is None or self._writable:
            return
        if self._drained() > drained:
            self._watch_backlog()
        else:
            self._handler.unread(self)
            self._transport.abort()

    def resume_writing(self) -> None:
        """End the backpressure of `pause_writing`."""
        self._writable = True
        self._update_reading()

    def want_input(self, wanted: bool) -> None:
        """Pause or resume reading, according to how many requests are still unanswered."""
        if wanted != self.wanted:
            self.wanted = wanted
            self._update_reading()

    def _update_reading(self) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        if self.discarding or self._at_end:
            return
        if not (self._writable and self.wanted) or self._yielding:
            self._transport.pause_reading()
        elif self.holds:
            self._yield_turn()
        else:
            self._transport.resume_reading()

    def send(self, payload: bytes) -> None:
        """Send one frame, and disconnect the other side if its backlog exceeds the limit."""
        transport = self._transport
        # Responses can still arrive after `close`, and writing after the EOF would raise.
        if transport is None or self._ended or transport.is_closing():
            return
        data = frame(payload)
        self._sent += len(data)
        transport.write(data)
        if transport.get_write_buffer_size() > self._close_backlog_size:
            self._handler.unread(self)
            transport.abort()

    def close(self) -> None:
        """Close gracefully, giving the other side time to read what was sent.

        Closing with unread input sends a reset, which can destroy the last frames before they are
        read. Input is therefore read and discarded in the meantime.
        """
        transport = self._transport
        if transport is None or self._ended or transport.is_closing():
            return
        self._ended = True
        self.discard_input()
        transport.resume_reading()
        if transport.can_write_eof():
            transport.write_eof()
        else:
            # TLS has no half-close, but its close_notify arrives after all that was sent.
            transport.close()
        asyncio.get_running_loop().call_later(LINGER_S, self.abort)

    def hang_up(self) -> None:
        """Flush and close, without waiting for the other side to read."""
        if self._transport is not None:
            self._transport.close()
            if not self._transport.can_write_eof():
                # TLS would wait for the other side's close_notify. Output is flushed at the end of
                # this turn, so abort after that.
                asyncio.get_running_loop().call_soon(self.abort)

    def abort(self) -> None:
        """Close immediately, discarding unsent data."""
        if self._transport is not None:
            self._transport.abort()


class Link:
    """Maintains one connection to a peer, reconnecting with backoff."""

    def __init__(
        self,
        address: Callable[[], str],
        handler: ConnectionHandler,
        *,
        tag: int,
        jitter: Callable[[], float],
        tls: Callable[[], ssl.SSLContext | None] = lambda: None,
        failed: Callable[[OSError], None] = lambda _: None,
    ) -> None:
        """`failed` is called with the error of each failed connect or TLS handshake."""
        self._address = address
        self._handler = handler
        self._tag = tag
        self._jitter = jitter
        self._tls = tls
        self._failed = failed
        self._dialer = Dialer()
        self._task: asyncio.Task[None] | None = None
        self.pause_min_s = 0.0
        """The least delay before reconnecting. It is raised for a peer that refuses this node."""

    def start(self) -> None:
        """Start connecting."""
        self._task = asyncio.get_running_loop().create_task(self._run())

    def seen_at(self, address: str) -> None:
        """Record the address that the peer connected from, in case its name does not resolve."""
        self._dialer.seen(self._address(), address)

    def end(self) -> None:
        """Stop connecting and close the connection, without waiting."""
        if self._task is not None:
            self._task.cancel()

    async def stop(self) -> None:
        """Stop connecting, and wait until the link has stopped."""
        if self._task is not None:
            self._task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._task

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        pause_s = RECONNECT_MIN_S
        while True:
            lost: asyncio.Future[None] = loop.create_future()
            connection = _LinkConnection(self._handler, lost)
            connection.tag = self._tag
            tls = self._tls()
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    await self._dialer.connect(lambda made=connection: made, self._address(), tls)  # type: ignore[misc]
            except asyncio.CancelledError:
                connection.given_up()
                raise
            except (OSError, TimeoutError) as error:
                self._failed(error)
                connection.given_up()
                await asyncio.sleep(pause_s * (0.5 + self._jitter()))
                pause_s = min(pause_s * 2, RECONNECT_MAX_S)
                continue
            began = loop.time()
            try:
                await self._use(connection, lost)
            finally:
                connection.abort()
            # A connection that was closed at once counts as a refusal, and extends the backoff.
            pause_s = (
                RECONNECT_MIN_S if loop.time() - began > 1 else min(pause_s * 2, RECONNECT_MAX_S)
            )
            await asyncio.sleep(max(pause_s, self.pause_min_s) * (0.5 + self._jitter()))

    async def _use(self, connection: _LinkConnection, lost: asyncio.Future[None]) -> None:
        """Wait until the connection is lost, or its hello times out and another address exists.

        The kernel accepts connections for a frozen process and answers their keep-alives, so
        nothing else would end this one.
        """
        await asyncio.wait({lost}, timeout=ANSWER_TIMEOUT_S)
        if connection.answered or self._dialer.address_count(self._address()) == 1:
            await lost


class _LinkConnection(Connection):
    """A Link's connection, which wakes the Link when it is lost."""

    def __init__(self, handler: ConnectionHandler, lost: asyncio.Future[None]) -> None:
        super().__init__(
            handler,
            frame_size_max=limits.PEER_FRAME_SIZE_MAX,
            close_backlog_size=4 * limits.PEER_FRAME_SIZE_MAX,
            silence_ms=limits.PEER_SILENCE_MS,
        )
        self._lost = lost
        self.answered = False

    def buffer_updated(self, nbytes: int) -> None:
        """Note that the peer is alive, and parse what it sent."""
        self.answered = True
        super().buffer_updated(nbytes)

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the handler, then the Link."""
        super().connection_lost(exc)
        if not self._lost.done():
            self._lost.set_result(None)
