"""Classifies and normalizes host names and IP addresses, without resolving them."""

import re
from ipaddress import IPv4Address, IPv6Address, ip_address

_NAME = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*\.?")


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
