"""The supervisor of `raftlock gateway`. It has no link itself, and describes the gateway from what its workers say."""

import asyncio
import contextlib
import logging
import signal
import socket
import time
from collections.abc import Callable
from typing import Any

import msgspec

from raftlock.gateways import order as o
from raftlock.server.config.gateway import GatewayConfig
from raftlock.server.gateway.pool import Ports, WorkerPool, WorkerProcess, log
from raftlock.server.net.listening import listen_shared
from raftlock.server.runtime.memory import memory_limit
from raftlock.telemetry import logs
from raftlock.telemetry.samples import ProcessSamples, Series
from raftlock.version import package_version

SAMPLES_TIMEOUT_S = 1.0
"""How long a scrape waits for a worker. It is then served without that worker's own metrics."""
KEY_EVERY_S = 1.0
"""How often the file with the gateway's own API key or JWT is read."""


class StartFailed(Exception):
    """The gateway never served, and trying again would not help."""


def _order_of(config: GatewayConfig) -> o.Order:
    return o.Order(
        endpoints=config.endpoints,
        connections_max=config.connections_max(memory_limit()),
        access=config.access,
        own_hosts=[host for host, _ in config.listeners.values()],
        http_host_patterns=config.http_host_patterns,
        trusted_proxies=config.trusted_proxies,
        tls_cert=config.server_cert,
        tls_key=config.server_key,
        tls_client_ca=config.tls_client_ca,
        tls_ca=config.tls_ca,
        link_cert=config.tls_cert,
        link_key=config.tls_key,
        log_level=config.log_level,
        log_format=config.log_format,
    )


class SeparateGateway(WorkerPool):
    """Any number of workers, which link to a cluster over the network."""

    def __init__(self, config: GatewayConfig, ready: Callable[[str], None]) -> None:
        """Open the ports, or raise OSError. `ready` gets the URL when all workers first serve."""
        ports: list[Ports] = [{} for _ in range(config.workers)]
        self.addresses: dict[str, str] = {}
        for field, (host, port) in config.listeners.items():
            name = field.removesuffix("_address")
            for each, sockets in zip(
                ports, listen_shared(field, host, port, len(ports)), strict=True
            ):
                each[name] = sockets
            shown = f"[{host}]" if ":" in host else host
            self.addresses[name] = f"{shown}:{ports[0][name][0].getsockname()[1]}"
        super().__init__(_order_of(config), ports, address=self.addresses["http"])
        self._scheme = "https" if config.server_cert else "http"
        self._ready: Callable[[str], None] | None = ready
        self._started_s = time.monotonic()
        self._links: dict[int, list[o.ShardLink]] = {}
        self._sampled: dict[int, o.Sampled] = {}
        self._has_sampled = asyncio.Event()
        self.over: asyncio.Future[str] = self._loop.create_future()
        """Gets why the gateway cannot start, or "" when it has been stopped."""

    def end(self, why: str = "") -> None:
        """Resolve `over`."""
        if not self.over.done():
            self.over.set_result(why)

    async def drain(self, after_ms: int) -> None:
        """Stop being ready, serve for `after_ms`, and stop the workers."""
        self.update(draining=True)
        await asyncio.sleep(after_ms / 1_000)
        await self.withdraw()
        self.end()

    def heard(self, worker: WorkerProcess, line: bytes) -> None:
        """Record what a worker says."""
        if self._ready is not None and self.serving:
            ready, self._ready = self._ready, None
            ready(f"{self._scheme}://{self.address}")
        match o.note_of(line):
            case o.Linked(shards):
                self._links[worker.number] = shards
            case o.Sampled() as sampled:
                self._sampled[worker.number] = sampled
                self._has_sampled.set()
            case o.Refused(why) if self._ready is not None:
                self.end(f"the cluster refuses this gateway: {why}")

    def ended(self, worker: WorkerProcess, code: int) -> None:
        """Forget a worker's links, and give up if it has failed before the gateway ever served."""
        self._links.pop(worker.number, None)
        if self._ready is not None and code > 0:
            self.end(f"worker {worker.number} could not start: the log says why")

    # Reports

    async def take(self, purpose: str, connection: socket.socket) -> None:
        """Send a report."""
        report: object = True
        if purpose == o.METRICS:
            report = await self._metrics()
        elif purpose == o.READINESS:
            report = self._readiness()
        elif purpose == o.STATUS:
            report = self._status()
        await self.send(report, connection)

    def _readiness(self) -> o.Readiness:
        """One leader is enough: a shard that is down is so for every gateway, and must not stop the others' traffic."""
        if self.state.draining:
            return o.Readiness("this gateway is being stopped", 0)
        leaders = (link.leader for links in self._links.values() for link in links if link.leader)
        leader = next(leaders, 0)
        return o.Readiness("" if leader else "this gateway reaches no leader", leader)

    def _status(self) -> dict[str, Any]:
        workers = [
            {
                "pid": worker.pid,
                "serving": worker.serving,
                "restarts": worker.restarts,
                "links": self._links.get(worker.number, []),
            }
            for worker in self.workers
        ]
        return {
            "role": "gateway",
            "healthy": not self._readiness().why_not,
            "workers": workers,
            "version": package_version(),
            "uptime_seconds": round(time.monotonic() - self._started_s, 3),
        }

    async def _metrics(self) -> ProcessSamples:
        self.update(scrapes=(scrape := self.state.scrapes + 1))

        def is_fresh(worker: WorkerProcess) -> bool:
            sampled = self._sampled.get(worker.number)
            return sampled is not None and sampled.scrape >= scrape

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SAMPLES_TIMEOUT_S):
                while not all(is_fresh(one) or not one.pid for one in self.workers):
                    self._has_sampled.clear()
                    await self._has_sampled.wait()
        samples = ProcessSamples.of({"raftlock_build_info": {(package_version(),): 1}})
        for worker in self.workers:
            samples.workers.append(series := worker.samples())
            if is_fresh(worker):
                series |= msgspec.msgpack.decode(self._sampled[worker.number].series, type=Series)
        return samples


