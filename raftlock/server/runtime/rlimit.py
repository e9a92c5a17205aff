"""The limit on open files, and how the client port and HTTP share it."""

import resource
import sys

from raftlock.gateways.ports import Priority
from raftlock.server.config.connection_limits import SMALLEST_DEFAULTS, ConnectionLimits
from raftlock_wire import limits

FILES_OWN = 384
"""Descriptors that clients may not use, kept for the log, snapshots, the audit and the peer port."""
GATEWAY_FILES_OWN = 64
"""The same in the etcd gateway's process, for its event loop and certificate files."""
RESERVE = 128
"""Descriptors that each of the client port and HTTP keeps, whatever the other uses. No long poll may use HTTP's."""
SHARED_MIN = 16
"""The number of connections that a node accepts however low its limit is."""
TLS_PORTS = 3
"""The client, peer and HTTP ports."""


class Descriptors:
    """The budget of descriptors for connections, which the client port and HTTP share apart from a reserve for each."""

    def __init__(
        self, *, files: int, tls: bool, most: ConnectionLimits = SMALLEST_DEFAULTS
    ) -> None:
        self._most = most
        self.http_watches_max = most.http_watches
        self.channels_max = most.clients
        """Callers of other shards' gateways. They need no descriptor, but a client's memory."""
        handshakes = TLS_PORTS * handshakes_max(files) if tls else 0
        self._total = max(SHARED_MIN, files - FILES_OWN - handshakes)
        self._reserve = min(RESERVE, self._total // 4)
        self.clients = 0
        """Connections of the client port."""
        self.http_connections = 0
        self.http_requests = 0
        """Requests that wait for the cluster, and withdrawals of acquires whose callers have left."""

    @property
    def clients_max(self) -> int:
        """Return the current limit on client connections, assuming that idle HTTP connections are evicted."""
        unused = self._total - self.http_requests - self._reserve
        return min(self._most.clients, max(self._reserve, unused))

    @property
    def all_in_use(self) -> bool:
        """Return whether a new connection on either port requires closing another."""
        return self.clients + self.http_connections >= self._total

    @property
    def http_connections_max(self) -> int:
        """Return the current limit on HTTP connections."""
        return min(self._most.http, self._total - max(self.clients, self._reserve))

    def http_requests_max(self, priority: Priority) -> int:
        """Return the number of requests in progress at which those of this priority are refused."""
        connections = self.http_connections_max
        waits = min(self._most.http_requests, connections - self._reserve)
        match priority:
            case Priority.WAIT:
                return waits
            case Priority.ORDINARY:
                return (waits + connections) // 2
            case Priority.HOLDER:
                # Without a quorum even these take seconds, and a liveness probe must still get through.
                return connections - self._reserve // 4


def file_limit() -> int:
    """Return how many files this process may open."""
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if files == resource.RLIM_INFINITY else files


def handshakes_max(files: int) -> int:
    """Return the limit on concurrent TLS handshakes per port. Even a silent one uses a descriptor."""
    return max(1, min(limits.TLS_HANDSHAKES_MAX, files // 16))


def gateway_connections_max(*, to_node: int, tls: bool) -> int:
    """Return how many clients fit into the etcd gateway's process, beside at most `to_node` connections to its node."""
    files = file_limit()
    left = files - GATEWAY_FILES_OWN - (handshakes_max(files) if tls else 0)
    return max(SHARED_MIN, left - min(to_node, left // 2))


def raise_file_limit(connections: int, *, tls: bool) -> None:
    """Raise the soft limit on open files to what the connections may need, up to the hard limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = connections + FILES_OWN
    if tls:
        wanted += TLS_PORTS * limits.TLS_HANDSHAKES_MAX
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
