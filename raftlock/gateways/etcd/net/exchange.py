"""One HTTP request and its response, whichever version of HTTP carries them."""

import asyncio
import re
from abc import ABC, abstractmethod
from collections.abc import Sequence

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.rpc import Call, Code, Peer, RpcError
from raftlock_wire.limits import ADDRESS_SIZE_MAX, AUTH_SIZE_MAX

type Headers = Sequence[tuple[bytes, bytes]]

_TIMEOUT = re.compile(rb"(\d{1,8})([HMSmun])")
_UNIT_S = {b"H": 3_600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}


class Exchange(ABC):
    """The request's metadata, both bodies, and the task that serves them. Once the client has left, writes do nothing."""

    __slots__ = ("_timer", "headers", "interruption", "peer", "responding", "task")

    def __init__(self, peer: Peer, headers: dict[bytes, bytes]) -> None:
        self.peer = peer
        self.headers = headers
        """By lower-case name, with HTTP/2's `:method`, `:path` and `:authority`. Emptied by `begin_call`."""
        self.responding = False
        """Whether the response's headers have been sent."""
        self.task: asyncio.Task[None] | None = None
        self.interruption: RpcError | None = None
        self._timer: asyncio.TimerHandle | None = None

    def begin_call(self) -> Call:
        """Read the call's metadata, and start its deadline. Raise RpcError."""
        get = self.headers.get
        # The JSON API takes any gRPC metadata with a prefix.
        token = get(b"token") or get(b"authorization") or get(b"grpc-metadata-token")
        is_bearer = token is not None and token[:7].lower() == b"bearer "
        token = token[7:] if token and is_bearer else token
        if token and len(token) > AUTH_SIZE_MAX:
            raise RpcError(Code.UNAUTHENTICATED, "etcdserver: invalid auth token")
        requires_leader = (get(b"hasleader") or get(b"grpc-metadata-hasleader")) == b"true"
        deadline_s = None
        if timeout := get(b"grpc-timeout"):
            loop = asyncio.get_running_loop()
            timeout_s = _seconds(timeout)
            deadline_s = loop.time() + timeout_s
            self._timer = loop.call_later(timeout_s, self._expire)
        authority = get(b":authority", b"")
        authority = authority if len(authority) <= ADDRESS_SIZE_MAX else b""
        # A call may last for days, and its headers are not counted as memory.
        self.headers.clear()
        text = token.decode(errors="replace") if token else None
        return Call(self.peer, text, requires_leader, deadline_s, is_bearer, authority)

    def end_call(self) -> None:
        """Forget the task and the deadline."""
        self.task = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def interrupt(self, code: Code, text: str) -> None:
        """Cancel the handler, and have the call end with this status. Only once, so that cleanup is not cancelled."""
        if self.interruption is None and self.task is not None:
            self.interruption = RpcError(code, text)
            self.task.cancel()

    def abandon(self) -> None:
        """Cancel the handler because the client has left."""
        self.interrupt(Code.CANCELLED, "context canceled")

    def _expire(self) -> None:
        self.interrupt(Code.DEADLINE_EXCEEDED, "context deadline exceeded")

    async def read_all(self, size_max: int) -> bytes:
        """Return the whole body. Raise RpcError if it is too large or too slow."""
        body = bytearray()
        try:
            async with asyncio.timeout(limits.REQUEST_TIMEOUT_S):
                while data := await self.read():
                    body += data
                    if len(body) > size_max:
                        raise Failure.TOO_LARGE.error()
        except TimeoutError:
            raise Failure.TIMED_OUT.error() from None
        return bytes(body)

    @abstractmethod
    async def read(self) -> bytes:
        """Return more of the body, or b"" at its end. It counts as held until it is released. Raise RpcError."""

    @abstractmethod
    def hold(self, size: int) -> None:
        """Count more bytes as held, or release some if `size` is negative. The end of the exchange releases all."""

    @abstractmethod
    async def respond(self, status: int, content_type: str, body: bytes) -> None:
        """Send a whole response."""

    @abstractmethod
    async def send_chunk(self, content_type: str, data: bytes) -> None:
        """Send part of a response with status 200, and wait while the client is behind in reading."""

    @abstractmethod
    async def end_chunks(self) -> None:
        """End a response that `send_chunk` began."""


def _seconds(timeout: bytes) -> float:
    match = _TIMEOUT.fullmatch(timeout)
    if match is None:
        raise RpcError(Code.INVALID_ARGUMENT, f"malformed grpc-timeout: {shown(timeout)}")
    return int(match[1]) * _UNIT_S[match[2]]


def shown(value: bytes) -> str:
    """Quote a header's value for an error or a log."""
    return ascii(value[:200].decode(errors="replace"))


def unimplemented(path: bytes) -> RpcError:
    """Return the error for a method that is not served."""
    return RpcError(
        Code.UNIMPLEMENTED,
        f"raftlock does not implement {shown(path)}: it serves etcd's keys, leases, watches, locks and"
        " elections; members, backups and access keys are managed with the raftlock command",
    )
