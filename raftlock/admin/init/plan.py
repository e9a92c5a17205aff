"""The nodes and options of a cluster, or of a set of shards. The administrator's folder keeps them, for renewals and new nodes."""

import re
from collections.abc import Iterable
from itertools import combinations
from pathlib import PurePath

from msgspec import Struct

from raftlock.server.config.addresses import PORT_MAX
from raftlock.storage.metadata import NEW_CLUSTER
from raftlock.transport.hosts import canonical, ip_of, is_host, is_loopback, is_wildcard
from raftlock_wire.limits import MEMBERS_MAX, NODE_ID_MAX, SHARDS_MAX

DATA_DIR = "data"
PEER_OFFSET, HTTP_OFFSET = 10, 20
"""How far a node's other ports are above its client port, as with the defaults 7401, 7411 and 7421."""
OPTIONAL_PORTS = {"etcd": "etcd's API", "redis": "Redis clients"}
"""What each serves. A node has the field NAME_port, and its configuration the setting NAME_address."""
NAME_SIZE_MAX = 253
EXTRA_NAMES_MAX = 64
DAYS_MAX = 3_650
_CLIENT_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,63}")
"""It is a certificate's common name and part of a folder's name."""


class InitError(Exception):
    """Nothing was written. The text says why, and what to do."""


class Node(Struct, frozen=True, forbid_unknown_fields=True):
    """Where one node runs."""

    id: int
    host: str
    port: int
    """The client port."""
    shard: int = 0
    leads: bool = False
    """Whether it is its shard's preferred leader."""
    etcd_port: int = 0
    """0 if it does not serve etcd's API."""
    redis_port: int = 0

    @property
    def optional_ports(self) -> dict[str, int]:
        """Return those of `OPTIONAL_PORTS` that it has."""
        return {name: port for name in OPTIONAL_PORTS if (port := getattr(self, f"{name}_port"))}

    @property
    def ports(self) -> tuple[int, ...]:
        """Return the client, peer and HTTP ports, and then the optional ones."""
        own = self.port, self.port + PEER_OFFSET, self.port + HTTP_OFFSET
        return (*own, *self.optional_ports.values())

    @property
    def addresses(self) -> tuple[str, ...]:
        """Return the address of each of `ports`."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return tuple(f"{host}:{port}" for port in self.ports)

    def shares_host(self, other: Node) -> bool:
        """Return whether both nodes listen on the same address."""
        hosts = {self.host, other.host}
        return len(hosts) == 1 or ("localhost" in hosts and all(map(is_loopback, hosts)))

    def collides(self, other: Node) -> bool:
        """Return whether both nodes need the same port."""
        return self.shares_host(other) and not set(self.ports).isdisjoint(other.ports)


class Plan(Struct, frozen=True, forbid_unknown_fields=True):
    """What `init` was told."""

    nodes: tuple[Node, ...] = ()
    extra_names: tuple[str, ...] = ()
    data_dir: str = DATA_DIR
    days: int = 365
    mtls: bool = False
    clients: tuple[str, ...] = ()
    shards: int = 1
    gateways: tuple[str, ...] = ()
    """The names in the certificate that all separate gateways share."""

    @property
    def is_sharded(self) -> bool:
        """Return whether there are several shards."""
        return self.shards > 1

    def nodes_of(self, shard: int) -> list[Node]:
        """Return the nodes of one shard."""
        return [node for node in self.nodes if node.shard == shard]

    def describe(self, node: Node) -> str:
        """Return a node's name in a sentence."""
        return f"node {node.id} of shard {node.shard}" if self.is_sharded else f"node {node.id}"

    def folder_of(self, node: Node) -> str:
        """Return the name of a node's folder."""
        return f"shard{node.shard}-node{node.id}" if self.is_sharded else f"node{node.id}"

    def data_dir_of(self, node: Node) -> str:
        """Return a node's data directory. Shards share hosts, so each gets its own part of one that the user named."""
        if self.is_sharded and self.data_dir != DATA_DIR:
            return f"{self.data_dir.rstrip('/')}/shard{node.shard}"
        return self.data_dir

    @property
    def has_data_in_folders(self) -> bool:
        """Return whether each node's data directory is inside its folder."""
        return (
            not self.data_dir.startswith(("/", "~")) and ".." not in PurePath(self.data_dir).parts
        )

    def new_cluster_files(self) -> dict[Node, str]:
        """Return the first node of each shard, and the path at which it needs the file that forms the shard."""
        firsts = (self.nodes_of(shard)[0] for shard in range(self.shards))
        return {node: str(PurePath(self.data_dir_of(node), NEW_CLUSTER)) for node in firsts}

    def check(self) -> None:
        """Raise ValueError unless these nodes can run together."""
        if not 1 <= self.shards <= SHARDS_MAX:
            raise ValueError(f"shards must be from 1 to {SHARDS_MAX}")
        for shard in range(self.shards):
            if not 1 <= len(self.nodes_of(shard)) <= MEMBERS_MAX:
                whose = f"shard {shard} must have" if self.is_sharded else "a cluster has"
                raise ValueError(f"{whose} 1 to {MEMBERS_MAX} nodes")
        if not 1 <= self.days <= DAYS_MAX:
            raise ValueError(f"days must be from 1 to {DAYS_MAX}")
        parse_names(",".join(self.extra_names))
        parse_names(",".join(self.gateways))
        for name in self.clients:
            parse_client(name)
        for node in self.nodes:
            _check_node(node)
            if not 0 <= node.shard < self.shards:
                raise ValueError(f"node {node.id} is in shard {node.shard}, which does not exist")
        for one, other in combinations(self.nodes, 2):
            self._check_pair(one, other)

    def _check_pair(self, one: Node, other: Node) -> None:
        both = f"{self.describe(one)} and {self.describe(other)}"
        if (one.shard, one.id) == (other.shard, other.id):
            raise ValueError(f"{self.describe(one)} is listed twice")
        if one.collides(other):
            raise ValueError(
                f"{both} need the same port on {one.host}: each uses PORT, PORT+{PEER_OFFSET} and PORT+{HTTP_OFFSET}"
            )
        if is_loopback(one.host) != is_loopback(other.host):
            raise ValueError(f"{both} cannot reach each other: only one has a loopback address")
        directory = self.data_dir_of(one)
        is_same = directory.startswith(("/", "~")) and directory == self.data_dir_of(other)
        if is_same and one.shares_host(other):
            raise ValueError(f"{both} would share {directory}: leave out --data-dir")


