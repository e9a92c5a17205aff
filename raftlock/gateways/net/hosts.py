"""The check of the Host header against DNS rebinding.

A web page can point its own domain at a node's address, and the browser then lets it read the node's answers. Such a
request still carries the page's domain as its Host. So a node answers only to hosts that no outsider can control.
"""

import socket
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Protocol

from raftlock.transport.hosts import canonical, ip_of

PRIVATE_SUFFIXES = (".localhost", ".local", ".internal", ".home.arpa", ".svc")
"""Nobody can register a name below these in the public DNS. The last is Kubernetes' short form of a service's name."""
MONITORING_PATHS = frozenset({"/healthz", "/readyz", "/metrics"})
"""Probes and scrapers use whatever name their service discovery gives them. These pages show no lock and no address."""
HOSTS_REMEMBERED = 64


class HostSettings(Protocol):
    """The settings that decide which hosts are allowed."""

    @property
    def tls_cert(self) -> str:
        """Return the certificate's path, or "" without TLS."""

    @property
    def access(self) -> str:
        """Return the access file's path, or "" if keys are not checked."""

    @property
    def own_hosts(self) -> list[str]:
        """Return the hosts in the node's own addresses."""

    @property
    def http_host_patterns(self) -> list[str]:
        """Return the additional Host values to accept."""


class HostCheck:
    """Decides whether a request could come from a rebound web page."""

    def __init__(self, config: HostSettings) -> None:
        self._tls = bool(config.tls_cert)
        self._checks_keys = bool(config.access)
        own = [*config.own_hosts, socket.gethostname()]
        self._patterns = frozenset(canonical(host) for host in (*own, *config.http_host_patterns))

    def allows(self, host_header: str, path: str, *, has_key: bool) -> bool:
        """Return whether to answer a request."""
        # Over TLS the browser itself refuses a certificate that does not name the page's domain.
        if self._tls or path in MONITORING_PATHS:
            return True
        # A page knows no access key, and the API refuses a wrong one.
        if has_key and self._checks_keys and path.startswith("/api/"):
            return True
        return _is_allowed(host_header, self._patterns)

    def allows_change_from_page(self, host_header: str, *, has_key: bool) -> bool:
        """Return whether a browser may change a lock. `http_hosts = "*"` lets any site read, but never this."""
        if self._tls or (has_key and self._checks_keys):
            return True
        return _is_allowed(host_header, self._patterns - {"*"})


@lru_cache(maxsize=HOSTS_REMEMBERED)
def _is_allowed(host_header: str, patterns: frozenset[str]) -> bool:
    host = canonical(_without_port(host_header))
    return (
        ip_of(host) is not None
        or "." not in host
        or host.endswith(PRIVATE_SUFFIXES)
        or any(fnmatchcase(host, pattern) for pattern in patterns)
    )


def _without_port(address: str) -> str:
    return address if address.endswith("]") else address.rsplit(":", 1)[0]
