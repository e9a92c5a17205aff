"""The limit on open files. A node and its gateway each have their own."""

import resource
import sys

from raftlock_wire import limits

FILES_OWN = 384
"""Descriptors that clients may not use, kept for the log, snapshots, the audit and the peer port."""
GATEWAY_FILES_OWN = 128
"""The same in a gateway, for its event loop, its links and the files that it reloads."""
SHARED_MIN = 16
"""The number of connections that a node accepts however low its limit is."""
TLS_PORTS = 2
"""The client and peer ports of a node."""


def clients_max(*, files: int, tls: bool) -> int:
    """Return how many client connections a node has descriptors for."""
    return max(SHARED_MIN, files - FILES_OWN - (TLS_PORTS * handshakes_max(files) if tls else 0))


def file_limit() -> int:
    """Return how many files this process may open."""
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if files == resource.RLIM_INFINITY else files


def handshakes_max(files: int) -> int:
    """Return the limit on concurrent TLS handshakes per port. Even a silent one uses a descriptor."""
    return max(1, min(limits.TLS_HANDSHAKES_MAX, files // 16))


def gateway_connections_max(*, ports: int, tls: bool) -> int:
    """Return how many connections each of a gateway's ports has descriptors for."""
    files = file_limit()
    return max(
        SHARED_MIN, (files - GATEWAY_FILES_OWN) // ports - (handshakes_max(files) if tls else 0)
    )


def raise_file_limit(connections: int, *, tls: bool, ports: int = TLS_PORTS) -> None:
    """Raise the soft limit on open files to what the connections may need, up to the hard limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = connections + FILES_OWN
    if tls:
        wanted += ports * limits.TLS_HANDSHAKES_MAX
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
