"""Hosts and HOST:PORT addresses in a node's configuration. No name is resolved here."""

import re
from ipaddress import IPv4Address, IPv6Address, ip_address

from raftlock_wire.limits import ADDRESS_SIZE_MAX

PORT_MAX = 65_535
_NAME = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*\.?")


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


def is_host(host: str) -> bool:
    """Return whether this is a host name or an IP address, in brackets or not."""
    return ip_of(host) is not None or _NAME.fullmatch(host) is not None


def ip_of(host: str) -> IPv4Address | IPv6Address | None:
    """Return the IP address that a host spells, or None for a name."""
    try:
        return ip_address(host[1:-1] if host.startswith("[") and host.endswith("]") else host)
    except ValueError:
        return None


def canonical(host: str) -> str:
    """Return one spelling for all the ways to write a host."""
    ip = ip_of(host)
    return host.lower().removesuffix(".") if ip is None else str(ip)


def is_wildcard(host: str) -> bool:
    """Return whether listening at this host means listening on every interface."""
    ip = ip_of(host)
    return ip is not None and ip.is_unspecified


def is_loopback(host: str) -> bool:
    """Return whether only this machine can reach a host. Of names only `localhost` is known to stay that way."""
    ip = ip_of(host)
    return canonical(host) == "localhost" if ip is None else ip.is_loopback
