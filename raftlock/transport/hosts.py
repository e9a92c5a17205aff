"""Classifies and normalizes host names and IP addresses, without resolving them."""

import re
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

_NAME = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*\.?")
NETWORKS_MAX = 256


def is_host(host: str) -> bool:
    """Return whether this is a host name or an IP address, in brackets or not."""
    return ip_of(host) is not None or _NAME.fullmatch(host) is not None


def ip_of(host: str) -> IPv4Address | IPv6Address | None:
    """Return the IP address that a host spells, or None for a name."""
    try:
        return ip_address(host[1:-1] if host.startswith("[") and host.endswith("]") else host)
    except ValueError:
        return None


def unmapped(ip: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """Return an IPv4 address as such, if a socket that serves both families shows it as IPv6."""
    return (ip.ipv4_mapped or ip) if isinstance(ip, IPv6Address) else ip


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


@dataclass(frozen=True, slots=True)
class Networks:
    """A set of CIDR ranges."""

    ranges: tuple[IPv4Network | IPv6Network, ...] = ()

    @classmethod
    def parse(cls, text: str) -> Networks:
        """Parse addresses and ranges, separated by commas or spaces. Raise ValueError."""
        entries = text.replace(",", " ").split()
        if len(entries) > NETWORKS_MAX:
            raise ValueError(f"has {len(entries)} entries, and at most {NETWORKS_MAX} are allowed")
        return cls(tuple(map(_network, entries)))

    def __bool__(self) -> bool:
        return bool(self.ranges)

    def __contains__(self, host: str) -> bool:
        ip = ip_of(host) if self.ranges else None
        return ip is not None and any(unmapped(ip) in network for network in self.ranges)


NOBODY = Networks()


def _network(entry: str) -> IPv4Network | IPv6Network:
    try:
        network = ip_network(entry, strict=False)
    except ValueError:
        raise ValueError(
            f"{entry!r:.60} is not an IP address or a CIDR range such as 10.0.1.0/24"
        ) from None
    address = entry.partition("/")[0]
    if ip_address(address) != network.network_address:
        raise ValueError(f"{entry!r} is ambiguous: write {address} for one host, or {network}")
    return network
