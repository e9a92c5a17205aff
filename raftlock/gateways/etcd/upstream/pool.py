"""The connections to the node: one for each identity, so that the node authorizes and audits every call."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.rpc import Call
from raftlock.gateways.etcd.upstream.connection import Connection
from raftlock.gateways.etcd.upstream.view import ClusterView
from raftlock.gateways.order import Identity
from raftlock_wire import limits

CONNECTIONS_MAX = 1_024
IDLE_S = 60.0
"""An unused connection is closed after this time."""
SWEEP_S = 0.5
"""How often requests and connections are checked for their age. A timer for each would cost more."""

type Dial = Callable[[Identity, Callable[[], Connection]], Awaitable[object]]


class Pool:
    """Opens connections on demand, and closes idle ones."""

    def __init__(self, dial: Dial, view: ClusterView, *, has_access_rules: bool) -> None:
        self._dial = dial
        self._view = view
        self._has_access_rules = has_access_rules
        self._connections: dict[tuple[str, str | None, str | None], Connection] = {}
        """By client host, certificate name and access key."""
        self._sweeping: asyncio.TimerHandle | None = None

    def connection(self, call: Call) -> Connection:
        """Return the connection for a call. It is valid until the caller next awaits. Raise RpcError."""
        peer, key = call.peer, (call.token or None) if self._has_access_rules else None
        identity = peer.host, peer.certificate_name, key
        connection = self._connections.get(identity)
        if connection is not None and connection.is_usable:
            return connection
        if key is not None and not (
            key.isprintable() and len(key.encode()) <= limits.AUTH_SIZE_MAX
        ):
            raise Failure.INVALID_TOKEN.error()
        if connection is None and len(self._connections) >= CONNECTIONS_MAX:
            self._make_room()
        # The connection serves every port of the client's host.
        dial = partial(self._dial, Identity(f"{peer.host}:0", peer.certificate_name or ""))
        connection = self._connections[identity] = Connection(dial, key, self._view)
        if self._sweeping is None:
            self._sweep_later()
        return connection

    def close(self) -> None:
        """Close all connections."""
        if self._sweeping is not None:
            self._sweeping.cancel()
            self._sweeping = None
        while self._connections:
            self._connections.popitem()[1].close()

    def _make_room(self) -> None:
        """Drop a closed connection, or else the idle one that was used longest ago."""
        idle = [item for item in self._connections.items() if item[1].is_idle]
        if not idle:
            raise Failure.TOO_MANY_REQUESTS.error()
        identity, _ = min(idle, key=lambda item: (not item[1].is_closed, item[1].used_s))
        self._connections.pop(identity).close()

    def _sweep_later(self) -> None:
        self._sweeping = asyncio.get_running_loop().call_later(SWEEP_S, self._sweep)

    def _sweep(self) -> None:
        self._sweeping, now_s = None, asyncio.get_running_loop().time()
        for identity, connection in list(self._connections.items()):
            connection.expire(now_s)
            if connection.is_idle and (connection.is_closed or now_s > connection.used_s + IDLE_S):
                self._connections.pop(identity).close()
        if self._connections:
            self._sweep_later()
