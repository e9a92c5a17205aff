"""How a client reaches nodes. A gateway, which dials and greets them differently, has a subclass."""

import os
import ssl
from collections.abc import Callable, Sequence

from raftlock.client.core.core import ClientSession
from raftlock.client.core.retry import Rng
from raftlock.client.net.connection import Connection, fetch_status
from raftlock.transport.dialer import Dialer
from raftlock_wire import limits


class Connector:
    """Makes a client's cores and connections."""

    moves_when_busy = False
    """Whether to pause for a move to the leader even if that is near."""
    witnesses: Sequence[str] = ()
    """Further addresses to ask for the map of a set that seems not to have formed."""

    def __init__(
        self, tls: ssl.SSLContext | None, session_ttl_ms: int = limits.SESSION_TTL_MS_DEFAULT
    ) -> None:
        self._tls = tls
        self._session_ttl_ms = session_ttl_ms

    def core(self, rng: Rng) -> ClientSession:
        """Return the core for another shard."""
        return ClientSession(rng=rng, nonces=new_nonce, session_ttl_ms=self._session_ttl_ms)

    def connection(
        self, received: Callable[[bytes], None], key: str | None, cluster_id: str | None
    ) -> Connection:
        """Return a connection that is not open yet."""
        return Connection(received, ClientSession.hello("raftlock-python", key, cluster_id))

    async def open(self, wire: Connection, endpoint: str, dialer: Dialer) -> None:
        """Open a connection, which then sends its hello. Raise OSError or Unavailable."""
        await dialer.connect(lambda: wire, endpoint, self._tls)

    async def reach(self, address: str) -> None:
        """Raise OSError, WireError or Unavailable unless a node answers at this address."""
        await fetch_status(address, tls=self._tls)

    def stays_with(self, _endpoint: str) -> bool:
        """Return whether to keep a connection although its node is silent, leaderless or a follower."""
        return False


def new_nonce() -> bytes:
    """Return the secret of a new session."""
    return os.urandom(limits.NONCE_SIZE)
