"""The node's side of its etcd gateway: keeps the process running, takes its connections and tells it the members."""

import asyncio
import logging
import socket
import sys
from collections.abc import Callable, Mapping
from functools import partial

import msgspec

from raftlock.gateways.etcd.order import SERVING, GatewayMember, Identity, Order, accept
from raftlock.server.config.load import ServerConfig
from raftlock.server.runtime.memory import memory_limit
from raftlock.server.runtime.supervisor import Supervisor
from raftlock.telemetry import logs
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Membership

log = logging.getLogger("raftlock.etcd")

STOP_TIMEOUT_S = 3.0
"""How long a stopping gateway may take to withdraw the waits of its clients."""


def gateway_command(config: ServerConfig, *, cluster_id: str, node_fd: int) -> list[str]:
    """Return the command line of this node's gateway."""
    host, port = config.listeners["etcd_address"]
    order = Order(
        node_id=config.node_id,
        cluster_id=cluster_id,
        host=host,
        port=port,
        node_fd=node_fd,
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
    return [sys.executable, "-m", "raftlock.server.etcd", msgspec.json.encode(order).decode()]


class GatewaySupervisor(Supervisor):
    """Keeps the gateway running. Create it inside the node's event loop."""

    def __init__(
        self,
        config: ServerConfig,
        *,
        cluster_id: str,
        incoming: Callable[[Identity], asyncio.BaseProtocol],
    ) -> None:
        """`incoming` creates the protocol for a connection that the gateway makes for one of its clients."""
        self._config = config
        self._incoming = incoming
        self._loop = asyncio.get_running_loop()
        self._ours, self._theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._ours.setblocking(False)
        self._connecting: set[asyncio.Task[object]] = set()
        self._has_reported = False
        node_fd = self._theirs.fileno()
        super().__init__(
            gateway_command(config, cluster_id=cluster_id, node_fd=node_fd),
            name="raftlock-etcd",
            state=b"[]",
            pass_fds=[node_fd],
        )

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
        await asyncio.to_thread(self.stop, grace_s=STOP_TIMEOUT_S)

    def close(self) -> None:
        """Kill the gateway if it is still running, and take no more connections."""
        self.stop()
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
        self.tell(msgspec.json.encode(members))

    def _accept(self) -> None:
        if passed := accept(self._ours):
            identity, connection = passed
            task = self._loop.create_task(
                self._loop.connect_accepted_socket(partial(self._incoming, identity), connection)
            )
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
            logs.event(log, "gateway_serving", address=self._config.etcd_address)
        return True

    def ended(self, code: int, again_in_s: float) -> None:
        """Log the exit."""
        self._has_reported = False
        logs.event(log, "gateway_ended", level=logging.WARNING, code=code, again_in_s=again_in_s)
