"""Checks for unauthenticated ports, and for advertised addresses that may not lead to this node."""

from typing import NamedTuple

from raftlock.server.config.addresses import split_address
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.schema import ConfigError
from raftlock.transport.hosts import canonical, ip_of, is_loopback, is_wildcard
from raftlock_wire.membership import Member


class Mismatch(NamedTuple):
    """A port that the cluster advertises at another address than the node listens on."""

    port: str
    advertised: str
    listening: str


def open_ports(config: ServerConfig) -> list[str]:
    """Return the ports that listen beyond loopback without authentication, by the names of their settings."""
    clients = bool(config.tls_client_ca or config.access)
    # The peer port does not use access keys, and with TLS it always requires a certificate.
    authenticated = {"peer_address": bool(config.tls_cert)}
    return [
        name
        for name, (host, _) in config.listeners.items()
        if not authenticated.get(name, clients) and not is_loopback(host)
    ]


def check_exposure(config: ServerConfig) -> None:
    """Raise ConfigError if anybody on the network could use a port, unless the configuration says `insecure`."""
    ports = open_ports(config)
    if not ports or config.insecure == "on":
        return
    where = ", ".join(f"{_port(name)} port {_join(*config.listeners[name])}" for name in ports)
    remedies = []
    if "peer_address" in ports:
        remedies.append("tls_cert, tls_key and tls_ca to authenticate members")
    if ports != ["peer_address"]:
        remedies.append("access or tls_client_ca to authenticate clients")
    raise ConfigError(
        "insecure",
        f"this node would listen beyond loopback without authentication ({where}), "
        f"so anyone who can reach it could acquire or release any lock. Set {', and '.join(remedies)}. "
        "If you trust every host on the network, pass --insecure (RAFTLOCK_INSECURE=true)",
    )


def mismatches(config: ServerConfig, member: Member) -> list[Mismatch]:
    """Compare this node's entry in the membership with where it listens."""
    advertised = {"client_address": member.client_address, "peer_address": member.peer_address}
    return [
        Mismatch(_port(name), address, _join(*config.listeners[name]))
        for name, address in advertised.items()
        if not _leads_here(address, getattr(config, name), config.listeners[name])
    ]


def _leads_here(advertised: str, configured: str, listener: tuple[str, int]) -> bool:
    try:
        host, port = split_address(advertised)
    except ValueError:
        return False
    listen_host, listen_port = listener
    if port != listen_port:
        return False
    if canonical(host) == canonical(listen_host):
        return True
    has_name = ip_of(host) is None or ip_of(listen_host) is None
    if is_loopback(listen_host):
        return has_name and is_loopback(host)
    # Names and wildcards are not resolved here, so the configuration is trusted.
    as_configured = canonical(host) == canonical(split_address(configured)[0])
    return as_configured and (has_name or is_wildcard(listen_host))


def _port(setting: str) -> str:
    return setting.removesuffix("_address")


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
