"""A pipelining ZooKeeper client: one session, and one write per iteration of the event loop.

kazoo encodes the requests. Its own client passes each one between threads, and would use more CPU
time than the servers. The records are defined in ZooKeeper's `zookeeper.jute`.
"""

import asyncio
import struct
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, cast

from kazoo.exceptions import EXCEPTIONS  # type: ignore[import-untyped]
from kazoo.protocol import serialization  # type: ignore[import-untyped]
from kazoo.security import OPEN_ACL_UNSAFE  # type: ignore[import-untyped]

from bench.harness.servers import Refused
from bench.peers.base import PeerTally
from raftlock.client.arguments import host_and_port

SESSION_S = 10.0
OK, CONNECTION_LOSS = 0, -4
"""Values of KeeperException.Code."""
_EPHEMERAL = 1
_ANY_VERSION = -1
_LENGTH = struct.Struct("!i")
_REQUEST = struct.Struct("!iii")
"""Length, xid and type."""
_REPLY = struct.Struct("!i12xi")
"""Length and error code, skipping the xid and zxid."""


class Request(NamedTuple):
    """A request that is encoded once and may be sent many times."""

    kind: int
    body: bytes


def _request(record: Any) -> Request:
    return Request(record.type, bytes(record.serialize()))


def _create(path: str) -> Any:
    return serialization.Create(path, b"bench", OPEN_ACL_UNSAFE, _EPHEMERAL)


def create_request(path: str) -> Request:
    return _request(_create(path))


def delete_request(path: str) -> Request:
    return _request(serialization.Delete(path, _ANY_VERSION))


def fill_request(paths: Iterable[str]) -> Request:
    """Return a multi-operation that creates the nodes. Its error code is OK even if it fails."""
    return _request(serialization.Transaction([_create(path) for path in paths]))


def refusal(error: int) -> str | None:
    """Return the name of an error code, or None for OK."""
    return None if error == OK else EXCEPTIONS[error].__name__


class Session(asyncio.Protocol):
    """A session that sets no watches, so that each frame answers the oldest request.

    It never reconnects: after a loss, or SESSION_S of silence, requests get CONNECTION_LOSS.
    """

    _transport: asyncio.Transport

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._opened: asyncio.Future[bool] = self._loop.create_future()
        self._xid = 0
        self._unread = b""
        self._unsent: list[bytes] = []
        self._in_flight: deque[Callable[[int], None]] = deque()
        self._lost = False
        self._heard_at = self._loop.time()

    @classmethod
    async def connect(cls, address: str) -> Session:
        """Open a session. Raise OSError if nothing listens, and Refused if the server is not serving."""
        _, session = await asyncio.get_running_loop().create_connection(
            cls, *host_and_port(address)
        )
        if not await session._opened:
            raise Refused("no session")
        return session

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        hello = _request(
            serialization.Connect(0, 0, round(SESSION_S * 1_000), 0, bytes(16), False)
        ).body
        # The handshake has no error field: a server that refuses a session disconnects.
        self._in_flight.append(lambda _: settle(self._opened, not self._lost))
        self._transport.write(_LENGTH.pack(len(hello)) + hello)
        self._loop.call_later(SESSION_S / 3, self._keep_alive)

    def connection_lost(self, _exc: Exception | None) -> None:
        self._lost = True
        while self._in_flight:
            self._in_flight.popleft()(CONNECTION_LOSS)

    def data_received(self, data: bytes) -> None:
        self._heard_at = self._loop.time()
        data, at = self._unread + data, 0
        while at + _REPLY.size <= len(data):
            length, error = _REPLY.unpack_from(data, at)
            if at + _LENGTH.size + length > len(data):
                break
            at += _LENGTH.size + length
            self._in_flight.popleft()(error)
        self._unread = data[at:]

    def send(self, request: Request, answered: Callable[[int], None] = lambda _: None) -> None:
        """Send a request. `answered` is later called with OK or the error code."""
        if self._lost:
            self._loop.call_soon(answered, CONNECTION_LOSS)
            return
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._xid += 1
        length = _REQUEST.size - _LENGTH.size + len(request.body)
        self._unsent += _REQUEST.pack(length, self._xid, request.kind), request.body
        self._in_flight.append(answered)

    def _flush(self) -> None:
        if not self._transport.is_closing():
            self._transport.write(b"".join(self._unsent))
        self._unsent.clear()

    def _keep_alive(self) -> None:
        if self._lost:
            return
        if self._loop.time() - self._heard_at >= SESSION_S:
            self.abort()
            return
        if self._opened.done():
            self.send(_request(serialization.Ping()))
        self._loop.call_later(SESSION_S / 3, self._keep_alive)

    def abort(self) -> None:
        """Drop the connection, and leave the session to expire."""
        self._transport.abort()

    async def close(self) -> None:
        """End the session now, so that its nodes do not expire during a later measurement."""
        closed: asyncio.Future[int] = self._loop.create_future()
        self.send(_request(serialization.Close()), lambda error: settle(closed, error))
        await closed
        self._transport.close()


def settle(future: asyncio.Future[Any], value: object) -> None:
    if not future.cancelled():
        future.set_result(value)


class NodeSlot:
    """Creates and deletes one ephemeral node in turn, until stopped or disconnected."""

    def __init__(self, session: Session, path: str, tally: PeerTally) -> None:
        self._session, self._tally = session, tally
        self._create, self._delete = create_request(path), delete_request(path)
        self._held, self._sent_at = False, 0.0
        self.running = True

    def send(self) -> None:
        self._sent_at = time.perf_counter()
        self._session.send(self._delete if self._held else self._create, self._answered)

    def _answered(self, error: int) -> None:
        self._tally.record(time.perf_counter() - self._sent_at, refusal(error))
        self._held ^= error == OK
        if self.running and error != CONNECTION_LOSS:
            self.send()
