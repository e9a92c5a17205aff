"""Reloads a node's access file and certificates on a timer, and reports the ones that failed to reload."""

import asyncio
import time
from collections.abc import Callable

from raftlock.replica.access.authorization import Access
from raftlock.replica.replica import Replica
from raftlock.server.config.access_file import AccessFile
from raftlock.server.config.load import ServerConfig
from raftlock.server.net.certificates import Certificates

POLL_EVERY_S = 1.0
"""How often connections with a revoked key are closed, a batch at a time. Files are checked less often (`WatchedFiles`)."""


class Reloader:
    """The files that a node rereads while it runs."""

    def __init__(
        self,
        config: ServerConfig,
        *,
        wake: Callable[[], None],
        access_changed: Callable[[Access], None] = lambda _access: None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Read the files, or raise ConfigError. `wake` asks the replica for a turn."""
        self.certificates = Certificates(config, clock=clock)
        self._access = AccessFile(config.access, clock=clock) if config.access else None
        self._has_tls = bool(config.tls_cert)
        self._wake = wake
        self._access_changed = access_changed
        self._replica: Replica | None = None
        self._revoked_left = False
        """Whether connections with a revoked key are still open."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def failed(self) -> dict[str, bool]:
        """Return, for `access` and `tls` if configured, whether the files have changed and cannot be used."""
        failed = {} if self._access is None else {"access": self._access.reload_failed}
        return failed | ({"tls": self.certificates.reload_failed} if self._has_tls else {})

    def attach(self, replica: Replica) -> None:
        """Put the access rules in force on a replica, now and whenever they change."""
        self._replica = replica
        self._publish(replica, rules_changed=True)

    def start(self) -> None:
        """Poll now, and then on the running loop until `stop`."""
        self._timer = asyncio.get_running_loop().call_later(POLL_EVERY_S, self.start)
        self.poll()

    def stop(self) -> None:
        """Stop polling."""
        if self._timer is not None:
            self._timer.cancel()

    def poll(self) -> None:
        """Reload the files that have changed."""
        self.certificates.read_again()
        rules_changed = self._access is not None and self._access.read_again()
        if self._replica is not None:
            self._publish(self._replica, rules_changed=rules_changed)

    def _publish(self, replica: Replica, *, rules_changed: bool) -> None:
        replica.status.reload_failed = [name for name, failed in self.failed.items() if failed]
        if self._access is not None and rules_changed:
            self._access_changed(self._access.access)
        if self._access is not None and (rules_changed or self._revoked_left):
            self._revoked_left = replica.allow(self._access.access)
            self._wake()
