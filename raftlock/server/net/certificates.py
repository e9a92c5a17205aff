"""The TLS contexts of a node or a gateway, which are rebuilt when the certificate files change."""

import contextlib
import logging
import math
import ssl
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftlock.server.config.schema import ConfigError
from raftlock.server.config.watched_files import WatchedFiles
from raftlock.server.log_throttle import NODE_LOG
from raftlock.telemetry import logs
from raftlock.transport.tls import BadPem, called, calling, earliest_expiry

SOON_S = 14 * 86_400.0
"""Warn about a certificate that expires within this time."""
WARN_EVERY_S = 86_400.0


class Contexts(NamedTuple):
    """Contexts that are built from the same files and replaced together. All are None without TLS."""

    for_clients: ssl.SSLContext | None = None
    for_members: ssl.SSLContext | None = None
    to_members: ssl.SSLContext | None = None
    for_etcd: ssl.SSLContext | None = None


class Certificates:
    """Provides the current TLS contexts, or None without TLS. Thread-safe; ask again for every connection."""

    FIELDS: tuple[str, ...] = ("tls_cert", "tls_key", "tls_ca", "tls_client_ca")

    def __init__(
        self,
        config: object,
        *,
        clock: Callable[[], float] = time.monotonic,
        alpn: Sequence[str] = (),
    ) -> None:
        """Read the files that `config` names in its FIELDS, or raise a ConfigError that names the one at fault.

        `alpn` is offered on etcd's port.
        """
        self._alpn = alpn
        self._files = {name: path for name in self.FIELDS if (path := getattr(config, name))}
        self._watched = WatchedFiles(self._files.values(), clock=clock)
        self._clock = clock
        self._warn_at_s = clock()
        self.expiries_s: dict[str, float] = {}
        """Per setting: the earliest expiry of a certificate in its file, as Unix time."""
        self._contexts = self._read()

    def for_clients(self) -> ssl.SSLContext | None:
        """Return the server context of the client and HTTP ports."""
        return self._contexts.for_clients

    def for_etcd(self) -> ssl.SSLContext | None:
        """Return the server context of etcd's port, if there is an `alpn`."""
        return self._contexts.for_etcd

    def for_members(self) -> ssl.SSLContext | None:
        """Return the server context of the peer port."""
        return self._contexts.for_members

    def to_members(self) -> ssl.SSLContext | None:
        """Return the client context for connections to peers."""
        return self._contexts.to_members

    @property
    def has_files(self) -> bool:
        """Return whether any connection uses TLS."""
        return bool(self._files)

    @property
    def reload_failed(self) -> bool:
        """Return whether the files have changed and cannot be used, so that the previous ones still are."""
        return self._watched.is_stale

    def read_again(self) -> None:
        """Reload the files if they have changed, and warn once a day of certificates that expire soon."""
        self.reload()
        self._warn()

    def reload(self) -> None:
        """Reload the files if they have changed."""
        if self._watched.changed():
            try:
                self._contexts = self._read()
            except (ConfigError, OSError) as error:
                # Perhaps only half of a new pair is written. Keep the old one, and retry at the next check.
                logs.event(NODE_LOG, "tls_unreadable", level=logging.WARNING, why=str(error))
            else:
                self._watched.mark_in_use()
                logs.event(NODE_LOG, "tls_read_again", files=" ".join(self._files.values()))
                self._warn_at_s = self._clock()

    def soon(self) -> dict[str, int]:
        """Return the days left for each setting whose certificate expires soon: 0 or less if it has expired."""
        now_s = time.time()
        return {
            name: math.ceil((end_s - now_s) / 86_400)
            for name, end_s in self.expiries_s.items()
            if end_s - now_s < SOON_S
        }

    def _warn(self) -> None:
        now_s = self._clock()
        if self._files and now_s >= self._warn_at_s:
            self._warn_at_s = now_s + WARN_EVERY_S
            for name, days in self.soon().items():
                logs.event(
                    NODE_LOG,
                    "tls_expires",
                    level=logging.WARNING,
                    file=self._files[name],
                    days=days,
                )

    def _read(self) -> Contexts:
        try:
            contexts = self._build(*(self._files.get(name, "") for name in self.FIELDS))
        except BadPem as error:
            field = next(name for name, path in self._files.items() if path == error.path)
            raise ConfigError(field, error.problem) from error
        ends = {
            name: earliest_expiry(path) for name, path in self._files.items() if "key" not in name
        }
        self.expiries_s = {name: end_s for name, end_s in ends.items() if end_s is not None}
        return contexts

    def _build(self, *paths: str) -> Contexts:
        cert, key, ca, client_ca = paths
        if not cert:
            return Contexts()
        # Members may act as clients: a node's health check presents the node's own certificate.
        return self._for_callers(cert, key, (client_ca, ca) if client_ca else ())._replace(
            for_members=called(cert, key, callers=(ca,)), to_members=calling(ca, cert, key)
        )

    def _for_callers(self, cert: str, key: str, cas: Sequence[str]) -> Contexts:
        for_etcd = called(cert, key, callers=cas, alpn=self._alpn) if self._alpn else None
        return Contexts(for_clients=called(cert, key, callers=cas), for_etcd=for_etcd)


class GatewayCertificates(Certificates):
    """Those of a separate gateway, which has one certificate for its callers and perhaps another for the nodes."""

    FIELDS = ("server_cert", "server_key", "tls_client_ca", "tls_ca", "tls_cert", "tls_key")

    def _build(self, *paths: str) -> Contexts:
        cert, key, client_ca, ca, *own = paths
        cas = (client_ca,) if client_ca else ()
        contexts = self._for_callers(cert, key, cas) if cert else Contexts()
        return contexts._replace(to_members=calling(ca, *own) if ca else None)


def admits_as_member(ca: str, cert: str, key: str) -> bool:
    """Return whether a peer port that trusts `ca` would accept this certificate, by a handshake in memory."""
    dialer = calling(ca, cert, key)
    dialer.check_hostname, dialer.verify_mode = False, ssl.CERT_NONE
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    peer_port = called(cert, key, callers=(ca,)).wrap_bio(there, back, server_side=True)
    # Three exchanges suffice, even if the server asks for a second hello.
    for end in (dialer.wrap_bio(back, there), peer_port) * 3:
        try:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
        except ssl.SSLError:
            return False
    return True
