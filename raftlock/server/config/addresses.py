"""HOST:PORT addresses in a node's configuration. No name is resolved here."""

import re

from raftlock.transport.hosts import is_host, is_wildcard
from raftlock_wire.limits import ADDRESS_SIZE_MAX

PORT_MAX = 65_535


def split_address(address: str) -> tuple[str, int]:
    """Return the host, without brackets, and the port. Raise ValueError, whose text follows the address in a message."""
    if "://" in address:
        raise ValueError("is a URL: write host:port, without the scheme")
    host, _, port = address.rpartition(":")
    if not (re.fullmatch("[0-9]{1,5}", port) and 1 <= int(port) <= PORT_MAX and ":" in address):
        raise ValueError(f"is not host:port with a port from 1 to {PORT_MAX}")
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
