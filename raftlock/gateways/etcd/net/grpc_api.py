"""gRPC over an HTTP/2 stream: length-prefixed messages, and a status in the trailers."""

import asyncio
import struct
from collections.abc import AsyncIterator
from urllib.parse import quote

from google.protobuf.message import DecodeError, Message

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.net.exchange import unimplemented
from raftlock.gateways.etcd.net.http2 import Http2Stream
from raftlock.gateways.etcd.rpc import Code, RpcError, Services, Unary

_PREFIX = struct.Struct(">BI")
"""Whether the message is compressed, and its size."""
_HEADERS = (
    (b":status", b"200"),
    (b"content-type", b"application/grpc"),
    (b"grpc-accept-encoding", b"identity"),
)
_OK = ((b"grpc-status", b"0"),)
_UNESCAPED = bytes(range(0x20, 0x7F)).replace(b"%", b"")
_CONTENT_TYPES = frozenset({b"application/grpc", b"application/grpc+proto"})


def is_grpc(headers: dict[bytes, bytes]) -> bool:
    """Return whether a request is a gRPC call. No web page can send these content types to another origin."""
    return headers.get(b"content-type") in _CONTENT_TYPES and headers[b":method"] == b"POST"


class GrpcApi:
    """Serves the methods over gRPC."""

    def __init__(self, services: Services) -> None:
        self._methods = {method.path.encode(): method for method in services.methods}

    async def serve(self, stream: Http2Stream) -> None:
        """See calls.Api."""
        method = self._methods.get(stream.headers[b":path"])
        if method is None:
            raise unimplemented(stream.headers[b":path"])
        call = stream.begin_call()
        if isinstance(method, Unary):
            body = await stream.read_all(_PREFIX.size + limits.REQUEST_SIZE_MAX)
            if _end_of_message(body) != len(body):
                raise RpcError(Code.INTERNAL, "grpc: a unary call takes exactly one whole message")
            request = _decode(method.request_type, body)
            del body
            stream.send(_HEADERS, _encode(await method.handler(call, request)), _OK)
        else:
            await method.handler(call, _Messages(stream, method.request_type))
            stream.send(_HEADERS, b"", _OK)

    async def fail(self, stream: Http2Stream, error: RpcError) -> None:
        """See calls.Api."""
        # HTTP/2 forbids a space at either end of a value.
        text = quote(error.text.strip(), _UNESCAPED, errors="replace").encode()
        stream.send(_HEADERS, b"", ((b"grpc-status", b"%d" % error.code), (b"grpc-message", text)))


class _Messages[Request: Message]:
    """See rpc.Stream."""

    def __init__(self, stream: Http2Stream, request_type: type[Request]) -> None:
        self._stream = stream
        self._request_type = request_type
        self._buffer = bytearray()
        self._count = 0

    def __aiter__(self) -> AsyncIterator[Request]:
        return self

    async def __anext__(self) -> Request:
        self._count += 1
        if self._count % limits.MESSAGES_PER_TURN == 0:
            await asyncio.sleep(0)
        buffer = self._buffer
        while (end := _end_of_message(buffer)) is None:
            data = await self._stream.read()
            if not data:
                if buffer:
                    raise RpcError(Code.INTERNAL, "grpc: the stream ended within a message")
                raise StopAsyncIteration
            buffer += data
        request = _decode(self._request_type, bytes(buffer[:end]))
        del buffer[:end]
        self._stream.hold(-end)
        return request

    async def send(self, *responses: Message) -> None:
        for response in responses:
            self._stream.send(_HEADERS, _encode(response))
        await self._stream.drain()


def _end_of_message(data: bytes | bytearray) -> int | None:
    """Return where the first message ends, or None if it is incomplete. Raise RpcError."""
    if len(data) < _PREFIX.size:
        return None
    compressed, size = _PREFIX.unpack_from(data)
    if compressed:
        raise RpcError(
            Code.UNIMPLEMENTED, "grpc: compressed messages are not supported; turn compression off"
        )
    if size > limits.REQUEST_SIZE_MAX:
        raise Failure.TOO_LARGE.error()
    end: int = _PREFIX.size + size
    return end if end <= len(data) else None


def _decode[Request: Message](request_type: type[Request], prefixed: bytes) -> Request:
    try:
        return request_type.FromString(prefixed[_PREFIX.size :])
    except DecodeError:
        why = f"grpc: error unmarshalling request: not a valid {request_type.__name__}"
        raise RpcError(Code.INTERNAL, why) from None


def _encode(response: Message) -> bytes:
    data = response.SerializeToString()
    return _PREFIX.pack(0, len(data)) + data
