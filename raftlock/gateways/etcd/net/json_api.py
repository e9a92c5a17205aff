"""etcd's JSON API, over either version of HTTP: a POST for each method, and a few pages."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any
from urllib.parse import parse_qs

from google.protobuf.message import Message
from msgspec.json import encode

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.net import json_codec, limits
from raftlock.gateways.etcd.net.exchange import Exchange, shown, unimplemented
from raftlock.gateways.etcd.rpc import Code, Page, RpcError, Services, Streaming, Unary
from raftlock.gateways.net.hosts import HostCheck
from raftlock.transport.hosts import ip_of

JSON = "application/json"
TEXT = "text/plain"
PREFIXES = (b"/v3/", b"/v3beta/")
HTTP_STATUS = {
    Code.CANCELLED: 499,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.UNAUTHENTICATED: 401,
}
"""Any other code is 500."""
_CONVERSION_FACTOR = 8
"""A response takes about this many times its protobuf size while it is converted."""


def error_fields(error: RpcError) -> dict[str, object]:
    """Return the JSON object for an error."""
    return {"code": error.code, "message": error.text.encode(errors="replace").decode()}


class JsonApi:
    """Serves the methods and the pages as JSON, whatever Content-Type a request has."""

    def __init__(
        self, services: Services, hosts: HostCheck, refused: Callable[[str, str, str], None]
    ) -> None:
        self._hosts = hosts
        self._refused = refused
        self._pages = {page.path.encode(): page for page in services.pages}
        self._methods = {
            prefix + path.encode(): method
            for method in services.methods
            for path in method.json_paths
            for prefix in PREFIXES
        }

    async def serve(self, exchange: Exchange) -> None:
        """See calls.Api."""
        verb = exchange.headers[b":method"]
        path, _, query = exchange.headers.get(b":path", b"").partition(b"?")
        exchange.hold(len(query))
        if verb == b"HEAD":
            await exchange.respond(405, JSON, b"")
        elif verb == b"OPTIONS":
            # HAProxy's default check. Without CORS headers, it allows a web page nothing.
            await exchange.respond(200, TEXT, b"")
        elif verb == b"GET" and path in self._pages:
            await _serve_page(self._pages[path], exchange, query)
        elif verb == b"POST" and (method := self._methods.get(path)):
            self._refuse_web_pages(exchange, path)
            if isinstance(method, Unary):
                await _serve_unary(method, exchange)
            else:
                await _serve_streaming(method, exchange)
        elif path in self._methods or path in self._pages:
            raise RpcError(Code.UNIMPLEMENTED, "Method Not Allowed")
        elif path.startswith(PREFIXES):
            raise unimplemented(path)
        else:
            raise RpcError(Code.NOT_FOUND, "Not Found")

    async def fail(self, exchange: Exchange, error: RpcError) -> None:
        """See calls.Api."""
        if exchange.responding:
            await exchange.send_chunk(JSON, encode({"error": error_fields(error)}) + b"\n")
            await exchange.end_chunks()
        else:
            status = HTTP_STATUS.get(error.code, 500)
            await exchange.respond(status, JSON, encode(error_fields(error)))

    def _refuse_web_pages(self, exchange: Exchange, path: bytes) -> None:
        """Raise RpcError for a POST from a browser, which may send a plain-text body to any address."""
        host = exchange.headers.get(b":authority", b"")
        # Browsers add Origin to every POST, after DNS rebinding too. Host is a second check for a node on the
        # browser's own machine. Remote clients may go on using whatever name led them to etcd.
        peer = ip_of(exchange.peer.host)
        if b"origin" in exchange.headers:
            why = "requests with an Origin header are refused, so that web pages cannot use keys"
        elif (peer is None or peer.is_loopback) and not self._hosts.allows(
            host.decode(errors="replace"), path.decode(), has_key=False
        ):
            why = f"Host: {shown(host)} is not an allowed host name; add it to http_hosts"
        else:
            return
        self._refused(exchange.peer.address, "host", why)
        raise RpcError(Code.PERMISSION_DENIED, why)


async def _serve_page(page: Page, exchange: Exchange, query: bytes) -> None:
    parameters = parse_qs(query.decode(errors="replace"), keep_blank_values=True)
    status, body = await page.handler(exchange.begin_call(), parameters)
    if isinstance(body, str):
        await exchange.respond(status, TEXT, body.encode())
    else:
        await exchange.respond(status, JSON, encode(body))


async def _serve_unary(method: Unary[Any], exchange: Exchange) -> None:
    call = exchange.begin_call()
    request = _first(method.request_type, await exchange.read_all(limits.JSON_REQUEST_SIZE_MAX))
    await exchange.respond(200, JSON, await _text_of(await method.handler(call, request), exchange))


def _first[Request: Message](request_type: type[Request], body: bytes) -> Request:
    """Return a body's first object. Like etcd, ignore what follows it, and take an empty body for an empty request."""
    splitter = json_codec.Splitter()
    splitter.feed(body)
    text = splitter.next()
    splitter.finish()
    return json_codec.decode(request_type, text or b"{}")


async def _text_of(response: Message, exchange: Exchange) -> bytes:
    size = _CONVERSION_FACTOR * response.ByteSize()
    exchange.hold(size)
    try:
        return encode(await json_codec.to_fields(response))
    finally:
        exchange.hold(-size)


async def _serve_streaming(method: Streaming[Any], exchange: Exchange) -> None:
    await method.handler(exchange.begin_call(), _Messages(exchange, method.request_type))
    if exchange.responding:
        await exchange.end_chunks()
    else:
        await exchange.respond(200, JSON, b"")


class _Messages[Request: Message]:
    """See rpc.Stream."""

    def __init__(self, exchange: Exchange, request_type: type[Request]) -> None:
        self._exchange = exchange
        self._request_type = request_type
        self._splitter = json_codec.Splitter()
        self._sending = asyncio.Lock()

    def __aiter__(self) -> AsyncIterator[Request]:
        return self

    async def __anext__(self) -> Request:
        # Parsing is slow enough for one message to be a turn's share.
        await asyncio.sleep(0)
        while (text := self._splitter.next()) is None:
            data = await self._exchange.read()
            if not data:
                self._splitter.finish()
                raise StopAsyncIteration
            self._splitter.feed(data)
        self._exchange.hold(-len(text))
        return json_codec.decode(self._request_type, text)

    async def send(self, *responses: Message) -> None:
        sizes = [response.ByteSize() for response in responses]
        if max(sizes) > limits.JSON_RESPONSE_SIZE_MAX:
            raise Failure.TOO_LARGE_FOR_JSON.error()
        self._exchange.hold(sum(sizes[1:]))
        try:
            # The lock keeps a small response from overtaking a large one that is still being converted.
            async with self._sending:
                for response in responses:
                    text = await _text_of(response, self._exchange)
                    # etcd3gw parses each chunk as one message.
                    await self._exchange.send_chunk(JSON, b'{"result":%b}\n' % text)
        finally:
            self._exchange.hold(-sum(sizes[1:]))
