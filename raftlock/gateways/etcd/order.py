"""What a node and its etcd gateway process tell each other, and how the gateway connects to the node.

The node trusts the gateway to state who its clients are, so nobody else may connect that way. There is therefore no
socket with a name. The gateway inherits one end of a socket pair, and passes each new connection over it as a descriptor.
"""

import asyncio
import socket
from collections.abc import Callable

import msgspec

SERVING = b"serving"
"""The line that the gateway writes to stdout once its port is open."""
CONNECT_TIMEOUT_S = 2.0
CONNECT_RETRY_S = 0.005
"""The delay while the node has hundreds of connections left to take."""
IDENTITY_SIZE_MAX = 1_024


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """The gateway's configuration. It is a command-line argument, so it holds no secret."""

    node_id: int
    cluster_id: str
    host: str
    port: int
    node_fd: int
    """The inherited socket over which `connect` reaches the node."""
    connections_max: int
    access: str = ""
    """The path of the node's access file, which only the node reads."""
    own_hosts: list[str] = []
    http_host_patterns: list[str] = []
    trusted_proxies: str = ""
    tls_cert: str = ""
    tls_key: str = ""
    tls_ca: str = ""
    tls_client_ca: str = ""
    log_level: str = "info"
    log_format: str = "auto"

    @property
    def has_access_rules(self) -> bool:
        """Return whether "authentication is enabled", in etcd's terms."""
        return bool(self.access)


class GatewayMember(msgspec.Struct, frozen=True):
    """A member that has a gateway. The node writes the list of them to the gateway's stdin, as a line of JSON."""

    node_id: int
    peer_url: str
    client_url: str
    """Where etcd clients reach the member's gateway, such as https://10.0.0.1:2379."""
    learner: bool


type Members = Callable[[], tuple[GatewayMember, ...]]
"""Returns the members that have a gateway now, in order of ID."""


class Identity(msgspec.Struct, frozen=True, array_like=True):
    """Whom a connection to the node stands for. It accompanies the connection's descriptor."""

    address: str
    """The etcd client's host:port."""
    principal: str
    """The name in the client's certificate, or "" if none was required."""


async def connect[P: asyncio.BaseProtocol](
    order: Order, identity: Identity, protocol: Callable[[], P]
) -> tuple[asyncio.Transport, P]:
    """Open a connection to the node, which starts with HELLO like any client's. Raise OSError."""
    ours, theirs = socket.socketpair()
    try:
        with theirs, socket.fromfd(order.node_fd, socket.AF_UNIX, socket.SOCK_SEQPACKET) as node:
            node.setblocking(False)
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                while not _hand_over(node, identity, theirs):  # noqa: ASYNC110
                    await asyncio.sleep(CONNECT_RETRY_S)
    except BaseException:
        ours.close()
        raise
    return await asyncio.get_running_loop().create_unix_connection(protocol, sock=ours)


def _hand_over(node: socket.socket, identity: Identity, connection: socket.socket) -> bool:
    try:
        socket.send_fds(node, [msgspec.msgpack.encode(identity)], [connection.fileno()])
    except BlockingIOError:
        return False
    return True


def accept(gateway: socket.socket) -> tuple[Identity, socket.socket] | None:
    """Take the next connection that `connect` has passed. Return None if there is none, or no descriptor is free."""
    try:
        message, descriptors, _, _ = socket.recv_fds(gateway, IDENTITY_SIZE_MAX, 1)
    except BlockingIOError:
        return None
    if not descriptors:
        # The kernel has closed the connection, which the gateway sees.
        return None
    return msgspec.msgpack.decode(message, type=Identity), socket.socket(fileno=descriptors[0])
