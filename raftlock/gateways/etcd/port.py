"""etcd's port of a worker."""

import asyncio

from msgspec.structs import replace

from raftlock.gateways.backend import Backend
from raftlock.gateways.etcd.net.server import Server
from raftlock.gateways.etcd.services import EtcdServices
from raftlock.gateways.net.hosts import HostCheck


class EtcdPort:
    """Serves etcd's API from the worker's backend."""

    def __init__(self, backend: Backend, cluster_id: str, connections_max: int) -> None:
        order, supervisor = replace(backend.order, cluster_id=cluster_id), backend.supervisor
        self._services = EtcdServices(
            order,
            lambda: supervisor.state.members,
            lambda identity, protocol: supervisor.connect(identity, protocol),
        )
        self._server = Server(
            self._services.declare(),
            hosts=HostCheck(order),
            warn=backend.warn,
            connections_max=connections_max,
        )
        self.refused = self._server._refused

    def incoming(self) -> asyncio.Protocol:
        """Create the protocol for a new connection."""
        return self._server.incoming()

    async def stop(self) -> None:
        """End the calls, and let them withdraw their keys."""
        await self._server.stop()
        await self._services.close()
