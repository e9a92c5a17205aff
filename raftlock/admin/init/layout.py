"""Places nodes on hosts: which hosts each shard gets, their ports, and which node should lead."""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import count
from typing import NamedTuple

from msgspec import structs

from raftlock.admin.init.plan import Node, Plan, parse_host, split_list
from raftlock_wire.limits import MEMBERS_MAX

CLIENT_PORT = 7401
REPLICAS = 3
"""The default number of nodes in each shard of a set."""


class _Entry(NamedTuple):
    """One [ID=]HOST[:PORT]."""

    node_id: int | None
    host: str
    port: int | None


def with_first_nodes(plan: Plan, text: str, replicas: int | None) -> Plan:
    """Return a new plan with the nodes of all its shards, on the hosts in a list. Raise ValueError."""
    entries = _parse(text, MEMBERS_MAX * plan.shards)
    if replicas is None:
        replicas = min(len(entries), REPLICAS) if plan.is_sharded else len(entries)
    if replicas > len(entries):
        raise ValueError(
            f"--replicas {replicas} needs {replicas} hosts: list more, or repeat a host to run several nodes on it"
        )
    if len(entries) > replicas * plan.shards:
        raise ValueError(
            f"{len(entries)} hosts are more than the {replicas * plan.shards} nodes: "
            "list fewer, or raise --replicas or --shards"
        )
    # A port that the user has named is kept for the first node of its entry.
    named = [Node(0, entry.host, entry.port) for entry in entries if entry.port is not None]
    nodes: list[Node] = []
    uses: Counter[int] = Counter()
    for shard in range(plan.shards):
        for index in _choose(entries, uses, replicas):
            entry = entries[index]
            if entry.port is None or uses[index]:
                entry = entry._replace(port=_free_port(entry, [*named, *nodes]))
            nodes.append(_node(entry, shard, nodes))
            uses[index] += 1
    return _checked(plan, _with_leaders(nodes, plan.shards) if plan.is_sharded else nodes)


def with_more_nodes(plan: Plan, text: str, shard: int) -> tuple[Plan, list[Node]]:
    """Return the plan with the nodes in a list added to a shard, and those nodes. Raise ValueError.

    A node takes the place of the one with its ID, and by default its port.
    """
    nodes, new = list(plan.nodes), []
    replaceable = {node.id: node for node in plan.nodes_of(shard)}
    for entry in _parse(text, MEMBERS_MAX):
        old = None if entry.node_id is None else replaceable.pop(entry.node_id, None)
        port = entry.port
        if old is not None:
            nodes.remove(old)
            port = old.port if port is None and old.host == entry.host else port
        node = _node(entry._replace(port=port), shard, nodes)
        new.append(structs.replace(node, leads=old is not None and old.leads))
        nodes.append(new[-1])
    return _checked(plan, nodes), new


def with_port(plan: Plan, served: Sequence[Node], name: str, port: int) -> Plan:
    """Return the plan in which these nodes have an optional port, each on its host's first free port from `port` on.

    Only shard 0 has etcd's keys. Raise ValueError.
    """
    nodes, ids = list(plan.nodes), {(node.shard, node.id) for node in served}
    for index, node in enumerate(nodes):
        if (node.shard, node.id) in ids and (name != "etcd" or node.shard == 0):
            taken = {used for other in nodes if node.shares_host(other) for used in other.ports}
            free = next(one for one in count(port) if one not in taken)
            nodes[index] = structs.replace(node, **{f"{name}_port": free})
    return _checked(plan, nodes)


def _choose(entries: Sequence[_Entry], uses: Counter[int], replicas: int) -> list[int]:
    """Return the indexes of one shard's entries: on different hosts if possible, and the least used."""
    chosen: set[int] = set()
    on_host: Counter[str] = Counter()
    for _ in range(replicas):
        unused = (index for index in range(len(entries)) if index not in chosen)
        index = min(unused, key=lambda index: (on_host[entries[index].host], uses[index]))
        chosen.add(index)
        on_host[entries[index].host] += 1
    return sorted(chosen)


def _with_leaders(nodes: Sequence[Node], shards: int) -> list[Node]:
    """Mark one node of each shard as its leader, so that the busiest host has as few as possible."""
    leaders: dict[int, Node] = {}

    def place(shard: int, per_host_max: int, tried: set[str]) -> bool:
        """Find a shard's leader a host with room, if need be by moving another shard's (bipartite matching)."""
        on_host = Counter(leader.host for leader in leaders.values())
        members = (node for node in nodes if node.shard == shard)
        for node in sorted(members, key=lambda node: on_host[node.host]):
            if node.host in tried:
                continue
            tried.add(node.host)
            here = [leader.shard for leader in leaders.values() if leader.host == node.host]
            if len(here) < per_host_max or any(place(one, per_host_max, tried) for one in here):
                leaders[shard] = node
                return True
        return False

    per_host_max = 1
    for shard in range(shards):
        while not place(shard, per_host_max, set()):
            per_host_max += 1
    return [structs.replace(node, leads=node == leaders[node.shard]) for node in nodes]


def _node(entry: _Entry, shard: int, others: Sequence[Node]) -> Node:
    next_id = max((node.id for node in others if node.shard == shard), default=0) + 1
    node_id = next_id if entry.node_id is None else entry.node_id
    port = _free_port(entry, others) if entry.port is None else entry.port
    return Node(node_id, entry.host, port, shard)


def _free_port(entry: _Entry, others: Iterable[Node]) -> int:
    """Return the lowest client port, from the entry's on, at which a node collides with none of the others."""
    first = Node(0, entry.host, entry.port or CLIENT_PORT)
    taken = {port for node in others if first.shares_host(node) for port in node.ports}
    return next(
        port for port in count(first.port) if taken.isdisjoint(Node(0, entry.host, port).ports)
    )


def _checked(plan: Plan, nodes: Iterable[Node]) -> Plan:
    plan = structs.replace(plan, nodes=tuple(sorted(nodes, key=lambda node: (node.shard, node.id))))
    plan.check()
    return plan


def _parse(text: str, entries_max: int) -> list[_Entry]:
    entries = split_list("=".join(part.strip() for part in text.split("=")))
    if not 1 <= len(entries) <= entries_max:
        raise ValueError(f"list 1 to {entries_max} hosts, separated by commas")
    return [_parse_entry(entry) for entry in entries]


def _parse_entry(entry: str) -> _Entry:
    if "://" in entry:
        raise ValueError(f"{entry!r} is a URL: write HOST or HOST:PORT, without the scheme")
    numbered = re.fullmatch("([0-9]{1,9})=(.*)", entry)
    node_id, rest = (int(numbered[1]), numbered[2]) if numbered else (None, entry)
    # The last group of an IPv6 address without brackets is no port.
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,9})", rest):
        return _Entry(node_id, parse_host(with_port[1]), int(with_port[2]))
    return _Entry(node_id, parse_host(rest), None)
