"""HTTP/1.1 by aiohttp. No other module imports it."""

import asyncio
from functools import partial
from http import HTTPStatus

from aiohttp import HttpVersion11, web
from aiohttp.http import HttpProcessingError
from msgspec.json import encode

from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.net.calls import Api
from raftlock.gateways.etcd.net.connection import Connection, Port
from raftlock.gateways.etcd.net.exchange import Exchange
from raftlock.gateways.etcd.net.json_api import JSON, error_fields
from raftlock.gateways.etcd.rpc import Code, RpcError
from raftlock_wire.limits import HTTP_HEADER_SIZE_MAX


class Http1Connection(Connection):
    """Passes a connection to aiohttp, and counts what that holds for it."""

    def __init__(self, port: Port, transport: asyncio.Transport, api: Api[Exchange]) -> None:
        super().__init__(port, transport)
        self._api = api
        self._size = 0
        """An upper bound: all that has arrived since the last exact count."""
        self._handler = _Handler(web.Server(self._serve, handler_cancellation=True), self)
        self._handler.connection_made(transport)

    def held_size(self) -> int:
        """See Connection."""
        return self._size

    def count(self, size: int) -> None:
        """Record what the current request holds."""
        self._size = max(self._size, size) if self._handler.has_pipelined() else size
        self.report()

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        guards, transport = self.port.guards, self.transport
        guards.request_begins(transport)
        request.content.on_eof(partial(guards.request_is_complete, transport))
        exchange = _Request(self, request)
        try:
            self.port.calls.start(self._api, exchange)
            if exchange.task is not None:
                # aiohttp cancels this task when the client hangs up. The call's own is cancelled at most once.
                await asyncio.wait([exchange.task])
        finally:
            exchange.abandon()
            exchange.close()
            request.content.on_eof(partial(guards.request_ends, transport))
        return exchange.response

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        self._size += len(data)
        self._handler.data_received(data)
        self.report()

    def pause_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self._handler.pause_writing()
        # Not within the write that caused this, which must not find its transport closed.
        asyncio.get_running_loop().call_soon(self.report)

    def resume_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self._handler.resume_writing()
        asyncio.get_running_loop().call_soon(self.report)

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.BaseProtocol."""
        super().connection_lost(exc)
        self._handler.connection_lost(exc)


class _Handler(web.RequestHandler):
    """aiohttp's protocol, with etcd's form of error for a malformed request."""

    __slots__ = ("_refused",)

    def __init__(self, server: web.Server, connection: Http1Connection) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            auto_decompress=False,
            max_field_size=HTTP_HEADER_SIZE_MAX,
            read_bufsize=limits.READ_SIZE_PER_TURN,
            access_log=None,  # type: ignore[arg-type]  # aiohttp documents None as off
        )
        self._refused = partial(connection.port.refused, connection.peer.address, "bad_http")

    def has_pipelined(self) -> bool:
        """Return whether further requests wait behind the current one."""
        return bool(self._messages)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = HTTPStatus.INTERNAL_SERVER_ERROR,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer a malformed request, and close the connection."""
        if status != HTTPStatus.BAD_REQUEST:
            return super().handle_error(request, status, exc, message)
        # aiohttp's message quotes the request, which may hold a token.
        why = "malformed HTTP request"
        self._refused(why)
        body = encode(error_fields(RpcError(Code.INVALID_ARGUMENT, why)))
        response = web.Response(status=status, body=body, content_type=JSON)
        response.force_close()
        return response


class _Request(Exchange):
    """One request of a connection."""

    __slots__ = ("_connection", "_ended", "_expects", "_held_size", "_request", "_whole", "response")  # fmt: skip

    def __init__(self, connection: Http1Connection, request: web.BaseRequest) -> None:
        headers = {name.lower(): value for name, value in request.raw_headers}
        headers[b":method"] = request.method.encode()
        headers[b":path"] = request.rel_url.raw_path_qs.encode(errors="replace")
        headers[b":authority"] = headers.get(b"host", b"")
        super().__init__(connection.peer, headers)
        self._connection = connection
        self._request = request
        self.response = web.StreamResponse(status=HTTPStatus.INTERNAL_SERVER_ERROR)
        self._expects = (
            request.version == HttpVersion11
            and headers.get(b"expect", b"").lower() == b"100-continue"
        )
        self._ended = False
        self._whole = False
        """Whether the response has a length, so that nothing can be added to it."""
        # aiohttp keeps the headers twice, as bytes and as text.
        headers_size = 2 * sum(len(name) + len(value) for name, value in request.raw_headers)
        self._held_size = limits.CALL_SIZE + headers_size
        """Apart from the body as it arrived, so negative once much of that is released."""
        self.hold(0)

    async def read(self) -> bytes:
        """See Exchange."""
        try:
            if self._expects and not self.responding:
                self._expects = False
                self._connection.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            return await self._request.content.readany()
        except web.RequestPayloadError, HttpProcessingError, OSError:
            self.response.force_close()
            raise RpcError(Code.INVALID_ARGUMENT, "malformed HTTP request body") from None

    def hold(self, size: int) -> None:
        """See Exchange."""
        if not self._ended:
            self._held_size += size
            self._connection.count(self._held_size + self._request.content.total_bytes)

    async def respond(self, status: int, content_type: str, body: bytes) -> None:
        """See Exchange."""
        self._whole = True
        self.response.content_length = len(body)
        self.hold(len(body))
        for start in range(0, max(len(body), 1), limits.WRITE_SIZE_MAX):
            await self._write(status, content_type, body[start : start + limits.WRITE_SIZE_MAX])

    async def send_chunk(self, content_type: str, data: bytes) -> None:
        """See Exchange."""
        if self._whole:
            # The call was interrupted halfway through its response.
            self._connection.close()
            return
        # A stream's request need never be complete.
        self._connection.port.guards.request_is_complete(self._connection.transport)
        await self._write(HTTPStatus.OK, content_type, data)

    async def end_chunks(self) -> None:
        """See Exchange. aiohttp ends the response when it is returned."""

    async def _write(self, status: int, content_type: str, data: bytes) -> None:
        if not self._ended and not self._connection.closed:
            try:
                if not self.responding:
                    self.responding = True
                    self.response.set_status(status)
                    self.response.content_type = content_type
                    await self.response.prepare(self._request)
                await self.response.write(data)
            except OSError:
                self._connection.close()
        # A handler that sends in a loop must leave turns to others, and notice its cancellation.
        if not self._whole:
            await asyncio.sleep(0)

    def close(self) -> None:
        """Release what the request holds."""
        self._ended = True
        self._connection.count(0)
