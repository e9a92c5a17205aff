"""What happens to the connections of the client port, told to the node.

It owns how one is turned away, and why for what it does or does not. It must not know what a frame says.
"""

import asyncio
from typing import TYPE_CHECKING

from raftlock.replica.admission.connections import goodbye
from raftlock.transport.client_connection import ClientConnection
from raftlock.transport.connections import Closer, Connection
from raftlock.transport.frames import why_too_large
from raftlock_wire import limits
from raftlock_wire.errors import FrameTooLarge

if TYPE_CHECKING:
    from raftlock.server.node import Node


class ClientListener:
    """Hands the life of client connections to the node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._closer = Closer()

    def incoming(self) -> Connection:
        """Make the protocol of a new connection."""
        return ClientConnection(self, closer=self._closer)

    def without_tls(self, address: str, why: str) -> None:
        """Learn of a caller who did not come through the TLS handshake."""
        self._node.complain(address, "tls", why)

    def connected(self, connection: Connection) -> None:
        """Let a client in, and close what says no hello in time."""
        reason, why = self._node.unwelcome()
        if not why and not self._node.make_room_for_client():
            reason, why = "limit", f"more than {self._node.descriptors.clients} connections"
        if why:
            self._refuse(connection, reason, why)
            return
        self._node.attach(connection)
        self._node.meter.connections_accepted += 1
        asyncio.get_running_loop().call_later(
            limits.HELLO_TIMEOUT_MS / 1_000, self._check_hello, connection
        )

    def _refuse(self, connection: Connection, reason: str, why: str) -> None:
        self._node.meter.connections_refused += 1
        self._node.complain(connection.address, reason, why)
        connection.send(goodbye("refused", why))
        if reason == "limit":
            # At once: one that lingers would take the descriptor that is missing.
            connection.hang_up()
        else:
            connection.close()

    def _check_hello(self, connection: Connection) -> None:
        assert self._node.replica is not None
        origin = self._node.replica.clients.local.get(connection.tag)
        if origin is not None and not origin.greeted:
            why = f"no hello within {limits.HELLO_TIMEOUT_MS} ms"
            self._node.complain(connection.address, "no_hello", why)
            connection.send(goodbye("hello", why))
            connection.close()

    def received(self, connection: Connection, payload: bytes) -> None:
        """Take a frame; after the first one, which is a hello or the last, frames may be large."""
        connection.frame_size_max = limits.FRAME_SIZE_MAX
        self._node.client_frame(connection, payload)

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        """See ConnectionHandler."""
        self._turn_away(connection, "frame_too_large", why_too_large(error))

    def unfinished(self, connection: Connection) -> None:
        """See ClientHandler."""
        why = f"a frame that began is not whole after {limits.FRAME_TIMEOUT_MS} ms"
        self._turn_away(connection, "frame_too_slow", why)

    def _turn_away(self, connection: Connection, reason: str, why: str) -> None:
        self._node.complain(connection.address, reason, why)
        connection.send(goodbye(reason, why))
        connection.close()

    def unread(self, connection: Connection) -> None:
        """See ConnectionHandler."""
        self._node.complain(connection.address, "unread", "the client is not reading its answers")

    def disconnected(self, connection: Connection) -> None:
        """See ConnectionHandler."""
        if connection.timed_out:
            self._node.complain(
                connection.address,
                "silent",
                f"the client's host has not responded for {limits.CLIENT_SILENCE_MS} ms",
            )
        self._node.client_disconnected(connection)
