"""The node's side of its gateway: keeps the process running, takes its connections and tells it the node's state."""

import asyncio
import contextlib
import logging
import socket
import sys
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, cast

import msgspec

from raftlock.gateways.order import LINK, SERVING, GatewayMember, Order, State, accept
from raftlock.server.config.load import ServerConfig
from raftlock.server.net.listening import LISTEN_BACKLOG, bind
from raftlock.server.runtime.memory import memory_limit
from raftlock.server.runtime.supervisor import Supervisor
from raftlock.telemetry import logs
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Membership

log = logging.getLogger("raftlock.gateway")

STOP_TIMEOUT_S = 5.0
"""How long a stopping gateway may take to withdraw the waits of its clients."""


def gateway_command(
    config: ServerConfig, supervisor_fd: int, http_fds: list[int], etcd_fds: list[int]
) -> list[str]:
    """Return the command line of this node's gateway."""
    order = Order(
        node_id=config.node_id,
        shard=config.shard,
        shard_count=config.shard_count,
        supervisor_fd=supervisor_fd,
        http_fds=http_fds,
        etcd_fds=etcd_fds,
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
    return [sys.executable, "-m", "raftlock.server.gateway", msgspec.json.encode(order).decode()]


class GatewaySupervisor(Supervisor):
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
        self._loop = asyncio.get_running_loop()
        with contextlib.ExitStack() as stack:
            http = self._bind(stack, "http_address") if config.http == "on" else []
            etcd = self._bind(stack, "etcd_address") if config.etcd_address else []
            self._ports = stack.pop_all()
        # Probes may come before the gateway is up. etcd's clients are refused until it is, and try another node.
        for listener in http:
            listener.listen(LISTEN_BACKLOG)
        self._ours, self._theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._ours.setblocking(False)
        self._connecting: set[asyncio.Task[object]] = set()
        self._has_reported = False
        self._told = State()
        own_fd, http_fds, etcd_fds = self._theirs.fileno(), _numbers(http), _numbers(etcd)
        super().__init__(
            gateway_command(config, own_fd, http_fds, etcd_fds),
            name="raftlock-gateway",
            state=msgspec.json.encode(self._told),
            pass_fds=[own_fd, *http_fds, *etcd_fds],
        )

    def _bind(self, stack: contextlib.ExitStack, field: str) -> list[socket.socket]:
        return [stack.enter_context(one) for one in bind(field, *self._config.listeners[field])]

    @property
    def serving(self) -> bool:
        """Return whether a gateway is running and has opened its port."""
        return self._has_reported and self.pid != 0

    def start(self) -> None:
        """Start the gateway, and take its connections."""
        self._loop.add_reader(self._ours, self._accept)
        super().start()

    async def withdraw(self) -> None:
        """Stop the gateway while the node still serves it, so that its clients' waits are withdrawn."""
        # The ports then close with the gateway, and no successor may be started on their numbers.
        self._grace_s, self._stopping = STOP_TIMEOUT_S, True
        self._ports.close()
        await asyncio.to_thread(self.stop, grace_s=STOP_TIMEOUT_S)

    def close(self) -> None:
        """Kill the gateway if it is still running, and take no more connections."""
        self.stop()
        self._ports.close()
        self._loop.remove_reader(self._ours)
        self._ours.close()
        self._theirs.close()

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

    def update(self, **changes: Any) -> None:
        """Tell the gateway these fields of its `State`."""
        self._told = msgspec.structs.replace(self._told, **changes)
        self.tell(msgspec.json.encode(self._told))

    def _accept(self) -> None:
        if passed := accept(self._ours):
            purpose, connection = passed
            protocol = self._incoming
            if purpose != LINK:
                protocol = partial(_Report, msgspec.msgpack.encode(self._report(purpose)))
            task = self._loop.create_task(self._loop.connect_accepted_socket(protocol, connection))
            self._connecting.add(task)
            task.add_done_callback(self._connecting.discard)

    # On the supervisor thread

    def started(self, pid: int) -> None:
        """Log the new process."""
        logs.event(log, "gateway_started", pid=pid)

    def start_failed(self, error: OSError) -> None:
        """Log why there is no process."""
        logs.event(log, "gateway_failed", level=logging.ERROR, why=str(error))

    def heard(self, line: bytes) -> bool:
        """Note that the port is open. Anything else was printed by a library."""
        if line == SERVING:
            self._has_reported = True
            logs.event(
                log,
                "gateway_serving",
                address=self._config.etcd_address or self._config.http_address,
            )
        return True

    def ended(self, code: int, again_in_s: float) -> None:
        """Log the exit."""
        self._has_reported = False
        logs.event(log, "gateway_ended", level=logging.WARNING, code=code, again_in_s=again_in_s)


class _Report(asyncio.Protocol):
    def __init__(self, data: bytes) -> None:
        self._data = data

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast("asyncio.Transport", transport).write(self._data)
        transport.close()


def _numbers(sockets: list[socket.socket]) -> list[int]:
    return [one.fileno() for one in sockets]
