"""The limit on open files, and how the client port and HTTP share it."""

import resource
import sys
from enum import Enum, auto

from raftlock_wire import limits

FILES_OWN = 384
"""Descriptors that no client may use: for the log, snapshots, the audit, and the peer port."""
RESERVE = 128
"""Descriptors that each of the client port and HTTP keeps, whatever the other uses. No long poll may use HTTP's."""
SHARED_MIN = 16
"""Connections that a node takes however low its limit is."""
TLS_PORTS = 3
"""For clients, for members, and HTTP."""


class Priority(Enum):
    """What an HTTP request is for. A busy node refuses them in this order; probes are never refused."""

    WAIT = auto()
    """A long poll, which may keep its connection for an hour."""
    ORDINARY = auto()
    HOLDER = auto()
    """It keeps, checks or ends a grant. Refusing it loses a lock, or keeps those who wait from getting one."""


class Descriptors:
    """The descriptors for connections. They go to whichever port uses them, apart from a reserve for each."""

    def __init__(self, *, files: int, tls: bool) -> None:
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
        """Return how many connections the client port may have now, if idle HTTP connections make way."""
        unused = self._total - self.http_requests - self._reserve
        return min(limits.CONNECTIONS_MAX, max(self._reserve, unused))

    @property
    def all_in_use(self) -> bool:
        """Return whether one more connection, of either port, needs another one to close."""
        return self.clients + self.http_connections >= self._total

    @property
    def http_connections_max(self) -> int:
        """Return how many HTTP connections there may be now."""
        return min(limits.HTTP_CONNECTIONS_MAX, self._total - max(self.clients, self._reserve))

    def http_requests_max(self, priority: Priority) -> int:
        """Return how many requests may be under way for one of this priority to be refused."""
        connections = self.http_connections_max
        waits = min(limits.HTTP_REQUESTS_MAX, connections - self._reserve)
        match priority:
            case Priority.WAIT:
                return waits
            case Priority.ORDINARY:
                return (waits + connections) // 2
            case Priority.HOLDER:
                # Without a quorum these last for seconds too, and a liveness probe must still get through.
                return connections - self._reserve // 4


def file_limit() -> int:
    """Return how many files this process may open."""
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if files == resource.RLIM_INFINITY else files


def handshakes_max(files: int) -> int:
    """Return how many callers of one port may be in their TLS handshake: one that says nothing has a descriptor, too."""
    return max(1, min(limits.TLS_HANDSHAKES_MAX, files // 16))


def raise_file_limit(*, tls: bool) -> None:
    """Allow this process as many open files as connections may need, as far as the hard limit lets it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = limits.CONNECTIONS_MAX + limits.HTTP_CONNECTIONS_MAX + FILES_OWN
    if tls:
        wanted += TLS_PORTS * limits.TLS_HANDSHAKES_MAX
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
