"""The nodes and options of a cluster. The administrator's folder keeps them, for renewals and new nodes."""

import re
from collections.abc import Iterable
from itertools import combinations, count

from msgspec import Struct, structs

from raftlock.server.config.addresses import PORT_MAX
from raftlock.transport.hosts import canonical, ip_of, is_host, is_loopback, is_wildcard
from raftlock_wire.limits import MEMBERS_MAX, NODE_ID_MAX

CLIENT_PORT = 7401
PEER_OFFSET, HTTP_OFFSET = 10, 20
"""How far a node's other ports are above its client port, as with the defaults 7401, 7411 and 7421."""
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

    @property
    def ports(self) -> tuple[int, int, int]:
        """Return the client, peer and HTTP ports."""
        return self.port, self.port + PEER_OFFSET, self.port + HTTP_OFFSET

    @property
    def addresses(self) -> tuple[str, ...]:
        """Return the client, peer and HTTP addresses."""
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
    data_dir: str = "data"
    days: int = 365
    mtls: bool = False
    clients: tuple[str, ...] = ()

    def check(self) -> None:
        """Raise ValueError unless these nodes can run together."""
        if not 1 <= len(self.nodes) <= MEMBERS_MAX:
            raise ValueError(f"a cluster has 1 to {MEMBERS_MAX} nodes")
        if not 1 <= self.days <= DAYS_MAX:
            raise ValueError(f"days must be from 1 to {DAYS_MAX}")
        parse_names(",".join(self.extra_names))
        for name in self.clients:
            parse_client(name)
        for node in self.nodes:
            _check_node(node)
        for one, other in combinations(self.nodes, 2):
            self._check_pair(one, other)

    def _check_pair(self, one: Node, other: Node) -> None:
        both = f"nodes {one.id} and {other.id}"
        if one.id == other.id:
            raise ValueError(f"node {one.id} is listed twice")
        if one.collides(other):
            raise ValueError(
                f"{both} need the same port on {one.host}: each uses PORT, PORT+{PEER_OFFSET} and PORT+{HTTP_OFFSET}"
            )
        if is_loopback(one.host) != is_loopback(other.host):
            raise ValueError(f"{both} cannot reach each other: only one has a loopback address")
        if one.shares_host(other) and self.data_dir.startswith(("/", "~")):
            raise ValueError(f"{both} would share {self.data_dir}: leave out --data-dir")

    def with_nodes(self, text: str, *, replace: bool = False) -> tuple[Plan, list[Node]]:
        """Return the plan with the nodes in a list of [ID=]HOST[:PORT], and those nodes. Raise ValueError.

        With `replace`, a node takes the place of the one with its ID, and by default its port.
        """
        entries = _split("=".join(part.strip() for part in text.split("=")))
        if not 1 <= len(entries) <= MEMBERS_MAX:
            raise ValueError(f"list 1 to {MEMBERS_MAX} hosts, separated by commas")
        nodes, new = list(self.nodes), []
        for entry in entries:
            node_id, host, port = _parse_entry(entry)
            if node_id is None:
                node_id = max((node.id for node in nodes), default=0) + 1
            for old in self.nodes:
                if replace and old.id == node_id and old in nodes and old not in new:
                    nodes.remove(old)
                    port = old.port if port is None and old.host == host else port
            node = (
                _on_free_port(node_id, host, nodes) if port is None else Node(node_id, host, port)
            )
            nodes.append(node)
            new.append(node)
        plan = structs.replace(self, nodes=tuple(sorted(nodes, key=lambda node: node.id)))
        plan.check()
        return plan, new


def _on_free_port(node_id: int, host: str, others: list[Node]) -> Node:
    candidates = (Node(node_id, host, port) for port in count(CLIENT_PORT))
    return next(node for node in candidates if not any(map(node.collides, others)))


def _split(text: str) -> list[str]:
    return text.removeprefix("\ufeff").replace(",", " ").split()


def _parse_entry(entry: str) -> tuple[int | None, str, int | None]:
    if "://" in entry:
        raise ValueError(f"{entry!r} is a URL: write HOST or HOST:PORT, without the scheme")
    numbered = re.fullmatch("([0-9]{1,9})=(.*)", entry)
    node_id, rest = (int(numbered[1]), numbered[2]) if numbered else (None, entry)
    # The last group of an IPv6 address without brackets is no port.
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,9})", rest):
        return node_id, _host(with_port[1]), int(with_port[2])
    return node_id, _host(rest), None


def _check_node(node: Node) -> None:
    if not 1 <= node.id <= NODE_ID_MAX:
        raise ValueError(f"a node ID must be a number from 1 to {NODE_ID_MAX}, not {node.id}")
    if not 1 <= node.port <= (port_max := PORT_MAX - HTTP_OFFSET):
        raise ValueError(f"the port of node {node.id} must be from 1 to {port_max}")
    if _host(node.host) != node.host:
        raise ValueError(f"write {node.host!r} as {_host(node.host)}")


def _host(text: str) -> str:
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
    for entry in _split(text):
        host = _host(entry.removeprefix("*."))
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
