"""Makes an exchange of each HTTP/1.1 request, and counts the memory that it holds."""

import asyncio
from functools import cache
from http import HTTPStatus

from msgspec.json import encode

from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.net.calls import Api
from raftlock.gateways.etcd.net.connection import Connection, Port
from raftlock.gateways.etcd.net.exchange import Exchange
from raftlock.gateways.etcd.net.json_api import JSON, error_fields
from raftlock.gateways.etcd.rpc import Code, RpcError
from raftlock.gateways.net import http1
from raftlock.gateways.net.guard import Guard


class Http1Connection(Connection, http1.Connection):
    """Starts a call for each request."""

    def __init__(self, port: Port, guard: Guard, api: Api[Exchange]) -> None:
        super().__init__(port, guard)
        self._api = api
        self.call_size = 0
        """What the current call holds."""

    def held_size(self) -> int:
        """See Connection."""
        return self.call_size + self.input_size()

    def serve(self, request: http1.Request) -> None:
        """See http1.Connection."""
        if request.error:
            why = "malformed HTTP request"
            self.port.refused(self.peer.address, "bad_http", why)
            body = encode(error_fields(RpcError(Code.INVALID_ARGUMENT, why)))
            request.respond(http1.Response(HTTPStatus.BAD_REQUEST, _header(JSON), body))
        else:
            self.port.calls.start(self._api, _Request(self, request))

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        super().data_received(data)
        self.report()

    def resume_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        super().resume_writing()
        asyncio.get_running_loop().call_soon(self.report)


@cache
def _header(content_type: str) -> bytes:
    return http1.header_lines({"Content-Type": content_type})


class _Request(Exchange):
    """One request of a connection."""

    __slots__ = ("_connection", "_request", "_whole")

    def __init__(self, connection: Http1Connection, request: http1.Request) -> None:
        own = {
            b":method": request.method.encode(),
            b":path": f"{request.path}?{request.query}".encode(),
            b":authority": request.headers.get(b"host", b""),
        }
        super().__init__(connection.peer, request.headers | own)
        self._connection = connection
        self._request = request
        self._whole = False
        """Whether the response has a length, so that nothing can be added to it."""
        request.on_hang_up = self.abandon
        self.hold(limits.CALL_SIZE + sum(map(len, [*self.headers, *self.headers.values()])))

    async def read(self) -> bytes:
        """See Exchange."""
        try:
            data = await self._request.read()
        except http1.BadBody:
            raise RpcError(Code.INVALID_ARGUMENT, "malformed HTTP request body") from None
        self.hold(len(data))
        return data

    async def read_all(self, size_max: int) -> bytes:
        """See Exchange."""
        # Most requests arrive with their headers, and need no timer.
        if self._request.is_complete and len(self._request.body) <= size_max:
            return await self.read()
        return await super().read_all(size_max)

    def hold(self, size: int) -> None:
        """See Exchange."""
        if not self._request.is_answered:
            self._connection.call_size += size
            self._connection.report()

    async def respond(self, status: int, content_type: str, body: bytes) -> None:
        """See Exchange."""
        self.responding = self._whole = True
        if len(body) <= limits.WRITE_SIZE_MAX:
            self._request.respond(http1.Response(status, _header(content_type), body))
            return
        self.hold(len(body))
        self._request.begin(status, _header(content_type), len(body))
        for start in range(0, len(body), limits.WRITE_SIZE_MAX):
            await self._request.send(body[start : start + limits.WRITE_SIZE_MAX])
        self._request.end()

    async def send_chunk(self, content_type: str, data: bytes) -> None:
        """See Exchange."""
        if self._whole:
            # The call was interrupted halfway through its response.
            self._connection.close()
            return
        if not self.responding:
            self.responding = True
            self._request.begin(HTTPStatus.OK, _header(content_type))
        self.hold(len(data))
        try:
            await self._request.send(data)
        finally:
            self.hold(-len(data))
        # A handler that sends in a loop must leave turns to others, and notice its cancellation.
        await asyncio.sleep(0)

    async def end_chunks(self) -> None:
        """See Exchange."""
        self._request.end()

    def end_call(self) -> None:
        """See Exchange."""
        super().end_call()
        if not self._request.is_answered:
            self._connection.close()
        self._connection.call_size = 0
        self._connection.report()
