"""What a gateway's worker and its supervisor tell each other. The supervisor is a node, or `raftlock gateway`.

A node trusts its gateway to state who its callers are, so nobody else may connect that way. There is therefore no socket
with a name. The worker inherits one end of a socket pair, and passes each new connection over it as a descriptor.
"""

import asyncio
import socket
from collections.abc import Callable

import msgspec

SERVING = b"serving"
"""The line that a worker writes to stdout once all its ports are open."""
LINK, HEALTH, READINESS, STATUS, METRICS = "link", "health", "readiness", "status", "metrics"
"""What a connection to the supervisor is for. All but a link carry one report."""
TIMEOUT_S = 2.0
"""For connecting to the supervisor, and again for a report."""
CONNECT_RETRY_S = 0.005
"""The delay while the node has hundreds of connections left to take."""
PURPOSE_SIZE_MAX = 64


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """The gateway's configuration. It is a command-line argument, so it holds no secret."""

    node_id: int = 0
    """That of the gateway's node, or 0 for a separate gateway."""
    endpoints: list[str] = []
    """Where a separate gateway finds the cluster."""
    worker: int = 0
    shard: int = 0
    shard_count: int = 1
    other_shards: list[str] = []
    """Their nodes' peer addresses, as configured."""
    supervisor_fd: int = -1
    """The inherited socket over which the worker connects to its supervisor."""
    http_fds: list[int] = []
    etcd_fds: list[int] = []
    redis_fds: list[int] = []
    """The sockets of the ports. The supervisor keeps them open, so connections wait while a worker restarts."""
    connections_max: int
    """Of each port."""
    metrics: bool = True
    access: str = ""
    own_hosts: list[str] = []
    http_host_patterns: list[str] = []
    trusted_proxies: str = ""
    tls_cert: str = ""
    tls_key: str = ""
    tls_ca: str = ""
    tls_client_ca: str = ""
    link_cert: str = ""
    link_key: str = ""
    """What a separate gateway shows to the nodes. `tls_cert` and `tls_key` are for its own ports."""
    log_level: str = "info"
    log_format: str = "auto"

    @property
    def is_separate(self) -> bool:
        """Return whether `raftlock gateway` supervises the worker, and not a node."""
        return bool(self.endpoints)

    @property
    def has_access_rules(self) -> bool:
        """Return whether "authentication is enabled", in etcd's terms."""
        return bool(self.access)


class GatewayMember(msgspec.Struct, frozen=True):
    """A member that serves etcd's API."""

    node_id: int
    peer_url: str
    client_url: str
    """Where etcd clients reach the member's gateway, such as https://10.0.0.1:2379."""
    learner: bool


class State(msgspec.Struct, frozen=True):
    """The supervisor writes it to the worker's stdin whenever it changes, as a line of JSON."""

    cluster_id: str = ""
    """Empty until the node has a cluster."""
    draining: bool = False
    """Whether the supervisor has been told to stop, although the worker still serves."""
    members: tuple[GatewayMember, ...] = ()
    access_key: str | None = None
    """A separate gateway's own API key or JWT."""
    scrapes: int = 0
    """Whenever this grows, a separate gateway's workers answer with `Sampled`."""


class ShardLink(msgspec.Struct):
    """A worker's link to one shard."""

    shard: int
    node: int
    """The node that it leads to, or 0 while it is down."""
    leader: int
    """0 unless a leader has answered the last probe."""


class Linked(msgspec.Struct, tag=True):
    """The worker's links have changed."""

    shards: list[ShardLink]


class Refused(msgspec.Struct, tag=True):
    """No node has accepted the worker's first link, and one has refused its credential or its configuration."""

    why: str


class Sampled(msgspec.Struct, tag=True):
    """The worker's metrics."""

    scrape: int
    series: bytes
    """`Series` as MessagePack."""


type Note = Linked | Refused | Sampled
"""What a separate gateway's worker writes to stdout, as a line of JSON."""


def note_of(line: bytes) -> Note | None:
    """Decode a line of a worker's output, or return None if it is no note."""
    try:
        note: Note = msgspec.json.decode(line, type=Note)
    except msgspec.DecodeError:
        return None
    return note


class Readiness(msgspec.Struct):
    """The report for /readyz."""

    why_not: str
    leader: int


type Members = Callable[[], tuple[GatewayMember, ...]]
"""Returns the members that have a gateway now, in order of ID."""


class Supervision:
    """A worker's view of its supervisor."""

    def __init__(self, descriptor: int, state: State) -> None:
        self._socket = socket.socket(fileno=descriptor)
        self._socket.setblocking(False)
        self._has_cluster = asyncio.Event()
        self._asking: dict[str, asyncio.Task[bytes]] = {}
        self.told(state)

    def told(self, state: State) -> None:
        """Record a new state."""
        self.state = state
        if state.cluster_id:
            self._has_cluster.set()

    async def cluster_id(self) -> str:
        """Return the ID of the node's cluster, once it has one."""
        await self._has_cluster.wait()
        return self.state.cluster_id

    async def connect(self, purpose: str, protocol: Callable[[], asyncio.BaseProtocol]) -> None:
        """Open a connection to the supervisor. Raise OSError."""
        await asyncio.get_running_loop().create_unix_connection(
            protocol, sock=await self._pair(purpose)
        )

    async def _pair(self, purpose: str) -> socket.socket:
        ours, theirs = socket.socketpair()
        try:
            with theirs:
                async with asyncio.timeout(TIMEOUT_S):
                    while not self._hand_over(purpose, theirs):  # noqa: ASYNC110
                        await asyncio.sleep(CONNECT_RETRY_S)
        except BaseException:
            ours.close()
            raise
        return ours

    def _hand_over(self, purpose: str, connection: socket.socket) -> bool:
        try:
            socket.send_fds(self._socket, [purpose.encode()], [connection.fileno()])
        except BlockingIOError:
            return False
        return True

    async def report[T](self, kind: str, shape: type[T]) -> T | None:
        """Return a report, or None if the supervisor does not respond. Concurrent requests share one."""
        asking = self._asking.get(kind)
        if asking is None or asking.done():
            asking = self._asking[kind] = asyncio.create_task(self._read(kind))
        data = await asyncio.shield(asking)
        return msgspec.msgpack.decode(data, type=shape) if data else None

    async def _read(self, kind: str) -> bytes:
        loop, data = asyncio.get_running_loop(), b""
        try:
            with await self._pair(kind) as connection:
                connection.setblocking(False)
                async with asyncio.timeout(TIMEOUT_S):
                    while part := await loop.sock_recv(connection, 1 << 16):
                        data += part
        except OSError:
            return b""
        return data


def accept(gateway: socket.socket) -> tuple[str, socket.socket] | None:
    """Take the next connection that `connect` has passed. Return None if there is none, or no descriptor is free."""
    try:
        message, descriptors, _, _ = socket.recv_fds(gateway, PURPOSE_SIZE_MAX, 1)
    except BlockingIOError:
        return None
    if not descriptors:
        # The kernel has closed the connection, which the gateway sees.
        return None
    return message.decode(), socket.socket(fileno=descriptors[0])