def split_list(text: str) -> list[str]:
    """Return the entries of a list, which commas or white space separate."""
    return text.removeprefix("\ufeff").replace(",", " ").split()


def _check_node(node: Node) -> None:
    if not 1 <= node.id <= NODE_ID_MAX:
        raise ValueError(f"a node ID must be a number from 1 to {NODE_ID_MAX}, not {node.id}")
    if not 1 <= node.port <= (port_max := PORT_MAX - HTTP_OFFSET):
        raise ValueError(f"the port of node {node.id} must be from 1 to {port_max}")
    for name, port in node.optional_ports.items():
        if not 0 < port <= PORT_MAX or node.ports.count(port) > 1:
            raise ValueError(f"node {node.id} cannot use port {port} for {OPTIONAL_PORTS[name]}")
    if parse_host(node.host) != node.host:
        raise ValueError(f"write {node.host!r} as {parse_host(node.host)}")


def parse_host(text: str) -> str:
    """Return a host as certificates and addresses spell it. Raise ValueError."""
    if not text.isascii():
        raise ValueError(f"{text!r} is not ASCII: write an international name in its xn-- form")
    host = canonical(text)
    is_mistyped_ip = ip_of(host) is None and host.rpartition(".")[2].isdecimal()
    if not is_host(text) or is_mistyped_ip or "%" in host or len(host) > NAME_SIZE_MAX:
        raise ValueError(f"{text!r:.80} is not a host name or an IP address")
    if is_wildcard(host):
        raise ValueError(f"others cannot connect to {text}: use the machine's name or address")
    return host


def parse_names(text: str, known: Iterable[str] = ()) -> tuple[str, ...]:
    """Return `known` and the host names, *.DOMAIN patterns and IP addresses in a list. Raise ValueError."""
    names = dict.fromkeys(known)
    for entry in split_list(text):
        host = parse_host(entry.removeprefix("*."))
        if entry.startswith("*.") and (ip_of(host) is not None or "." not in host):
            raise ValueError(f"{entry!r} matches nothing: write it like *.example.com")
        names[f"*.{host}" if entry.startswith("*.") else host] = None
    if len(names) > EXTRA_NAMES_MAX:
        raise ValueError(f"a certificate can have at most {EXTRA_NAMES_MAX} extra names")
    return tuple(names)


def parse_client(text: str) -> str:
    """Return a client's name. Raise ValueError."""
    if not _CLIENT_NAME.fullmatch(name := text.strip()):
        raise ValueError(f"{text!r:.80} is not a name of 1 to 64 letters, digits and . _ @ -")
    return name
