"""What the HTTP gateway needs from the node that runs it."""

import asyncio
from collections.abc import Callable
from typing import Protocol

from raftlock.gateways.net.guard import ConnectionLimit
from raftlock.gateways.net.hosts import HostSettings
from raftlock.gateways.ports import Priority
from raftlock.gateways.shards.router import RouterHost
from raftlock.telemetry.exposition import Samples
from raftlock.transport.hosts import Networks


class HttpSettings(HostSettings, Protocol):
    """The node's settings that concern HTTP."""

    @property
    def node_id(self) -> int:
        """Return the node's ID."""

    @property
    def shard(self) -> int:
        """Return the number of the node's shard."""

    @property
    def shard_count(self) -> int:
        """Return the number of shards, which is 1 for a cluster that is not sharded."""

    @property
    def metrics(self) -> str:
        """Return "on" if /metrics is served."""

    @property
    def proxies(self) -> Networks:
        """Return the addresses whose X-Forwarded-For is believed."""


class ConnectionBudget(ConnectionLimit, Protocol):
    """HTTP's share of the node's file descriptors."""

    http_requests: int
    """Requests in progress. The node counts its in-process connections, and the gateway subtracts the idle ones."""

    http_watches_max: int
    """The limit on open event streams."""

    def http_requests_max(self, priority: Priority) -> int:
        """Return the number of requests in progress at which those of this priority are refused."""


class HttpHost(RouterHost, Protocol):
    """The node as the HTTP gateway sees it."""

    @property
    def config(self) -> HttpSettings:
        """Return the node's settings."""

    @property
    def descriptors(self) -> ConnectionBudget:
        """Return the limits on connections and requests."""

    @property
    def stopping(self) -> bool:
        """Return whether the node is shutting down, and refuses new requests."""

    @property
    def draining(self) -> bool:
        """Return whether the node has been told to stop, even if it still serves."""

    @property
    def gateway_is_down(self) -> bool:
        """Return whether the node should serve etcd's clients, and does not."""

    def samples(self) -> Samples:
        """Return the node's metrics, apart from the gateway's own."""

    def count_http_refusal(self, reason: str) -> None:
        """Count a refused or dropped connection."""

    async def listen_http(
        self, incoming: Callable[[], asyncio.BaseProtocol], refused: Callable[[str, str, str], None]
    ) -> Callable[[], None]:
        """Open the HTTP port, and return the function that closes it. `refused` takes an address, a label and a message."""
