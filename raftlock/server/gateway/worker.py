"""Builds a gateway's worker from its order, and runs it until SIGTERM."""

import asyncio
import gc
import logging
import os
import signal
import socket
import sys
import threading
from collections.abc import Awaitable, Callable, Sequence
from queue import SimpleQueue
from typing import Protocol

import msgspec
import uvloop

from raftlock.client.net.router import Router as Links
from raftlock.gateways.backend import Backend
from raftlock.gateways.cluster.connector import OWN_NODE, NodeConnector
from raftlock.gateways.cluster.router import Router
from raftlock.gateways.net.hosts import HostCheck
from raftlock.gateways.order import LINK, SERVING, Order, State, Supervision
from raftlock.server.config.access_file import AccessFile
from raftlock.server.config.reload import POLL_EVERY_S
from raftlock.server.config.schema import ConfigError
from raftlock.server.identity.authenticator import AccessAuthenticator
from raftlock.server.log_throttle import LogThrottle
from raftlock.server.net.certificates import Certificates
from raftlock.server.net.listening import Listener, serve_on
from raftlock.server.runtime.rlimit import gateway_connections_max, raise_file_limit
from raftlock.telemetry import logs
from raftlock.transport.hosts import Networks

log = logging.getLogger("raftlock.gateway")

GC_THRESHOLD = 20_000
"""Allocations between collections of the youngest generation. Most requests are over by then."""
FINISH_TIMEOUT_S = 3.0
"""How long a stopping worker lets requests finish. One that it cuts off has an unknown outcome."""


class Port(Protocol):
    """The server of one port."""

    def incoming(self) -> asyncio.Protocol:
        """Create the protocol for a new connection."""

    def refused(self, address: str, reason: str, why: str) -> None:
        """Report a connection that was refused or dropped."""

    async def stop(self) -> None:
        """End the requests and close the connections."""


class Worker:
    """One worker. Create it inside a running event loop."""

    def __init__(self, order: Order, supervisor: Supervision) -> None:
        """Read the certificates and the access file, or raise ConfigError."""
        self._order = order
        self._certificates = [Certificates(order, log=log)]
        self._authenticator = AccessAuthenticator()
        self._access = AccessFile(order.access) if order.access else None
        if self._access is not None:
            self._authenticator.allow(self._access.access)
        ports = bool(order.http_fds) + bool(order.etcd_fds)
        room = gateway_connections_max(ports=ports, tls=bool(order.tls_cert))
        self._connections_max = min(order.connections_max, room)
        warn = LogThrottle(log=log).warn
        router = Router(
            self._links(supervisor),
            own=order.shard,
            count=order.shard_count,
            connections_max=self._connections_max,
            warn=warn,
        )
        self._backend = Backend(order, supervisor, router, self._authenticator, warn)
        self._listeners: list[Listener] = []
        self._stops: dict[str, Callable[[], Awaitable[None]]] = {}

    def _links(self, supervisor: Supervision) -> Links:
        connector = NodeConnector(
            self._certificates[0].to_members,
            authenticates=bool(self._order.access),
            own_cluster_id=supervisor.cluster_id,
            open_own=lambda wire: supervisor.connect(LINK, lambda: wire),
        )
        return Links([OWN_NODE], connector, None)

    async def run(self) -> None:
        """Serve until SIGTERM, and then let the requests finish."""
        serving = asyncio.create_task(self._serve())
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, serving.cancel)
        await asyncio.wait([serving])
        if not serving.cancelled():
            serving.result()
        router, stops = self._backend.router, self._stops
        # etcd's clients have no use for a refusal, and move on when their connection closes.
        etcd = [stops.pop("etcd")()] if "etcd" in stops else []
        await asyncio.gather(router.withdraw(within_s=FINISH_TIMEOUT_S), *etcd)
        for listener in self._listeners:
            listener.close()
        await asyncio.gather(router.stop(), *(stop() for stop in stops.values()))
        self._authenticator.stop()

    async def _serve(self) -> None:
        order, backend = self._order, self._backend
        reloading = asyncio.create_task(self._reload())
        if order.http_fds:
            from raftlock.gateways.http.server import HttpServer

            http = HttpServer(backend, self._connections_max, self._authenticator.samples)
            await self._listen("http", http, order.http_fds, self._certificates[0])
        await backend.supervisor.cluster_id()
        backend.router.start()
        if order.etcd_fds:
            from raftlock.gateways.etcd.net.server import ALPN_PROTOCOLS, Server
            from raftlock.gateways.etcd.services import EtcdServices

            self._certificates.append(Certificates(order, alpn=ALPN_PROTOCOLS, log=log))
            etcd = Server(
                EtcdServices(backend).declare(),
                hosts=HostCheck(order),
                warn=backend.warn,
                connections_max=self._connections_max,
            )
            await self._listen("etcd", etcd, order.etcd_fds, self._certificates[-1])
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD)
        os.write(sys.stdout.fileno(), SERVING + b"\n")
        await reloading

    async def _listen(
        self, name: str, port: Port, descriptors: Sequence[int], certificates: Certificates
    ) -> None:
        self._stops[name] = port.stop
        listener = await serve_on(
            [socket.socket(fileno=descriptor) for descriptor in descriptors],
            port.incoming,
            tls=certificates.for_clients,
            refused=lambda address, why: port.refused(address, "tls", why),
            proxies=Networks.parse(self._order.trusted_proxies),
            bad_header=lambda address, why: port.refused(address, "proxy_header", why),
        )
        self._listeners.append(listener)

    async def _reload(self) -> None:
        while True:
            await asyncio.sleep(POLL_EVERY_S)
            for certificates in self._certificates:
                certificates.reload()
            if self._access is not None and self._access.read_again():
                self._authenticator.allow(self._access.access)


async def _run(order: Order, states: SimpleQueue[bytes]) -> None:
    loop, decode = asyncio.get_running_loop(), msgspec.json.Decoder(State).decode
    supervisor = Supervision(order.supervisor_fd, decode(states.get()))

    def follow() -> None:
        while True:
            loop.call_soon_threadsafe(supervisor.told, decode(states.get()))

    threading.Thread(target=follow, daemon=True).start()
    await Worker(order, supervisor).run()


def main(encoded_order: str, states: SimpleQueue[bytes]) -> int:
    """Serve, and return the exit code. `states` gets the lines that the supervisor writes."""
    order = msgspec.json.decode(encoded_order, type=Order)
    logs.configure(level=order.log_level, log_format=order.log_format, node_id=order.node_id)
    raise_file_limit(2 * order.connections_max, tls=bool(order.tls_cert))
    try:
        uvloop.run(_run(order, states))
    except (OSError, ConfigError) as error:
        logs.event(log, "gateway_failed", level=logging.ERROR, why=str(error))
        return 1
    except Exception as error:  # noqa: BLE001 - a bare traceback would break a JSON log
        logs.event(log, "gateway_failed", level=logging.ERROR, why=repr(error), exc_info=True)
        return 1
    return 0
