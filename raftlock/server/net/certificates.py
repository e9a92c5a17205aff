"""A node's TLS contexts, which are rebuilt when the certificate files change."""

import logging
import math
import ssl
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from raftlock.server.config.load import ServerConfig
from raftlock.server.config.schema import ConfigError
from raftlock.server.config.watched_files import WatchedFiles
from raftlock.server.log_throttle import NODE_LOG
from raftlock.telemetry import logs
from raftlock.transport.tls import BadPem, called, calling, earliest_expiry

if TYPE_CHECKING:
    from raftlock.gateways.order import Order

FIELDS = ("tls_cert", "tls_key", "tls_ca", "tls_client_ca")
SOON_S = 14 * 86_400.0
"""Warn about a certificate that expires within this time."""
WARN_EVERY_S = 86_400.0


class Contexts(NamedTuple):
    """Contexts that are built from the same files and replaced together. All are None without TLS."""

    for_clients: ssl.SSLContext | None = None
    for_members: ssl.SSLContext | None = None
    to_members: ssl.SSLContext | None = None


class Certificates:
    """Provides the current TLS contexts, or None without TLS. Thread-safe; ask again for every connection."""

    def __init__(
        self,
        config: ServerConfig | Order,
        *,
        clock: Callable[[], float] = time.monotonic,
        alpn: Sequence[str] = (),
        log: logging.Logger = NODE_LOG,
    ) -> None:
        """Read the files, or raise a ConfigError that names the setting at fault. `alpn` is offered to clients."""
        self._alpn = alpn
        self._log = log
        self._files = {name: getattr(config, name) for name in FIELDS if getattr(config, name)}
        self._watched = WatchedFiles(self._files.values(), clock=clock)
        self._clock = clock
        self._warn_at_s = clock()
        self.expiries_s: dict[str, float] = {}
        """Per setting: the earliest expiry of a certificate in its file, as Unix time."""
        self._contexts = self._read()

    def for_clients(self) -> ssl.SSLContext | None:
        """Return the server context of the client, HTTP and etcd ports."""
        return self._contexts.for_clients

    def for_members(self) -> ssl.SSLContext | None:
        """Return the server context of the peer port."""
        return self._contexts.for_members

    def to_members(self) -> ssl.SSLContext | None:
        """Return the client context for connections to peers."""
        return self._contexts.to_members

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
                logs.event(self._log, "tls_unreadable", level=logging.WARNING, why=str(error))
            else:
                self._watched.mark_in_use()
                logs.event(self._log, "tls_read_again", files=" ".join(self._files.values()))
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
                    self._log,
                    "tls_expires",
                    level=logging.WARNING,
                    file=self._files[name],
                    days=days,
                )

    def _read(self) -> Contexts:
        if not self._files:
            return Contexts()
        cert, key, ca = (self._files[name] for name in FIELDS[:3])
        client_ca = self._files.get("tls_client_ca")
        try:
            contexts = Contexts(
                # Members may act as clients: a node's health check presents the node's own certificate.
                called(cert, key, callers=(client_ca, ca) if client_ca else (), alpn=self._alpn),
                called(cert, key, callers=(ca,)),
                calling(ca, cert, key),
            )
        except BadPem as error:
            field = next(name for name, path in self._files.items() if path == error.path)
            raise ConfigError(field, error.problem) from error
        ends = {
            name: earliest_expiry(path) for name, path in self._files.items() if name != "tls_key"
        }
        self.expiries_s = {name: end_s for name, end_s in ends.items() if end_s is not None}
        return contexts
