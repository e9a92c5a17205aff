"""A pipelining client of ZooKeeper: one session on one connection, and one write for all requests of a turn of the loop.

kazoo encodes the requests. Its own client hands each between threads, and takes more processor time than the servers do.
The records are those of ZooKeeper's `zookeeper.jute`.
"""

import asyncio
import functools
import importlib
import struct
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple, cast

from bench.peers.base import PeerTally, Slot
from bench.peers.calls import Refused

SESSION_S = 10.0
OK, CONNECTION_LOSS, NO_NODE, SESSION_EXPIRED = 0, -4, -101, -112
"""Of KeeperException.Code."""
_EPHEMERAL = 1
_ANY_VERSION = -1
_LENGTH = struct.Struct("!i")
_REQUEST = struct.Struct("!iii")
"""The length of the rest, the xid, the type."""
_REPLY = struct.Struct("!i12xi")
"""The length of the rest and, after xid and zxid, the error."""


class Request(NamedTuple):
    """What is encoded once, and may be sent many times."""

    kind: int
    body: bytes


@functools.cache
def _kazoo(module: str) -> Any:
    return importlib.import_module(f"kazoo.{module}")


def _request(record: str, *fields: object) -> Request:
    made = getattr(_kazoo("protocol.serialization"), record)(*fields)
    return Request(made.type, bytes(made.serialize()))


def _create(name: str) -> Request:
    return _request("Create", f"/{name}", b"bench", _kazoo("security").OPEN_ACL_UNSAFE, _EPHEMERAL)


def _delete(name: str) -> Request:
    return _request("Delete", f"/{name}", _ANY_VERSION)


def _name_of(error: int) -> str:
    return str(_kazoo("exceptions").EXCEPTIONS[error].__name__)


class Session(asyncio.Protocol):
    """A `Caller` whose locks are ephemeral nodes. It sets no watch, so each frame answers the oldest request.

    It does not connect again: after a loss each request gets CONNECTION_LOSS. Silence for SESSION_S is a loss.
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
        """Open a session on a server. Raise OSError if none listens, and Refused if it does not serve."""
        host, _, port = address.rpartition(":")
        _, session = await asyncio.get_running_loop().create_connection(cls, host, int(port))
        if not await session._opened:
            raise Refused("no session")
        return session

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Ask for a new session."""
        self._transport = cast("asyncio.Transport", transport)
        hello = _request("Connect", 0, 0, round(SESSION_S * 1_000), 0, bytes(16), False).body
        # This one answer has no error in it: a server that gives no session hangs up.
        self._in_flight.append(lambda _: _settle(self._opened, not self._lost))
        self._transport.write(_LENGTH.pack(len(hello)) + hello)
        self._loop.call_later(SESSION_S / 3, self._keep_alive)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - all losses count alike
        """Fail what is in flight."""
        self._lost = True
        while self._in_flight:
            self._in_flight.popleft()(CONNECTION_LOSS)

    def data_received(self, data: bytes) -> None:
        """Hand on the error of each whole answer."""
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
        """Send a request. `answered` gets its error, or OK, in a later turn."""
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
            self._transport.abort()
            return
        if self._opened.done():
            self.send(_request("Ping"))
        self._loop.call_later(SESSION_S / 3, self._keep_alive)

    async def _call(self, request: Request, *allowed: int) -> int:
        answer: asyncio.Future[int] = self._loop.create_future()
        self.send(request, functools.partial(_settle, answer))
        if (error := await answer) != OK and error not in allowed:
            raise Refused(_name_of(error))
        return error

    async def acquire(self, name: str) -> int:
        """See Caller."""
        await self._call(_create(name))
        return 1

    async def release(self, name: str, grant: int) -> None:  # noqa: ARG002 - the node is the grant
        """See Caller."""
        await self._call(_delete(name))

    async def is_held(self, name: str, *, stale: bool) -> bool:
        """See Caller. Its reads are stale unless a sync goes before them, which need not be waited for."""
        if not stale:
            self.send(_request("Sync", f"/{name}"))
        return await self._call(_request("Exists", f"/{name}", None), NO_NODE) == OK

    async def close(self) -> None:
        """End the session, and with it its nodes: else they would end during a later measurement."""
        await self._call(_request("Close"), CONNECTION_LOSS, SESSION_EXPIRED)
        self._transport.close()


def _settle(future: asyncio.Future[Any], value: object) -> None:
    if not future.cancelled():
        future.set_result(value)


class NodeSlot(Slot):
    """An ephemeral node that is created and deleted by turns, until the connection is lost."""

    def __init__(self, session: Session, name: str, tally: PeerTally) -> None:
        super().__init__(tally)
        self._session = session
        self._create, self._delete = _create(name), _delete(name)

    def send(self) -> None:
        """See Slot."""
        self._session.send(self._delete if self.held else self._create, self._done)

    def _done(self, error: int) -> None:
        if error == CONNECTION_LOSS:
            self.running = False
        self.answered(None if error == OK else _name_of(error))
