"""What the transport (`net`) and the services agree on: calls, errors and the declaration of methods.

A handler is written once and serves both gRPC and JSON:

    async def put(call: Call, request: pb.PutRequest) -> pb.PutResponse: ...

    Unary("/etcdserverpb.KV/Put", ("kv/put",), pb.PutRequest, put)

Each call runs in its own task. The task is cancelled, once, when the client resets the call or disconnects, when its
deadline passes, and when the gateway stops. A handler may still await its cleanup after that.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Protocol

import msgspec
from google.protobuf.message import Message

from raftlock.gateways.callers import Caller


class Code(IntEnum):
    """gRPC's status codes."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class RpcError(Exception):
    """Ends a call with a status. Clients compare etcd's texts exactly, so `text` includes any `etcdserver: `."""

    def __init__(self, code: Code, text: str) -> None:
        super().__init__(code, text)
        self.code = code
        self.text = text


class Peer(msgspec.Struct, frozen=True, gc=False):
    """The client's end of a connection. All calls on a connection share one instance."""

    host: str
    """The IP address."""
    address: str
    """The IP address and port, as in logs."""
    certificate_name: str | None = None
    """The name in the verified client certificate, if there is one."""


class Call(msgspec.Struct, frozen=True, gc=False):
    """What is known about a call besides its messages."""

    peer: Peer
    token: str | None = None
    """What Authenticate returned. It is a secret."""
    requires_leader: bool = False
    """The client sent `hasleader`: it prefers an error to waiting for a leader."""
    deadline_s: float | None = None
    """When the transport cancels the call, on the event loop's clock."""
    explains_token: bool = False
    """Whether the refusal of a JWT may say why. Clients that got their token from Authenticate
    compare the error's text to decide whether to authenticate again, so they get etcd's own."""
    authority: bytes = b""
    """The host and port that the client has asked for. It may be anything."""
    caller: Caller | None = None
    """Set for the steps of a call that was authenticated once. Otherwise each step checks the token."""

    def __repr__(self) -> str:
        return f"<Call from {self.peer.address}>"


class Stream[Request: Message, Response: Message](Protocol):
    """Both directions of a streaming call. One task may read; several may send."""

    def __aiter__(self) -> AsyncIterator[Request]:
        """Yield the requests until the client half-closes. Raises RpcError for a malformed one.

        The client is held back by flow control while nobody reads.
        """

    async def send(self, *responses: Response) -> None:
        """Queue responses together, in the order of the calls, then wait while the client is behind in reading."""


@dataclass(frozen=True, slots=True)
class Unary[Request: Message]:
    """A method with one request and one response."""

    path: str
    """The gRPC path, such as `/etcdserverpb.KV/Put`."""
    json_paths: tuple[str, ...]
    """The paths below `/v3/` and `/v3beta/`, such as `kv/put`."""
    request_type: type[Request]
    handler: Callable[[Call, Request], Coroutine[Any, Any, Message]]


@dataclass(frozen=True, slots=True)
class Streaming[Request: Message]:
    """A method with a stream of responses, which ends with OK when the handler returns.

    A method that takes a single request, such as Observe, reads only the first.
    """

    path: str
    json_paths: tuple[str, ...]
    request_type: type[Request]
    handler: Callable[[Call, Stream[Request, Any]], Coroutine[Any, Any, None]]


type Query = Mapping[str, Sequence[str]]
"""The values of each parameter."""
type PageAnswer = tuple[int, Mapping[str, object] | str]
"""The HTTP status, and a JSON object or plain text."""


@dataclass(frozen=True, slots=True)
class Page:
    """A GET outside the RPCs, such as `/health`."""

    path: str
    handler: Callable[[Call, Query], Coroutine[Any, Any, PageAnswer]]


type Method = Unary[Any] | Streaming[Any]


@dataclass(frozen=True, slots=True)
class Services:
    """Everything that a port serves. Any other method answers Unimplemented."""

    methods: Sequence[Method]
    pages: Sequence[Page] = ()
    close: Callable[[], Awaitable[None]] | None = None
    """Finishes what cancelled calls have left to do, once all calls have ended."""
