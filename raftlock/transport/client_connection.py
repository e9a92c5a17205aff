"""An incoming client connection: the client limits, and a timeout for incomplete frames."""

import asyncio
from typing import Protocol

from raftlock.transport.connections import Closer, Connection, ConnectionHandler
from raftlock_wire import limits

CHECKS = 6
"""The number of checks per frame timeout. A frame may get one interval extra."""


class ClientHandler(ConnectionHandler, Protocol):
    """Receives a client connection's events."""

    def unfinished(self, connection: Connection) -> None:
        """Handle a frame that timed out, by sending the reason and closing the connection."""


class ClientConnection(Connection):
    """A connection from a client.

    An incomplete frame is buffered outside every budget. Without a timeout, a client that sent most
    of a frame and then stopped could hold a megabyte of the node's memory indefinitely.
    """

    def __init__(self, handler: ClientHandler, *, closer: Closer) -> None:
        super().__init__(
            handler,
            frame_size_max=limits.HELLO_FRAME_SIZE_MAX,
            close_backlog_size=limits.WRITE_BUFFER_CLOSE_SIZE,
            silence_ms=limits.CLIENT_SILENCE_MS,
            read_size_max=limits.CLIENT_READ_SIZE_MAX,
            frames_at_once=limits.CLIENT_FRAMES_AT_ONCE,
            send_buffer_size=limits.CLIENT_SEND_BUFFER_SIZE,
            closer=closer,
        )
        self._client_handler = handler
        self._frame_checks = 0
        """The number of checks that found the current frame incomplete while the node was reading.
        """
        self._frame_timer: asyncio.TimerHandle | None = None

    def frame_begun(self) -> None:
        """Restart the frame timeout."""
        self._frame_checks = 0
        # One timer serves many frames, since nearly every read from a busy client ends mid-frame.
        if self._frame_timer is None:
            self._watch_frame()

    def _watch_frame(self) -> None:
        self._frame_timer = asyncio.get_running_loop().call_later(
            limits.FRAME_TIMEOUT_MS / 1_000 / CHECKS, self._check_frame
        )

    def _check_frame(self) -> None:
        """Count checks, not elapsed time: after a stall of the node, input may just be unread."""
        self._frame_timer = None
        if self.discarding or not self._partial:
            return
        # A client cannot finish its frame while reading is paused.
        self._frame_checks += self._writable and self.wanted
        if self._frame_checks > CHECKS:
            self._client_handler.unfinished(self)
        else:
            self._watch_frame()

    def connection_lost(self, exc: Exception | None) -> None:
        """Free the partial frame now, since timers may keep this object alive for a while."""
        if self._frame_timer is not None:
            self._frame_timer.cancel()
        self._partial = bytearray()
        super().connection_lost(exc)


class GatewayConnection(ClientConnection):
    """A Unix socket from the node's own gateway process."""

    def __init__(
        self, handler: ClientHandler, *, closer: Closer, address: str, principal: str
    ) -> None:
        super().__init__(handler, closer=closer)
        self.address = address
        self.principal = principal

    def set_up(self, transport: asyncio.BaseTransport) -> None:
        """Do nothing: there are no TCP options, and the peer is known."""
