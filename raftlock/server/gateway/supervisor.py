"""A node's own gateway: one worker, which links to the node and asks it for its reports."""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Mapping
from typing import Any

from raftlock.gateways.order import LINK, GatewayMember, Order
from raftlock.server.config.load import ServerConfig
from raftlock.server.gateway.pool import WorkerPool
from raftlock.server.net.listening import LISTEN_BACKLOG, bind
from raftlock.server.runtime.memory import memory_limit
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Membership


def _order_of(config: ServerConfig) -> Order:
    return Order(
        node_id=config.node_id,
        shard=config.shard,
        shard_count=config.shard_count,
        other_shards=[
            at
            for n, peers in enumerate(config.shard_peer_list)
            if n != config.shard
            for at in peers
        ],
        metrics=config.metrics == "on",
        connections_max=config.connection_limits(memory_limit()).http,
        access=config.access,
        own_hosts=config.own_hosts,
        http_host_patterns=config.http_host_patterns,
        trusted_proxies=config.trusted_proxies,
        tls_cert=config.tls_cert,
        tls_key=config.tls_key,
        tls_ca=config.tls_ca,
        tls_client_ca=config.tls_client_ca,
        log_level=config.log_level,
        log_format=config.log_format,
    )


class GatewaySupervisor(WorkerPool):
    """Keeps the gateway running. Create it inside the node's event loop."""

    def __init__(
        self,
        config: ServerConfig,
        *,
        incoming: Callable[[], asyncio.BaseProtocol],
        report: Callable[[str], object],
    ) -> None:
        """Open the ports, or raise OSError. `incoming` creates the protocol for a link, and `report` answers the rest."""
        self._config = config
        self._incoming = incoming
        self._report = report
        with contextlib.ExitStack() as stack:
            ports = {
                field.removesuffix("_address"): self._bind(stack, field)
                for field in config.gateway_ports
            }
            stack.pop_all()
        # Probes may come before the gateway is up. Other clients are refused until it is, and try another node.
        for listener in ports.get("http", []):
            listener.listen(LISTEN_BACKLOG)
        address = config.etcd_address or config.redis_address or config.http_address
        super().__init__(_order_of(config), [ports], address=address)

    def _bind(self, stack: contextlib.ExitStack, field: str) -> list[socket.socket]:
        return [stack.enter_context(one) for one in bind(field, *self._config.listeners[field])]

    def list_members(self, membership: Membership, addresses: Mapping[NodeId, str]) -> None:
        """Tell the gateway which members have one. `addresses` has the `etcd_address` of peers."""
        addresses = {**addresses, NodeId(self._config.node_id): self._config.etcd_address}
        # Peers cannot connect unless both or neither use TLS.
        scheme = "https" if self._config.tls_cert else "http"
        members = [
            GatewayMember(
                node_id=member.node_id,
                peer_url=f"{scheme}://{member.peer_address}",
                client_url=f"{scheme}://{address}",
                learner=member.learner,
            )
            for member in membership.members
            if (address := addresses.get(member.node_id))
        ]
        self.update(members=tuple(members))

    def samples(self) -> dict[str, dict[tuple[str, ...], Any]]:
        """Return the metrics of the gateway's process."""
        found = self.workers[0].samples()
        if self._config.etcd_address:
            found["raftlock_etcd_gateway_up"] = found["raftlock_gateway_up"]
            found["raftlock_etcd_gateway_restarts_total"] = found["raftlock_gateway_restarts_total"]
        return found

    async def take(self, purpose: str, connection: socket.socket) -> None:
        """Give a link to the node, or send a report."""
        if purpose == LINK:
            await self._loop.connect_accepted_socket(self._incoming, connection)
        else:
            await self.send(self._report(purpose), connection)
