"""The etcd gateway's process: `python -m raftlock.server.etcd ORDER`.

The node writes a line to stdin whenever the members with a gateway change. SIGTERM ends the clients' calls in order. If
stdin closes, the node is gone, and the process exits at once so that its clients move to another node.
"""

import asyncio
import gc
import logging
import os
import signal
import sys
import threading
from typing import BinaryIO

import msgspec
import uvloop

from raftlock.gateways.etcd.net.server import ALPN_PROTOCOLS, Server
from raftlock.gateways.etcd.order import SERVING, GatewayMember, Order
from raftlock.gateways.etcd.services import EtcdServices
from raftlock.gateways.etcd.upstream import pool
from raftlock.gateways.net.hosts import HostCheck
from raftlock.server.config.reload import POLL_EVERY_S
from raftlock.server.config.schema import ConfigError
from raftlock.server.log_throttle import LogThrottle
from raftlock.server.net.certificates import Certificates
from raftlock.server.net.listening import listen
from raftlock.server.runtime.rlimit import gateway_connections_max, raise_file_limit
from raftlock.telemetry import logs
from raftlock.transport.hosts import Networks

log = logging.getLogger("raftlock.etcd")

GC_THRESHOLD = 20_000
"""Allocations between collections of the youngest generation. Most calls are over by then."""


class NodeInput:
    """Follows what the node writes. It uses a thread, so that even a hung event loop ends with the node."""

    def __init__(self, lines: BinaryIO) -> None:
        self._lines = lines
        self._read()
        threading.Thread(target=self._follow, daemon=True).start()

    def members(self) -> tuple[GatewayMember, ...]:
        """Return the members that have a gateway."""
        return self._members

    def _follow(self) -> None:
        while True:
            self._read()

    def _read(self) -> None:
        line = self._lines.readline()
        if not line.endswith(b"\n"):
            os._exit(0)
        self._members = msgspec.json.decode(line, type=tuple[GatewayMember, ...])


async def serve(order: Order, node: NodeInput) -> None:
    """Serve etcd's clients until SIGTERM. Raise OSError or ConfigError if the port cannot be opened."""
    certificates = Certificates(order, alpn=ALPN_PROTOCOLS, log=log)
    services = EtcdServices(order, node.members)
    room = gateway_connections_max(to_node=pool.CONNECTIONS_MAX, tls=bool(order.tls_cert))
    server = Server(
        services.declare(),
        hosts=HostCheck(order),
        warn=LogThrottle(log=log).warn,
        connections_max=min(order.connections_max, room),
    )
    listener = await listen(
        "etcd_address",
        order.host,
        order.port,
        server.incoming,
        tls=certificates.for_clients,
        refused=server.refused_tls,
        proxies=Networks.parse(order.trusted_proxies),
        bad_header=server.refused_header,
    )
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)
    async with asyncio.TaskGroup() as tasks:
        reloading = tasks.create_task(_reload(certificates))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, reloading.cancel)
        os.write(sys.stdout.fileno(), SERVING + b"\n")
    listener.close()
    await server.stop()
    await services.close()


async def _reload(certificates: Certificates) -> None:
    while True:
        await asyncio.sleep(POLL_EVERY_S)
        certificates.reload()


def main() -> int:
    """Serve for the node that started this process, and return the exit code."""
    order = msgspec.json.decode(sys.argv[1], type=Order)
    logs.configure(level=order.log_level, log_format=order.log_format, node_id=order.node_id)
    raise_file_limit(order.connections_max + pool.CONNECTIONS_MAX, tls=bool(order.tls_cert))
    # Not sys.stdin: the interpreter aborts at exit if a thread is still reading that.
    node = NodeInput(os.fdopen(sys.stdin.fileno(), "rb", closefd=False))
    try:
        uvloop.run(serve(order, node))
    except (OSError, ConfigError) as error:
        logs.event(log, "gateway_failed", level=logging.ERROR, why=str(error))
        return 1
    except Exception as error:  # noqa: BLE001 - a bare traceback would break a JSON log
        logs.event(log, "gateway_failed", level=logging.ERROR, why=repr(error), exc_info=True)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
