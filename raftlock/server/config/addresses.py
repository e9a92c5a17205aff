"""HOST:PORT addresses in a node's configuration. No name is resolved here."""

import re
from collections.abc import Mapping

from raftlock.transport.hosts import is_host, is_wildcard
from raftlock_wire.limits import ADDRESS_SIZE_MAX, MEMBERS_MAX, NODE_ID_MAX, SHARDS_MAX

PORT_MAX = 65_535


def split_address(address: str, *, any_port: bool = False) -> tuple[str, int]:
    """Return the host, without brackets, and the port. Raise ValueError, whose text follows the address in a message."""
    if "://" in address:
        raise ValueError("is a URL: write host:port, without the scheme")
    host, _, port = address.rpartition(":")
    low = 0 if any_port else 1
    if not (re.fullmatch("[0-9]{1,5}", port) and low <= int(port) <= PORT_MAX and ":" in address):
        raise ValueError(f"is not host:port with a port from {low} to {PORT_MAX}")
    if not host:
        raise ValueError(f"has no host: write it before the port, as in 127.0.0.1:{port}")
    if not is_host(host) or len(address.encode()) > ADDRESS_SIZE_MAX:
        raise ValueError("is not host:port: the host is neither a name nor an IP address")
    return host.strip("[]"), int(port)


def split_advertised(address: str) -> tuple[str, int]:
    """Split an address that others connect to. Raise ValueError like `split_address`."""
    host, port = split_address(address)
    if is_wildcard(host):
        raise ValueError(
            'is a wildcard, which others cannot connect to: use the real address, and set listen_host = "0.0.0.0"'
        )
    return host, port


def parse_nodes(text: str) -> dict[int, str]:
    """Read ID=HOST:PORT entries, separated by commas or white space. Raise ValueError that names the wrong one."""
    nodes: dict[int, str] = {}
    entries = "=".join(part.strip() for part in text.split("=")).replace(",", " ").split()
    if not 1 <= len(entries) <= MEMBERS_MAX:
        raise ValueError(f"list 1 to {MEMBERS_MAX} nodes as ID=HOST:PORT")
    for entry in entries:
        match = re.fullmatch("([0-9]{1,20})=(.*)", entry)
        if match is None:
            raise ValueError(f"{entry!r} is not ID=HOST:PORT")
        node_id, address = int(match[1]), match[2]
        if not 1 <= node_id <= NODE_ID_MAX:
            raise ValueError(f"{entry!r}: a node ID must be a number from 1 to {NODE_ID_MAX}")
        try:
            split_advertised(address)
        except ValueError as error:
            raise ValueError(f"{address!r} {error}") from error
        if node_id in nodes:
            raise ValueError(f"node {node_id} is listed twice")
        if address in nodes.values():
            raise ValueError(f"{address} is listed twice")
        nodes[node_id] = address
    return nodes


def parse_shards(text: str) -> list[list[str]]:
    """Read groups of HOST:PORT, separated by semicolons. Raise ValueError that names the wrong one."""
    groups = [group.replace(",", " ").split() for group in text.strip().rstrip(";").split(";")]
    if not 2 <= len(groups) <= SHARDS_MAX:
        raise ValueError(f"list 2 to {SHARDS_MAX} shards, separated by semicolons")
    seen: set[str] = set()
    for number, group in enumerate(groups):
        if not 1 <= len(group) <= MEMBERS_MAX:
            raise ValueError(f"shard {number} must have 1 to {MEMBERS_MAX} addresses")
        for address in group:
            try:
                split_advertised(address)
            except ValueError as error:
                raise ValueError(f"{address!r:.300} {error}") from error
            if address in seen:
                raise ValueError(f"{address} is listed twice")
            seen.add(address)
    return groups


def format_nodes(nodes: Mapping[int, str]) -> str:
    """Return what `parse_nodes` reads, in one spelling for any order and spacing."""
    return ",".join(f"{node_id}={address}" for node_id, address in sorted(nodes.items()))
