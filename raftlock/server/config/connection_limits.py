"""How many connections a node accepts: what its settings say, or what a share of its memory holds."""

from typing import NamedTuple

from raftlock_wire.limits import WATCHES_MAX

CONNECTION_SIZE = 10 << 10
"""An idle client connection: in its node, in the kernel, and in the leader that it is forwarded to."""
HTTP_CONNECTION_SIZE = 48 << 10
"""The same for an HTTP connection that waits for a lock."""
TLS_SIZE = 60 << 10
"""What TLS adds to either."""
CLIENTS_SHARE, HTTP_SHARE = 8, 32
"""The client port may use an eighth of the memory, and HTTP a thirty-second."""
HTTP_CONNECTIONS_MIN = 256
"""Blocking acquires and watches may not use the last 128."""


class ConnectionLimits(NamedTuple):
    """The limits of one node. Its limit on open files may allow fewer."""

    clients: int
    http: int

    @property
    def watches(self) -> int:
        """Return the limit on all watches, which lets every client have one."""
        return max(WATCHES_MAX, self.clients)


SMALLEST_DEFAULTS = ConnectionLimits(clients=20_000, http=4_096)


def default_limits(memory_size: int, *, tls: bool) -> ConnectionLimits:
    """Return the limits of a node that has this much memory, in bytes."""
    extra = TLS_SIZE if tls else 0
    clients = memory_size // CLIENTS_SHARE // (CONNECTION_SIZE + extra)
    http = memory_size // HTTP_SHARE // (HTTP_CONNECTION_SIZE + extra)
    return ConnectionLimits(
        clients=max(clients, SMALLEST_DEFAULTS.clients), http=max(http, SMALLEST_DEFAULTS.http)
    )
