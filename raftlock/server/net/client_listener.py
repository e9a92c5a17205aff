"""Accepts or refuses connections from clients and from gateways, and passes their frames to the node."""

import asyncio
from typing import Protocol

from raftlock.replica.clients.connections import goodbye
from raftlock.replica.replica import Replica
from raftlock.server.meter import Meter
from raftlock.transport.client_connection import ClientConnection, GatewayConnection
from raftlock.transport.connections import Closer, Connection
from raftlock.transport.frames import why_too_large
from raftlock.transport.ports import ClientPort, LocalNode
from raftlock_wire import limits
from raftlock_wire.errors import FrameTooLarge

GATEWAY = "gateway"
"""The principal of the sessions of a node's own gateway."""


class ClientHost(LocalNode, Protocol):
    """What the client port needs from the node."""

    meter: Meter
    clients_max: int
    client_count: int

    @property
    def replica(self) -> Replica | None:
        """Return the replica, or None while the node has no cluster."""

    def refusal(self) -> tuple[str, str]:
        """Return why clients are refused now, as a metric label and a message, or two empty strings."""

    def attach(self, port: ClientPort, *, is_gateway: bool = False) -> str:
        """Admit a client or a node's gateway. Return the reason for refusing it, or ""."""

    def complain(self, address: str, reason: str, why: str) -> None:
        """Count and log a refused or dropped client."""


class ClientListener:
    """The `ClientHandler` of all client connections."""

    def __init__(self, node: ClientHost) -> None:
        self._node = node
        self._closer = Closer()

    def incoming(self) -> Connection:
        """Create the protocol for a new connection."""
        return ClientConnection(self, closer=self._closer)

    def from_gateway(self) -> Connection:
        """Create the protocol for a link of this node's gateway."""
        return GatewayConnection(self, closer=self._closer, address="local", principal=GATEWAY)

    def from_member(self, connection: Connection, hello: bytes) -> None:
        """Take over a connection of the peer port whose first frame opens a link."""
        connection.principal = GATEWAY
        connection.hand_over(
            self,
            frame_size_max=limits.FRAME_SIZE_MAX,
            close_backlog_size=limits.WRITE_BUFFER_CLOSE_SIZE,
        )
        self.received(connection, hello)

    def tls_failed(self, address: str, why: str) -> None:
        """Report a failed TLS handshake."""
        self._node.complain(address, "tls", why)

    def bad_header(self, address: str, why: str) -> None:
        """Report an invalid PROXY protocol header."""
        self._node.complain(address, "proxy_header", why)

    def connected(self, connection: Connection) -> None:
        """Admit or refuse a client, and start its hello timeout."""
        reason, why = self._node.refusal()
        # Only the client port makes a plain ClientConnection. A node never locks its own gateway out.
        is_gateway = type(connection) is not ClientConnection
        is_full = self._node.client_count >= self._node.clients_max
        if is_full and not (why or isinstance(connection, GatewayConnection)):
            reason, why = "limit", f"more than {self._node.clients_max} connections"
        if why:
            self._refuse(connection, reason, why)
            return
        self._node.attach(connection, is_gateway=is_gateway)
        self._node.meter.connections_accepted += 1
        asyncio.get_running_loop().call_later(
            limits.HELLO_TIMEOUT_MS / 1_000, self._check_hello, connection
        )

    def _refuse(self, connection: Connection, reason: str, why: str) -> None:
        self._node.meter.connections_refused += 1
        self._node.complain(connection.address, reason, why)
        connection.send(goodbye("refused", why))
        if reason == "limit":
            # Close at once: a lingering connection would use the descriptor that we are short of.
            connection.hang_up()
        else:
            connection.close()

    def _check_hello(self, connection: Connection) -> None:
        assert self._node.replica is not None
        client = self._node.replica.clients.local.get(connection.tag)
        if client is not None and not client.greeted:
            why = f"no hello within {limits.HELLO_TIMEOUT_MS} ms"
            self._node.complain(connection.address, "no_hello", why)
            connection.send(goodbye("hello", why))
            connection.close()

    def received(self, connection: Connection, payload: bytes) -> None:
        """Pass on a frame. The first is a valid hello or ends the connection, so later ones may be large."""
        connection.frame_size_max = limits.FRAME_SIZE_MAX
        self._node.client_frame(connection, payload)

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        """Disconnect a client whose frame is too large."""
        self._disconnect(connection, "frame_too_large", why_too_large(error))

    def unfinished(self, connection: Connection) -> None:
        """Disconnect a client that takes too long to finish a frame."""
        why = f"a frame that began is not whole after {limits.FRAME_TIMEOUT_MS} ms"
        self._disconnect(connection, "frame_too_slow", why)

    def _disconnect(self, connection: Connection, reason: str, why: str) -> None:
        self._node.complain(connection.address, reason, why)
        connection.send(goodbye(reason, why))
        connection.close()

    def unread(self, connection: Connection) -> None:
        """Report a client that has stopped reading."""
        self._node.complain(connection.address, "unread", "the client is not reading its answers")

    def disconnected(self, connection: Connection) -> None:
        """Detach the client, and report it if the connection timed out."""
        if connection.timed_out:
            self._node.complain(
                connection.address,
                "silent",
                f"the client's host has not responded for {limits.CLIENT_SILENCE_MS} ms",
            )
        self._node.client_disconnected(connection)
