"""A pool of HTTPS connections that sends prepared bytes, and repeats nothing."""

import asyncio
import math
import ssl
import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple, cast

import httptools

from bench.report.results import BenchError

CONNECTIONS_MAX = 256
"""A request that finds them all busy waits, which counts as the generator's lateness."""
CLOSED, NO_RESPONSE = "connection closed", "no response"
"""In place of a status: the balancer closed the connection, or the run ended first."""


class Response(NamedTuple):
    """Times are those of `time.monotonic`."""

    status: int | str
    body: bytes
    sent_s: float
    received_s: float


type Done = Callable[[Response], None]


class _Connection(asyncio.Protocol):
    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._parser = httptools.HttpResponseParser(self)
        self._done: Done | None = None
        self._body, self._sent_s = b"", 0.0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def send(self, request: bytes, done: Done) -> None:
        self._done, self._body, self._sent_s = done, b"", time.monotonic()
        self.transport.write(request)

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_body(self, body: bytes) -> None:
        self._body += body

    def on_message_complete(self) -> None:
        self.finish(self._parser.get_status_code())
        if self._parser.should_keep_alive():
            self._pool.free(self)
        else:
            self.transport.close()

    def connection_lost(self, _error: Exception | None) -> None:
        self._pool.lost(self)
        self.finish(CLOSED)

    def finish(self, status: int | str) -> None:
        done, self._done = self._done, None
        if done is not None:
            self._pool.unanswered -= 1
            done(Response(status, self._body, self._sent_s, time.monotonic()))


class Pool:
    """Connections take turns, so that none is idle for long enough to be closed."""

    def __init__(self, host: str, port: int, tls: ssl.SSLContext) -> None:
        self._address, self._tls = (host, port), tls
        self._open: set[_Connection] = set()
        self._idle: deque[_Connection] = deque()
        self._waiting: deque[tuple[bytes, Done]] = deque()
        self._connecting: set[asyncio.Task[None]] = set()
        self._is_closed = False
        self.unanswered = 0
        self.handshakes = 0

    async def open(self, rate: float = CONNECTIONS_MAX) -> None:
        """Open connections for a second of this rate, or raise BenchError.

        With more, a request could meet HAProxy's timeout for a connection's first request.
        """
        for _ in range(min(CONNECTIONS_MAX, math.ceil(rate))):
            await self._connect()

    async def _connect(self) -> None:
        try:
            _, connection = await asyncio.get_running_loop().create_connection(
                lambda: _Connection(self), *self._address, ssl=self._tls
            )
        except OSError as error:
            raise BenchError(f"the balancer accepts no connection: {error}") from error
        self.handshakes += 1
        self._open.add(connection)
        self.free(connection)

    def send(self, request: bytes, done: Done) -> None:
        """Send a request as soon as a connection is free. `done` is called once."""
        self.unanswered += 1
        if self._idle:
            self._idle.popleft().send(request, done)
        else:
            self._waiting.append((request, done))

    def free(self, connection: _Connection) -> None:
        if self._waiting:
            connection.send(*self._waiting.popleft())
        else:
            self._idle.append(connection)

    def lost(self, connection: _Connection) -> None:
        self._open.discard(connection)
        if connection in self._idle:
            self._idle.remove(connection)
        if not self._is_closed:
            self._connecting.add(task := asyncio.create_task(self._connect()))
            task.add_done_callback(self._connecting.discard)

    def close(self) -> None:
        """Close the connections. Unanswered requests, sent or not, get NO_RESPONSE."""
        self._is_closed, now_s = True, time.monotonic()
        for task in self._connecting:
            task.cancel()
        while self._waiting:
            self._waiting.popleft()[1](Response(NO_RESPONSE, b"", now_s, now_s))
        for connection in self._open:
            connection.finish(NO_RESPONSE)
            connection.transport.abort()
