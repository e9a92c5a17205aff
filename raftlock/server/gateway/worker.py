"""Builds a gateway's worker from its order, and runs it until SIGTERM."""

import asyncio
import contextlib
import gc
import logging
import signal
import socket
import ssl
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Protocol

import msgspec
import uvloop

from raftlock.client.net.router import Router as Links
from raftlock.gateways.backend import Backend
from raftlock.gateways.cluster.connector import OWN_NODE, LinkConnector, NodeConnector
from raftlock.gateways.cluster.monitor import LinkMonitor
from raftlock.gateways.cluster.router import Router
from raftlock.gateways.net.hosts import HostCheck
from raftlock.gateways.order import LINK, SERVING, Note, Order, Sampled, State, Supervision
from raftlock.server.config.schema import ConfigError
from raftlock.server.gateway.access_reports import AccessReporter
from raftlock.server.identity.authenticator import AccessAuthenticator
from raftlock.server.identity.tokens import ON_A_GATEWAY, ON_A_NODE
from raftlock.server.log_throttle import NODE_LOG, LogThrottle
from raftlock.server.net.certificates import Certificates, GatewayCertificates
from raftlock.server.net.listening import Listener, serve_on
from raftlock.server.runtime.memory import resident_size
from raftlock.server.runtime.rlimit import gateway_connections_max, raise_file_limit
from raftlock.telemetry import logs
from raftlock.telemetry.samples import Samples, series_of
from raftlock.transport.hosts import Networks
from raftlock.upgrade.outbound import MixedConnector

log = logging.getLogger("raftlock.gateway")

GC_THRESHOLD = 20_000
"""Allocations between collections of the youngest generation. Most requests are over by then."""
ACCEPTS_MAX = 16
"""Connections in one iteration of the event loop. A busy worker's iterations are long, and a balancer
opens a connection for each request that finds none idle."""
PORTS_MAX = 3
"""HTTP, etcd and Redis."""
RELOAD_EVERY_S = 1.0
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
        self._supervisor = supervisor
        self._certificates = _certificates_of(order)
        self._authenticator = AccessAuthenticator(ON_A_GATEWAY if order.is_separate else ON_A_NODE)
        self._access = None
        if order.access:
            from raftlock.server.config.access_file import AccessFile

            self._access = AccessFile(order.access)
            self._authenticator.allow(self._access.access)
        ports = bool(order.http_fds) + bool(order.etcd_fds) + bool(order.redis_fds)
        room = gateway_connections_max(ports=ports, tls=bool(order.tls_cert))
        self._connections_max = min(order.connections_max, room)
        warn = LogThrottle().warn
        self._connector = self._new_connector()
        key = None if supervisor.state.access_key is None else self._own_key
        self._links = Links(order.endpoints or [OWN_NODE], self._connector, key)
        router = Router(
            self._links,
            own=None if order.is_separate else order.shard,
            count=order.shard_count,
            connections_max=self._connections_max,
            warn=warn,
        )
        self._backend = Backend(order, supervisor, router, self._authenticator, warn)
        self._reporter = AccessReporter(order, router, self._links)
        self._listeners: list[Listener] = []
        self._stops: dict[str, Callable[[], Awaitable[None]]] = {}
        self._all_samples = self._samples
        self._redis_samples: Callable[[], Samples] = dict

    def _new_connector(self) -> LinkConnector:
        tls, authenticates = self._certificates.to_members, bool(self._order.access)
        if self._order.is_separate:
            return LinkConnector(tls, authenticates=authenticates)
        return (MixedConnector if self._order.shard_count > 1 else NodeConnector)(
            tls,
            authenticates=authenticates,
            own_cluster_id=self._supervisor.cluster_id,
            open_own=lambda wire: self._supervisor.connect(LINK, lambda: wire),
            other_shards=self._order.other_shards,
        )

    def _own_key(self) -> str:
        return self._supervisor.state.access_key or ""

    def told(self, state: State) -> None:
        """Take a new state from the supervisor."""
        is_scraped = state.scrapes != self._supervisor.state.scrapes
        if state.access_key != self._supervisor.state.access_key:
            # A link would otherwise keep an API key that a node once accepted, although that has lost its right.
            for channel in (self._links.first, *self._links.channels.values()):
                channel.link.credential.rejected()
        self._supervisor.told(state)
        if is_scraped:
            _tell(Sampled(state.scrapes, msgspec.msgpack.encode(series_of(self._all_samples()))))

    async def run(self) -> None:
        """Serve until SIGTERM, and then let the requests finish."""
        serving = asyncio.create_task(self._serve())
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, serving.cancel)
        await asyncio.wait([serving])
        if not serving.cancelled():
            serving.result()
        router, stops = self._backend.router, self._stops
        # etcd's and Redis's clients have no use for a refusal, and move on when their connection closes.
        early = [stops.pop(name)() for name in ("etcd", "redis") if name in stops]
        await asyncio.gather(router.withdraw(within_s=FINISH_TIMEOUT_S), *early)
        for listener in self._listeners:
            listener.close()
        await asyncio.gather(router.stop(), *(stop() for stop in stops.values()))
        self._authenticator.stop()

    async def _serve(self) -> None:
        order, backend, certificates = self._order, self._backend, self._certificates
        background = [asyncio.create_task(self._reload())]
        if order.http_fds:
            from raftlock.gateways.http.server import HttpServer

            http = HttpServer(backend, self._connections_max, self._samples)
            self._all_samples = http.samples
            await self._listen("http", http, order.http_fds, certificates.for_clients)
        if order.is_separate:
            backend.router.start()
            monitor = LinkMonitor(backend.router, self._links, _tell, backend.warn)
            await monitor.first_link(self._connector, order.endpoints)
            background.append(asyncio.create_task(monitor.run()))
        else:
            await backend.supervisor.cluster_id()
            backend.router.start()
        if order.etcd_fds:
            from raftlock.gateways.etcd.net.server import Server
            from raftlock.gateways.etcd.services import EtcdServices

            etcd = Server(
                EtcdServices(backend).declare(),
                hosts=HostCheck(order),
                warn=backend.warn,
                connections_max=self._connections_max,
            )
            await self._listen("etcd", etcd, order.etcd_fds, certificates.for_etcd)
        if order.redis_fds:
            from raftlock.gateways.redis.server import RedisServer

            redis = RedisServer(backend, self._connections_max)
            self._redis_samples = redis.samples
            await self._listen("redis", redis, order.redis_fds, certificates.for_clients)
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD)
        _write(SERVING)
        await asyncio.gather(*background)

    async def _listen(
        self,
        name: str,
        port: Port,
        descriptors: Sequence[int],
        tls: Callable[[], ssl.SSLContext | None],
    ) -> None:
        self._stops[name] = port.stop
        listener = await serve_on(
            [socket.socket(fileno=descriptor) for descriptor in descriptors],
            port.incoming,
            tls=tls,
            refused=lambda address, why: port.refused(address, "tls", why),
            proxies=Networks.parse(self._order.trusted_proxies),
            bad_header=lambda address, why: port.refused(address, "proxy_header", why),
            accepts_max=ACCEPTS_MAX,
        )
        self._listeners.append(listener)

    async def _reload(self) -> None:
        certificates = self._certificates
        # A node warns of its own certificates' expiry.
        reload_tls = certificates.read_again if self._order.is_separate else certificates.reload
        while True:
            await asyncio.sleep(RELOAD_EVERY_S)
            reload_tls()
            if (file := self._access) is not None:
                if file.read_again():
                    self._authenticator.allow(file.access)
                self._reporter.report(file.access.fingerprint, reload_failed=file.reload_failed)

    def _samples(self) -> Samples:
        certificates, links = self._certificates, self._links
        files = {"access": self._access, "tls": certificates if certificates.has_files else None}
        channels = links.channels.values() or [links.first]
        return {
            **self._authenticator.samples(),
            **self._redis_samples(),
            "raftlock_gateway_cpu_seconds_total": {(): time.process_time()},
            "raftlock_gateway_resident_memory_bytes": {(): resident_size()},
            "raftlock_gateway_link_up": {
                (str(one.link.shard),): int(one.link.wire is not None) for one in channels
            },
            "raftlock_gateway_reload_failed": {
                (name,): int(one.reload_failed) for name, one in files.items() if one is not None
            },
            "raftlock_tls_expiry_timestamp_seconds": {
                (name,): end_s for name, end_s in certificates.expiries_s.items()
            },
        }


