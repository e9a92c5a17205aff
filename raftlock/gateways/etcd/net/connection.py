"""What the connections of both HTTP versions share."""

from collections.abc import Callable
from dataclasses import dataclass

from raftlock.gateways.etcd.net.calls import Calls
from raftlock.gateways.etcd.rpc import Peer
from raftlock.gateways.net.guard import Guard, Guarded, Guards
from raftlock.gateways.net.memory import Memory


@dataclass(frozen=True, slots=True)
class Port:
    """The state of a port, as its connections see it."""

    guards: Guards
    memory: Memory
    calls: Calls
    refused: Callable[[str, str, str], None]
    """Takes the address, a short reason and a message."""


class Connection(Guarded):
    """A connection whose version of HTTP is known."""

    def __init__(self, port: Port, guard: Guard) -> None:
        super().__init__(guard)
        self.port = port
        host = guard.address.rpartition(":")[0]
        self.peer = Peer(host, guard.address, guard.certificate_name or None)
        self.closed = False

    def held_size(self) -> int:
        """Return the bytes that the connection holds, apart from the transport's buffer."""
        raise NotImplementedError

    def report(self) -> None:
        """Bring the port's count of memory up to date, which may drop this connection or another."""
        size = 0 if self.closed else self.held_size() + self.transport.get_write_buffer_size()
        self.port.memory.report(self, size)

    def drop(self, reason: str, why: str) -> None:
        """Close the connection at once, and log why."""
        self.closed = True
        self.port.refused(self.peer.address, reason, why)
        self.transport.abort()

    def close(self) -> None:
        """See Guarded."""
        if not self.closed:
            self.closed = True
            super().close()

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.BaseProtocol."""
        self.closed = True
        super().connection_lost(exc)
        self.report()
