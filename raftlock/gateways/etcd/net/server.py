"""The port: admits connections, and tells HTTP/2 from HTTP/1.1 by their first bytes."""

import asyncio
from collections.abc import Callable
from typing import Protocol

from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.net.authority import PREFACE
from raftlock.gateways.etcd.net.calls import Api, Calls
from raftlock.gateways.etcd.net.connection import Connection, Port
from raftlock.gateways.etcd.net.grpc_api import GrpcApi, is_grpc
from raftlock.gateways.etcd.net.http1 import Http1Connection
from raftlock.gateways.etcd.net.http2 import Http2Connection, Http2Stream
from raftlock.gateways.etcd.net.json_api import JsonApi
from raftlock.gateways.etcd.rpc import Services
from raftlock.gateways.net.guard import Guard, Guarded, Guards
from raftlock.gateways.net.hosts import HostCheck
from raftlock.gateways.net.memory import Memory

ALPN_PROTOCOLS = ("h2", "http/1.1")


class Warn(Protocol):
    """Logs a rate-limited warning."""

    def __call__(self, event: str, /, **fields: object) -> None: ...


class Server:
    """Serves gRPC and JSON on the connections of a listener that the caller opens.

    server = Server(services, hosts=HostCheck(settings), warn=warn)
    listener = await loop.create_server(server.incoming, host, port)
    """

    def __init__(
        self,
        services: Services,
        *,
        hosts: HostCheck,
        warn: Warn,
        connections_max: int = limits.CONNECTIONS_MAX,
    ) -> None:
        self._warn = warn
        self._close = services.close
        self._grpc = GrpcApi(services)
        self._json = JsonApi(services, hosts, self.refused)
        limit = connections_max
        guards = Guards(lambda guard: _Switch(guard, self._connection), self.refused, limit)
        self.port = Port(guards, Memory(limits.MEMORY_SIZE_MAX), Calls(), self.refused)

    def incoming(self) -> asyncio.Protocol:
        """Create the protocol for a new connection."""
        return self.port.guards.incoming()

    async def stop(self) -> None:
        """End the calls with Unavailable and close the connections, without waiting for any client."""
        await self.port.calls.stop()
        await self.port.guards.close()
        if self._close is not None:
            await self._close()

    def refused(self, address: str, reason: str, why: str) -> None:
        """Report a connection or a request that was refused or dropped."""
        self._warn("client_refused", address=address, reason=reason, why=why)

    def _connection(self, guard: Guard, first: bytes) -> Connection:
        if first.startswith(PREFACE):
            return Http2Connection(self.port, guard, self._api_of)
        return Http1Connection(self.port, guard, self._json)

    def _api_of(self, stream: Http2Stream) -> Api[Http2Stream]:
        # JSON arrives here too: over TLS, curl and Go's HTTP client choose HTTP/2.
        return self._grpc if is_grpc(stream.headers) else self._json


class _Switch(Guarded):
    """Waits until the first bytes show the version of HTTP, then leaves its place to a Connection."""

    def __init__(self, guard: Guard, make: Callable[[Guard, bytes], Connection]) -> None:
        super().__init__(guard)
        self._make = make
        self._first = b""

    def data_received(self, data: bytes) -> None:
        self._first = data = self._first + data
        if len(data) >= len(PREFACE) or not PREFACE.startswith(data):
            self.guard.inner = self._make(self.guard, data)
            self.guard.inner.data_received(data)
