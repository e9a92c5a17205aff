"""Opens a gateway's links: to its own node over an inherited socket, and to others over TCP."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from raftlock.client.core.core import HELLO_ID
from raftlock.client.core.retry import Rng
from raftlock.client.errors import Unavailable
from raftlock.client.net.connection import CONNECT_TIMEOUT_S, Connection, framed
from raftlock.client.net.connector import Connector, new_nonce
from raftlock.gateways.core.link import LinkSession
from raftlock.transport.dialer import Dialer
from raftlock_wire.answers import Answer, Forbidden, Welcome
from raftlock_wire.limits import PROTOCOL_VERSION
from raftlock_wire.requests import OpenLink

OWN_NODE = "this node"
"""The only endpoint of a node's own gateway."""


class LinkConnection(Connection):
    """A connection whose core is a `LinkSession`."""

    def __init__(self, received: Callable[[bytes], None], greeting: OpenLink) -> None:
        super().__init__(received, greeting)
        self.cluster_id = greeting.cluster_id

    def encode(self, messages: Sequence[Any]) -> bytes:
        """Return a frame of the senders, and of their requests."""
        return framed(list(zip(*messages, strict=True)))


class LinkConnector(Connector):
    """The connector of a separate gateway."""

    moves_when_busy = True

    def __init__(self, tls: Callable[[], ssl.SSLContext | None], *, authenticates: bool) -> None:
        super().__init__(None)
        self._current_tls = tls
        self._authenticates = authenticates
        self.refusal = ""
        """Why a node has last refused the gateway itself, or "" if one has accepted it since."""

    def core(self, rng: Rng) -> LinkSession:
        """Return the core for another shard."""
        return LinkSession(rng=rng, nonces=new_nonce)

    def connection(
        self, received: Callable[[bytes], None], key: str | None, cluster_id: str | None
    ) -> LinkConnection:
        """Return a link that is not open yet."""
        return LinkConnection(received, self._greeting(key, cluster_id))

    def _greeting(self, key: str | None, cluster_id: str | None) -> OpenLink:
        versions = PROTOCOL_VERSION, PROTOCOL_VERSION
        return OpenLink(HELLO_ID, *versions, cluster_id, key, "gateway", self._authenticates)

    async def open(self, wire: Connection, endpoint: str, dialer: Dialer) -> None:
        """Connect with the current certificates."""
        self._tls = self._current_tls()
        wire.hello.add_done_callback(partial(self._greeted, endpoint))
        await super().open(wire, endpoint, dialer)

    def _greeted(self, endpoint: str, hello: asyncio.Future[Answer]) -> None:
        if hello.cancelled() or hello.exception():
            return
        if isinstance(answer := hello.result(), Welcome | Forbidden):
            self.refusal = f"{endpoint}: {answer.why}" if isinstance(answer, Forbidden) else ""

    async def reach(self, address: str) -> None:
        """Raise OSError, WireError or Unavailable unless a node answers at this address."""
        self._tls = self._current_tls()
        await super().reach(address)


class NodeConnector(LinkConnector):
    """The connector of a node's own gateway. It reaches other shards as that node would, on their peer ports."""

    def __init__(
        self,
        tls: Callable[[], ssl.SSLContext | None],
        *,
        authenticates: bool,
        own_cluster_id: Callable[[], Awaitable[str]],
        open_own: Callable[[Connection], Awaitable[object]],
        other_shards: Sequence[str],
    ) -> None:
        super().__init__(tls, authenticates=authenticates)
        self._own_cluster_id = own_cluster_id
        self._open_own = open_own
        self.witnesses = other_shards

    async def open(self, wire: Connection, endpoint: str, dialer: Dialer) -> None:
        """Connect. The own shard is reached only through the own node, whose stale reads and status callers ask for."""
        assert isinstance(wire, LinkConnection)
        own_id = await self._own_cluster_id()
        is_own_shard = (
            wire.cluster_id == own_id if wire.cluster_id else endpoint not in self.witnesses
        )
        if is_own_shard != (endpoint == OWN_NODE):
            raise Unavailable("it belongs to another shard")
        await (self._open_own(wire) if is_own_shard else super().open(wire, endpoint, dialer))

    async def reach(self, address: str) -> None:
        """Exchange a hello, since a peer port answers no request for its status."""
        wire = self.connection(lambda _: None, None, None)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await super().open(wire, address, Dialer())
                await wire.hello
        finally:
            wire.close()
            wire.abort()

    def stays_with(self, endpoint: str) -> bool:
        """Return whether it is the own node."""
        return endpoint == OWN_NODE
