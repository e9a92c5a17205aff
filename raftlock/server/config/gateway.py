"""The settings of `raftlock gateway`. Most are a node's, with the same names."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from raftlock.server.config.addresses import split_address
from raftlock.server.config.connection_limits import default_limits
from raftlock.server.config.load import GATEWAY_PORTS, check_http_settings, check_ports
from raftlock.server.config.schema import SETTINGS, ConfigError, Setting
from raftlock.transport.hosts import is_loopback

WORKERS_MAX = 64
HTTP_PORT = 7420
_OF_A_NODE = {setting.name: setting for setting in SETTINGS}


def _like_a_node(name: str, **changes: Any) -> Setting:
    return replace(_OF_A_NODE[name], **changes)


GATEWAY_SETTINGS = (
    _like_a_node(
        "http_address",
        default=f"127.0.0.1:{HTTP_PORT}",
        any_port=True,
        doc="The address of the HTTP API, the web page, the metrics and the health checks. Port 0 "
        "picks a free one.",
    ),
    _like_a_node(
        "etcd_address",
        advertised=False,
        any_port=True,
        doc="The address of etcd's API. Without it, that API is off.",
    ),
    _like_a_node("redis_address", any_port=True),
    Setting(
        name="workers",
        kind=int,
        low=1,
        high=WORKERS_MAX,
        default=1,
        doc="The number of processes that share the ports. Each uses at most one core.",
    ),
    # A node's tls_cert and tls_key are taken: they name the certificate that the gateway shows to the nodes.
    Setting(
        name="server_cert",
        path=True,
        kind=str,
        default="",
        doc="A PEM file with the certificate of the gateway's own ports, which enables TLS on them. "
        "The nodes' tls_ca must not sign it.",
    ),
    replace(_OF_A_NODE["tls_key"], name="server_key"),
    _like_a_node("tls_client_ca"),
    _like_a_node("access", doc="A copy of the nodes' access file. It is required if they have one."),
    _like_a_node(
        "insecure",
        doc="Start even if a non-loopback port lacks TLS or authentication, if the gateway shows "
        "a client certificate but requires none, or if tls_ca has signed server_cert.",
    ),
    _like_a_node("trusted_proxies"),
    _like_a_node("http_hosts"),
    _like_a_node(
        "http_connections_max",
        doc="The most connections on each port of each worker: at least 256, or 0 to derive it "
        "from the memory, as a node does.",
    ),
    _like_a_node(
        "drain_ms",
        doc="How long to keep serving after SIGTERM while /readyz returns 503, in milliseconds. "
        "The default is 0 on loopback without trusted_proxies.",
    ),
    _like_a_node("log_level"),
    _like_a_node("log_format"),
)  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayConfig:
    """The configuration of a separate gateway. The first four fields are those of any client."""

    endpoints: list[str]
    tls_ca: str
    tls_cert: str
    tls_key: str
    http_address: str
    etcd_address: str
    redis_address: str
    workers: int
    server_cert: str
    server_key: str
    tls_client_ca: str
    access: str
    insecure: str
    trusted_proxies: str
    http_hosts: str
    http_connections_max: int
    drain_ms: int
    log_level: str
    log_format: str

    @property
    def listeners(self) -> dict[str, tuple[str, int]]:
        """Return the host and port that each port binds to, by the name of its setting."""
        addresses = {name: getattr(self, name) for name in GATEWAY_PORTS}
        return {name: split_address(one, any_port=True) for name, one in addresses.items() if one}

    @property
    def is_local(self) -> bool:
        """Return whether it listens only on loopback."""
        return all(is_loopback(host) for host, _ in self.listeners.values())

    @property
    def http_host_patterns(self) -> list[str]:
        """Return the entries of http_hosts."""
        return self.http_hosts.replace(",", " ").split()

    def connections_max(self, memory_size: int) -> int:
        """Return the limit of each port of each worker, given the gateway's memory in bytes."""
        default = default_limits(memory_size // self.workers, tls=bool(self.server_cert))
        return self.http_connections_max or default.http

    @property
    def exposure(self) -> str:
        """Return why the gateway needs `insecure`, or ""."""
        if self.tls_cert and not self.tls_client_ca:
            return (
                "this gateway would show its client certificate to the nodes on behalf of callers "
                "that have none. Require theirs with --tls-client-ca"
            )
        missing = []
        if not self.server_cert:
            missing.append("TLS (--server-cert and --server-key)")
        if not (self.access or self.tls_client_ca):
            missing.append("authentication (--access or --tls-client-ca)")
        if self.is_local or not missing:
            return ""
        return f"this gateway would listen beyond loopback without {' and '.join(missing)}"


def gateway_config(flags: Mapping[str, Any], **of_a_client: Any) -> GatewayConfig:
    """Build a configuration from flags, which are None if not given. Raise ConfigError."""
    values: dict[str, Any] = {}
    for setting in GATEWAY_SETTINGS:
        given = flags.get(setting.name)
        values[setting.name] = setting.default if given is None else setting.parse(given)
        setting.check(values[setting.name])
    config = GatewayConfig(**values, **of_a_client)
    check_ports(config.listeners)
    check_http_settings(config.http_host_patterns, config.http_connections_max)
    if config.server_cert or config.server_key or config.tls_client_ca:
        for name in ("server_cert", "server_key"):
            if not values[name]:
                raise ConfigError(name, "TLS needs server_cert and server_key together")
    if flags.get("drain_ms") is None and config.is_local and not config.trusted_proxies:
        return replace(config, drain_ms=0)
    return config