def serve(
    config: GatewayConfig, key: Callable[[], str | None], ready: Callable[[str], None]
) -> None:
    """Run until SIGTERM, SIGINT or SIGHUP. Raise OSError or StartFailed. `key` returns the gateway's own credential."""
    logs.configure(level=config.log_level, log_format=config.log_format)
    asyncio.run(_serve(config, key, ready))


async def _serve(
    config: GatewayConfig, key: Callable[[], str | None], ready: Callable[[str], None]
) -> None:
    gateway = SeparateGateway(config, ready)
    loop = asyncio.get_running_loop()
    draining: list[asyncio.Task[None]] = []

    def stop(name: str) -> None:
        if draining:
            logs.event(log, "stopping_now", why=name)
            gateway.end()
            return
        # Service managers send SIGTERM. The other signals come from a terminal, where somebody is waiting.
        drain_ms = config.drain_ms if name == "SIGTERM" else 0
        logs.event(log, "stopping", why=name, drain_ms=drain_ms)
        draining.append(loop.create_task(gateway.drain(drain_ms)))

    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:
            loop.add_signal_handler(number, stop, number.name)
    tls = "on" if config.server_cert else "off"
    logs.notice(log, "listening", {"etcd": "off", "redis": "off", **gateway.addresses, "tls": tls})
    if config.exposure:
        logs.event(log, "insecure", level=logging.WARNING, ports=",".join(config.listeners))
    with contextlib.closing(gateway):
        gateway.update(access_key=key())
        gateway.start()
        while not gateway.over.done():
            await asyncio.wait([gateway.over], timeout=KEY_EVERY_S)
            gateway.update(access_key=key())
    if why := gateway.over.result():
        raise StartFailed(why)
    logs.event(log, "stopped")
