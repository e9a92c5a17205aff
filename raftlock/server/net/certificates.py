"""The certificates of a node: what its ports show and believe, read again when the files change.

It owns which file stands for whom. It must not know what a connection is for.
"""

import logging
import math
import ssl
import time
from collections.abc import Callable
from typing import NamedTuple

from raftlock.server.config.load import ServerConfig
from raftlock.server.config.schema import ConfigError
from raftlock.server.config.watched_files import WatchedFiles
from raftlock.telemetry import logs
from raftlock.transport.expiry import first_end
from raftlock.transport.tls import BadPem, called, calling

log = logging.getLogger("raftlock.node")

FIELDS = ("tls_cert", "tls_key", "tls_ca", "tls_client_ca")
SOON_S = 14 * 86_400.0
"""A certificate that ends within this time is worth a warning."""
WARN_EVERY_S = 86_400.0


class Contexts(NamedTuple):
    """Made of the same files, and replaced together. All are None on a node without TLS."""

    for_clients: ssl.SSLContext | None = None
    for_members: ssl.SSLContext | None = None
    to_members: ssl.SSLContext | None = None


class Certificates:
    """The contexts of a node; None where it speaks no TLS. Any thread may ask for one; ask anew for each connection."""

    def __init__(
        self, config: ServerConfig, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Read the files. Raise ConfigError, which names the field whose file is not what it must be."""
        self._files = {name: getattr(config, name) for name in FIELDS if getattr(config, name)}
        self._watched = WatchedFiles(self._files.values(), clock=clock)
        self._clock = clock
        self._warn_at_s = clock()
        self.ends_s: dict[str, float] = {}
        """For each field: when the first certificate in its file ends, in seconds since 1970."""
        self._contexts = self._read()

    def for_clients(self) -> ssl.SSLContext | None:
        """Return the context of the ports for clients and HTTP."""
        return self._contexts.for_clients

    def for_members(self) -> ssl.SSLContext | None:
        """Return the context of the port for members."""
        return self._contexts.for_members

    def to_members(self) -> ssl.SSLContext | None:
        """Return the context of calls to members."""
        return self._contexts.to_members

    @property
    def reload_failed(self) -> bool:
        """Return whether the files have changed and cannot be used, so that the previous ones still are."""
        return self._watched.is_stale

    def read_again(self) -> None:
        """Reload the files if they have changed, and warn once a day of certificates that expire soon."""
        if self._watched.changed():
            try:
                self._contexts = self._read()
            except (ConfigError, OSError) as error:
                # Half of a new pair, perhaps: it is looked at again, and the old one is shown meanwhile.
                logs.event(log, "tls_unreadable", level=logging.WARNING, why=str(error))
            else:
                self._watched.take()
                logs.event(log, "tls_read_again", files=" ".join(self._files.values()))
                self._warn_at_s = self._clock()
        self._warn()

    def soon(self) -> dict[str, int]:
        """Return the fields whose certificates end soon, and in how many days. Not above 0: they have ended."""
        now_s = time.time()
        return {
            name: math.ceil((end_s - now_s) / 86_400)
            for name, end_s in self.ends_s.items()
            if end_s - now_s < SOON_S
        }

    def _warn(self) -> None:
        now_s = self._clock()
        if self._files and now_s >= self._warn_at_s:
            self._warn_at_s = now_s + WARN_EVERY_S
            for name, days in self.soon().items():
                logs.event(
                    log, "tls_expires", level=logging.WARNING, file=self._files[name], days=days
                )

    def _read(self) -> Contexts:
        if not self._files:
            return Contexts()
        cert, key, ca = (self._files[name] for name in FIELDS[:3])
        client_ca = self._files.get("tls_client_ca")
        try:
            contexts = Contexts(
                # A member may ask as a client does: its health check shows its own certificate.
                called(cert, key, callers=(client_ca, ca) if client_ca else ()),
                called(cert, key, callers=(ca,)),
                calling(ca, cert, key),
            )
        except BadPem as error:
            field = next(name for name, path in self._files.items() if path == error.path)
            raise ConfigError(field, error.problem) from error
        ends = {name: first_end(path) for name, path in self._files.items() if name != "tls_key"}
        self.ends_s = {name: end_s for name, end_s in ends.items() if end_s is not None}
        return contexts
