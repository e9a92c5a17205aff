"""Nodes that grant everything until a test tells them otherwise: on a real socket, or far away in simulated time."""

import asyncio
import contextlib
import itertools
import socket
import threading
from collections.abc import Callable, Iterable
from typing import Any, cast

from raftlock.client import AsyncClient
from raftlock_wire.codec import pack, unpack
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

SESSION_TTL_MS = 10_000
STATUS = {
    "id": 1, "pid": 1, "role": "leader", "term": 1, "leader": 1, "commit_index": 1,
    "applied_index": 1, "address": "", "healthy": True, "cluster_id": "cluster", "locks": 0,
    "waiters": 0, "sessions": 0,
}  # fmt: skip


class Granting:
    """What a leader with nobody else in the cluster answers."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint
        self.cluster_id = "cluster"
        self.advertised: str | None = None
        """The address that it gives as its own, if not the true one."""
        self.renewals = Status.OK
        """The answer to each lease of a renewal."""
        self.queues = False
        """Every acquire waits."""
        self.refuses: tuple[Any, ...] = ()
        """What every acquire and check is answered, if anything."""
        self.refuses_sessions: tuple[Any, ...] = ()
        """What every attempt to open a session is answered, if anything."""
        self.refuses_hello: tuple[Any, ...] = ()
        """What every hello is answered, if it is refused."""
        self.cursors: dict[str, str] = {}
        """For the cursor of a page of a list, that of the next. All pages are empty."""
        self.rev = 1
        """Of every lease."""
        self.count = 0
        """What others did to the session so far (rule L9)."""
        self.leader: Granting | None = None
        """Whom it names as the leader, if not itself."""
        self._ttls_ms: dict[int, int] = {}
        self._tokens = itertools.count(1_000)
        self._sessions = itertools.count(1)

    def answer(self, request: tuple[Any, ...]) -> tuple[Any, ...]:
        """Return the answer to a request, from its status on."""
        ok = int(Status.OK)
        match Op(request[0]):
            case Op.HELLO if self.refuses_hello:
                return self.refuses_hello
            case Op.HELLO if request[4] not in (None, self.cluster_id):
                return (int(Status.BAD_REQUEST), False, "cluster_id", "another cluster")
            case Op.HELLO:
                if self.leader is not None:
                    nodes = ((1, self.leader.endpoint), (2, self.endpoint))
                    return (ok, True, 1, self.cluster_id, 2, nodes, {})
                return (
                    ok,
                    True,
                    1,
                    self.cluster_id,
                    1,
                    ((1, self.advertised or self.endpoint),),
                    {},
                )
            case Op.OPEN_SESSION if self.refuses_sessions:
                return self.refuses_sessions
            case Op.OPEN_SESSION:
                return (ok, True, next(self._sessions), SESSION_TTL_MS, 0)
            case Op.ATTACH:
                return (ok, True, request[2], SESSION_TTL_MS, self.count)
            case Op.KEEP_ALIVE:
                return (ok, True, self.count)
            case Op.ACQUIRE | Op.ACQUIRE_CLAIMS | Op.CHECK if self.refuses:
                return self.refuses
            case Op.ACQUIRE | Op.ACQUIRE_CLAIMS if self.queues:
                return (int(Status.QUEUED), False, self.count, 1)
            case Op.ACQUIRE | Op.ACQUIRE_CLAIMS:
                token = next(self._tokens)
                self._ttls_ms[token] = request[7]
                return (ok, True, self.count, token, 1)
            case Op.RENEW:
                return (ok, True, tuple(self._renewed(token) for _, token in request[2]))
            case Op.CHANGE_TTL if request[5] != self.rev:
                return (int(Status.HELD), True, self.rev, 30_000)
            case Op.CHANGE_TTL:
                self.rev += 1
                self._ttls_ms[request[3]] = request[4]
                return (ok, True, self.rev, request[4])
            case Op.DESCRIBE:
                return (ok, True, 0, 0, 0, 0, 0, (), "", ())
            case Op.GET:
                return (ok, True, 0, None)
            case Op.LIST:
                return (ok, True, 0, (), self.cursors.get(request[4], ""))
            case Op.AUDIT_READ:
                return (ok, True, 0, (), 1, 0, True, ())
            case Op.MEMBERS:
                return (ok, True, self.cluster_id, True, ())
            case Op.CANCEL:
                return (int(Status.CANCELLED), True, self.count, 0, 0)
            case Op.CHECK | Op.CHANGE_METADATA:
                return (ok, True, 1)
            case Op.FORCE_RELEASE:
                return (ok, True, request[5])
            case Op.NODE_STATUS:
                return (ok, True, STATUS)
            case Op.SETTINGS:
                return (ok, True, {})
            case _:
                return (ok, True)

    def _renewed(self, token: int) -> tuple[Any, ...]:
        if self.renewals is Status.NOT_HELD:
            return (int(Status.NOT_HELD), 0)
        ttl_ms = self._ttls_ms.get(token, 0)
        return (int(self.renewals), None, self.rev, ttl_ms, ttl_ms)


class FakeNode(Granting):
    """A node of one thread on a real socket. What it was asked is kept in order."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        super().__init__(f"127.0.0.1:{self._listener.getsockname()[1]}")
        self.asked: list[tuple[int, tuple[Any, ...]]] = []
        """(number of the connection, request)"""
        self.silent = False
        """Takes requests and answers none."""
        self.unanswered: set[Op] = set()
        """Of these codes it answers none."""
        self._news = threading.Condition()
        self._connections: list[socket.socket] = []
        self._threads = [threading.Thread(target=self._accept, daemon=True)]
        self._threads[0].start()

    def close(self) -> None:
        """Close the listener and every connection."""
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._threads[0].join(10)  # it may still have taken one
        self.hang_up()
        for connection in self._connections:
            connection.close()
        for thread in self._threads:
            thread.join(10)

    def hang_up(self) -> None:
        """End every connection; the next ones are taken."""
        for connection in self._connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def seen(self, op: Op) -> list[tuple[Any, ...]]:
        """Return the requests of this code so far."""
        return [request for _, request in self.asked if request[0] == op]

    def take_away(self, resource: str, token: int) -> None:
        """Tell the first client, on its first connection, that an administrator ended its lock."""
        self.count += 1
        self._send(self._connections[0], (0, int(Event.LOST), 1, self.count, resource, token))

    def wait_for(self, op: Op, count: int = 1) -> None:
        """Wait until so many requests of this code came."""
        with self._news:
            came = self._news.wait_for(lambda: len(self.seen(op)) >= count, timeout=60)
        assert came, f"{count} of {op.name} did not come, but {self.asked}"

    def wait_for_end(self, connection: int) -> None:
        """Wait until the client has closed a connection, in every process that has it."""
        self._threads[connection + 1].join(60)
        assert not self._threads[connection + 1].is_alive()

    def connections_with(self, op: Op) -> set[int]:
        """Return over which connections requests of this code came."""
        return {number for number, request in self.asked if request[0] == op}

    def _accept(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            number = len(self._connections)
            self._connections.append(connection)
            self._threads.append(
                threading.Thread(target=self._serve, args=(connection, number), daemon=True)
            )
            self._threads[-1].start()

    def _serve(self, connection: socket.socket, number: int) -> None:
        try:
            with connection.makefile("rb") as stream:
                while header := stream.read(4):
                    for request in unpack(stream.read(int.from_bytes(header, "big"))):
                        self._take(connection, number, request)
        except OSError:
            return

    def _take(self, connection: socket.socket, number: int, request: tuple[Any, ...]) -> None:
        with self._news:
            # Judged before anybody hears of the request, and silences the node then.
            answers = not self.silent and request[0] not in self.unanswered
            self.asked.append((number, request))
            self._news.notify_all()
        if answers:
            self._send(connection, (request[1], *self.answer(request)))

    @staticmethod
    def _send(connection: socket.socket, message: tuple[Any, ...]) -> None:
        payload = pack((1, message))
        connection.sendall(len(payload).to_bytes(4, "big") + payload)


class FarNode(Granting):
    """A node in the simulated time of the test's loop, whose answers take `round_trip_s` seconds to come."""

    def __init__(self, round_trip_s: float, endpoint: str = "far:7401") -> None:
        super().__init__(endpoint)
        self.up = True
        self._lines: list[_Line] = []
        self.round_trip_s = round_trip_s
        self.asked: list[int] = []
        """The code of each request."""
        self.frame_s = 0.0
        """How long a frame takes from its first byte to its last."""
        self.called_at: list[float] = []
        """When each connection was made."""

    def accept(self, protocol: asyncio.BaseProtocol) -> asyncio.BaseTransport:
        """Take a connection."""
        if not self.up:
            raise ConnectionRefusedError("the node is down")
        self.called_at.append(asyncio.get_running_loop().time())
        self._lines.append(line := _Line(self, protocol))
        protocol.connection_made(line)
        return line

    def hang_up(self) -> None:
        """End every connection."""
        for line in self._lines:
            line.close()


class _Network:
    """A Dialer to far nodes."""

    def __init__(self, nodes: Iterable[FarNode]) -> None:
        self._nodes = {node.endpoint: node for node in nodes}

    def address_count(self, endpoint: str) -> int:
        return 1

    async def connect(
        self, factory: Callable[[], asyncio.BaseProtocol], endpoint: str, tls: None
    ) -> asyncio.BaseTransport:
        return self._nodes[endpoint].accept(factory())


def client_of(*nodes: FarNode, others: Iterable[FarNode] = ()) -> AsyncClient:
    """Return a client that tries these nodes in this order, and can reach `others` too.

    With the fixture `loop_time` it lives in simulated time.
    """
    endpoints = [node.endpoint for node in nodes]
    client = AsyncClient(endpoints)
    client._router.first.link._endpoints = endpoints
    client._router.first.link._dialer = _Network([*nodes, *others])  # type: ignore[assignment]
    return client


class _Line(asyncio.Transport):
    """A connection to a far node, as the client sees it."""

    def __init__(self, node: FarNode, protocol: asyncio.BaseProtocol) -> None:
        super().__init__()
        self._node, self._protocol = node, cast("asyncio.Protocol", protocol)
        self._closed = False
        self._free_at = 0.0

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.writelines([data])

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        for frame in list_of_data:
            for request in unpack(bytes(frame[4:])):
                self._node.asked.append(request[0])
                payload = pack((1, (request[1], *self._node.answer(request))))
                asyncio.get_running_loop().call_later(self._node.round_trip_s, self._come, payload)

    def _come(self, payload: bytes) -> None:
        """Let a frame come, a slow one in ten parts behind those before it."""
        data = len(payload).to_bytes(4, "big") + payload
        if not self._node.frame_s:
            self._receive(data)
            return
        loop = asyncio.get_running_loop()
        size = -(-len(data) // 10)
        begin = max(loop.time(), self._free_at)
        self._free_at = begin + self._node.frame_s
        for number in range(10):
            part = data[number * size : (number + 1) * size]
            loop.call_at(begin + self._node.frame_s * (number + 1) / 10, self._receive, part)

    def _receive(self, part: bytes) -> None:
        if part and not self._closed:
            self._protocol.data_received(part)

    def is_closing(self) -> bool:
        return self._closed

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    abort = close