def _certificates_of(order: Order) -> Certificates:
    alpn: Sequence[str] = ()
    if order.etcd_fds:
        from raftlock.gateways.etcd.net.server import ALPN_PROTOCOLS

        alpn = ALPN_PROTOCOLS
    if not order.is_separate:
        return Certificates(order, alpn=alpn)
    files = SimpleNamespace(
        server_cert=order.tls_cert,
        server_key=order.tls_key,
        tls_client_ca=order.tls_client_ca,
        tls_ca=order.tls_ca,
        tls_cert=order.link_cert,
        tls_key=order.link_key,
    )
    return GatewayCertificates(files, alpn=alpn)


def _write(line: bytes) -> None:
    sys.stdout.buffer.write(line + b"\n")
    sys.stdout.flush()


def _tell(note: Note) -> None:
    _write(msgspec.json.encode(note))


async def _run(order: Order, states: SimpleQueue[bytes]) -> None:
    loop, decode = asyncio.get_running_loop(), msgspec.json.Decoder(State).decode
    worker = Worker(order, Supervision(order.supervisor_fd, decode(states.get())))

    def follow() -> None:
        with contextlib.suppress(RuntimeError):  # the loop has closed
            while True:
                loop.call_soon_threadsafe(worker.told, decode(states.get()))

    threading.Thread(target=follow, daemon=True).start()
    await worker.run()


def main(encoded_order: str, states: SimpleQueue[bytes]) -> int:
    """Serve, and return the exit code. `states` gets the lines that the supervisor writes."""
    order = msgspec.json.decode(encoded_order, type=Order)
    logs.configure(
        level=order.log_level,
        log_format=order.log_format,
        node_id=order.node_id,
        worker=order.worker if order.is_separate else None,
    )
    # The code that reloads files is the node's, and its lines must not pass for the node's own.
    NODE_LOG.name = log.name
    raise_file_limit(PORTS_MAX * order.connections_max, tls=bool(order.tls_cert), ports=PORTS_MAX)
    try:
        uvloop.run(_run(order, states))
    except (OSError, ConfigError) as error:
        logs.event(log, "gateway_failed", level=logging.ERROR, why=str(error))
        return 1
    except Exception as error:  # noqa: BLE001 - a bare traceback would break a JSON log
        logs.event(log, "gateway_failed", level=logging.ERROR, why=repr(error), exc_info=True)
        return 1
    return 0
