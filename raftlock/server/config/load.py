"""A node's validated configuration, including the checks that involve several settings."""

import contextlib
import difflib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raftlock.server.config.addresses import parse_nodes, parse_shards, split_address
from raftlock.server.config.connection_limits import (
    HTTP_CONNECTIONS_MIN,
    ConnectionLimits,
    default_limits,
)
from raftlock.server.config.schema import SETTINGS, ConfigError, check_host
from raftlock.server.config.user_paths import expand
from raftlock.transport.hosts import Networks, canonical, is_host, is_loopback

if TYPE_CHECKING:
    from raftlock.audit.stores.put_options import PutOptions

GATEWAY_PORTS = ("http_address", "etcd_address", "redis_address")
"""The settings of the ports that a gateway serves."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerConfig:
    """The configuration of one node. `SETTINGS` documents each field."""

    node_id: int
    data_dir: Path
    relative_to: str = "cwd"
    client_address: str = "127.0.0.1:7401"
    peer_address: str = "127.0.0.1:7411"
    peers: str = ""
    shard: int = 0
    shard_peers: str = ""
    http_address: str = "127.0.0.1:7421"
    http: str = "on"
    http_hosts: str = ""
    etcd_address: str = ""
    redis_address: str = ""
    metrics: str = "on"
    listen_host: str = ""
    tls_cert: str = ""
    tls_key: str = ""
    tls_ca: str = ""
    tls_client_ca: str = ""
    access: str = ""
    insecure: str = "off"
    trusted_proxies: str = ""
    connections_max: int = 0
    http_connections_max: int = 0
    drain_ms: int = 3_000
    leader_preference: str = "neutral"
    heartbeat_ms: int = 30
    election_min_ms: int = 250
    election_max_ms: int = 500
    segment_size: int = 64 << 20
    snapshot_log_size: int = 128 << 20
    audit: str = "on"
    audit_size: int = 10 << 30
    audit_hours: int = 168
    audit_tier: str = ""
    audit_endpoint: str = ""
    audit_region: str = ""
    audit_every_s: int = 10
    audit_encryption: str = "default"
    audit_kms_key: str = ""
    audit_storage_class: str = "STANDARD"
    audit_bandwidth: int = 0
    audit_part_size: int = 0
    audit_move: str = "90:GLACIER_IR"
    audit_expire: int = 0
    audit_object_lock: str = ""
    log_level: str = "info"
    log_format: str = "auto"

    def __post_init__(self) -> None:
        for setting in SETTINGS:
            value = getattr(self, setting.name)
            setting.check(str(value) if setting.name == "data_dir" else value)
        if self.listen_host:
            check_host("listen_host", self.listen_host)
        check_http_settings(self.http_host_patterns, self.http_connections_max)
        check_ports(self.listeners)
        try:
            _ = self.peer_list
        except ValueError as error:
            raise ConfigError("peers", str(error)) from error
        self._check_shard()
        if self.tls_cert or self.tls_key or self.tls_ca or self.tls_client_ca:
            for name in ("tls_cert", "tls_key", "tls_ca"):
                if not getattr(self, name):
                    raise ConfigError(name, "TLS needs tls_cert, tls_key and tls_ca together")
        if self.election_min_ms < 2 * self.heartbeat_ms:
            raise ConfigError(
                "election_min_ms",
                f"{self.election_min_ms} is less than two heartbeats of {self.heartbeat_ms} ms",
            )
        if self.election_max_ms <= self.election_min_ms:
            raise ConfigError(
                "election_max_ms",
                f"{self.election_max_ms} must be greater than election_min_ms, which is {self.election_min_ms}",
            )
        if self.audit_tier:
            check_tier(self.audit_tier, audit=self.audit, put=self.put_options)
            self._check_store_access()
            self._check_ages()

    def _check_shard(self) -> None:
        try:
            count = self.shard_count
        except ValueError as error:
            raise ConfigError("shard_peers", str(error)) from error
        if self.shard >= count:
            listed = f"lists shards 0 to {count - 1}" if self.shard_peers else "is not set"
            raise ConfigError("shard", f"is {self.shard}, but shard_peers {listed}")
        if self.shard and self.etcd_address:
            raise ConfigError("etcd_address", "etcd's keys live in shard 0: set it only there")

    def _check_store_access(self) -> None:
        from raftlock.audit.stores.store import BadStoreLocation, parse_endpoint, parse_region

        for name, parse in (("audit_endpoint", parse_endpoint), ("audit_region", parse_region)):
            try:
                parse(getattr(self, name))
            except BadStoreLocation as error:
                raise ConfigError(name, str(error)) from error

    def _check_ages(self) -> None:
        from raftlock.audit.stores.ages import BadAge, parse_ages
        from raftlock.audit.stores.store import parse_place

        for setting in SETTINGS:
            if setting.name in ("audit_move", "audit_expire", "audit_object_lock"):
                given = getattr(self, setting.name) != setting.default
                if given and parse_place(self.audit_tier).scheme != "s3":
                    problem = "applies only to an S3 bucket, but audit_tier is a directory"
                    raise ConfigError(setting.name, problem)
        try:
            parse_ages(self.audit_move.split(), self.audit_expire, self.audit_object_lock)
        except BadAge as error:
            raise ConfigError(f"audit_{error.option}", error.problem) from error

    @property
    def put_options(self) -> PutOptions:
        """Return the shipper's upload options."""
        from raftlock.audit.stores.put_options import PutOptions

        return PutOptions(
            encryption=self.audit_encryption,
            kms_key=self.audit_kms_key,
            storage_class=self.audit_storage_class,
            bandwidth=self.audit_bandwidth,
            part_size=self.audit_part_size,
        )

    @property
    def listeners(self) -> dict[str, tuple[str, int]]:
        """Return the host and port that each open port binds to, by the name of its setting."""
        found = {}
        for name in ("client_address", "peer_address", "etcd_address"):
            if address := getattr(self, name):
                host, port = split_address(address)
                found[name] = (self.listen_host.strip("[]") or host, port)
        if self.http == "on":
            found["http_address"] = split_address(self.http_address)
        if self.redis_address:
            found["redis_address"] = split_address(self.redis_address)
        return found

    @property
    def gateway_ports(self) -> list[str]:
        """Return the open ports that the node's gateway serves, by the names of their settings."""
        return [name for name in GATEWAY_PORTS if name in self.listeners]

    def connection_limits(self, memory_size: int) -> ConnectionLimits:
        """Return the limits on connections of a node that has this much memory, in bytes."""
        default = default_limits(memory_size, tls=bool(self.tls_cert))
        return ConnectionLimits(
            clients=self.connections_max or default.clients,
            http=self.http_connections_max or default.http,
        )

    @property
    def peer_list(self) -> dict[int, str]:
        """Return the peer address of each node in `peers`."""
        return parse_nodes(self.peers) if self.peers else {}

    @property
    def shard_peer_list(self) -> list[list[str]]:
        """Return the peer addresses of each shard in `shard_peers`."""
        return parse_shards(self.shard_peers) if self.shard_peers else []

    @property
    def shard_count(self) -> int:
        """Return the number of shards, which is 1 for a cluster that is not sharded."""
        return len(self.shard_peer_list) or 1

    @property
    def proxies(self) -> Networks:
        """Return the ranges in trusted_proxies."""
        return Networks.parse(self.trusted_proxies)

    @property
    def own_hosts(self) -> list[str]:
        """Return the hosts in this node's own addresses."""
        addresses = (self.client_address, self.peer_address, self.http_address, self.etcd_address)
        return [*(address.rpartition(":")[0] for address in addresses if address), self.listen_host]

    @property
    def http_host_patterns(self) -> list[str]:
        """Return the entries of http_hosts."""
        return self.http_hosts.replace(",", " ").split()


def check_ports(listeners: Mapping[str, tuple[str, int]]) -> None:
    """Raise ConfigError if two listeners would share a port. Port 0 picks a free one."""
    for (first, one), (name, other) in combinations(listeners.items(), 2):
        hosts = {canonical(one[0]), canonical(other[0])}
        if 0 != one[1] == other[1] and (len(hosts) == 1 or "0.0.0.0" in hosts):
            problem = f"port {other[1]} is already used by {first}: each needs its own port"
            raise ConfigError(name, problem)


def check_http_settings(host_patterns: list[str], connections_max: int) -> None:
    """Validate http_hosts and http_connections_max, or raise ConfigError."""
    for pattern in host_patterns:
        if not is_host(pattern.replace("*", "x")):
            problem = f"{pattern!r:.60} is not a host name (leave out the scheme and the port)"
            raise ConfigError("http_hosts", problem)
    if 0 < connections_max < HTTP_CONNECTIONS_MIN:
        problem = (
            f"leaves no room for renewals and health checks: use {HTTP_CONNECTIONS_MIN} or more"
        )
        raise ConfigError("http_connections_max", f"{connections_max} {problem}")


def config_from(values: Mapping[str, Any]) -> ServerConfig:
    """Build a configuration from a decoded file or flags. Raise ConfigError that names an unknown or missing field."""
    known = {setting.name: setting for setting in SETTINGS}
    for name in values:
        if name not in known:
            near = difflib.get_close_matches(name.lower(), known, 1)
            hint = (
                f"did you mean {near[0]}"
                if near
                else f"the settings are {', '.join(sorted(known))}"
            )
            raise ConfigError(name, f"is not a known setting; {hint}{'?' if near else ''}")
    for setting in SETTINGS:
        if setting.default is None and setting.name not in values:
            raise ConfigError(
                setting.name,
                f"is required: set it in the file, with {setting.option} or with {setting.variable}",
            )
    values = {name: known[name].parse(value) for name, value in values.items()}
    if values.get("shard_peers") and "shard" not in values:
        raise ConfigError("shard", "is required with shard_peers: give this node's shard, from 0")
    known["data_dir"].check(values["data_dir"])
    config = ServerConfig(**{**values, "data_dir": Path(values["data_dir"])})
    is_local = all(is_loopback(host) for host, _ in config.listeners.values())
    if "drain_ms" not in values and is_local and not config.trusted_proxies:
        # No load balancer is watching a development node, so nobody needs time to react.
        return replace(config, drain_ms=0)
    return config


def anchored(in_file: Mapping[str, Any], file: Path, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return a file's values, with its relative paths starting at its folder if `relative_to` says so."""
    settings = {setting.name: setting for setting in SETTINGS}
    values = dict(in_file)
    if settings["relative_to"].parse({**in_file, **given}.get("relative_to")) != "config":
        return values
    # One link only: behind a Kubernetes volume's second one is a folder that each update deletes.
    folder = (file.parent / file.readlink() if file.is_symlink() else file).absolute().parent
    for name, value in in_file.items():
        if name in settings and settings[name].path and isinstance(value, str) and value.strip():
            # A path that `expand` rejects is left for `config_from` to report.
            with contextlib.suppress(ValueError):
                values[name] = str(folder / expand(value))
    return values


def check_tier(url: str, *, audit: str, put: PutOptions) -> None:
    """Validate the audit tier's URL and upload options, or raise ConfigError."""
    # Imported late, so that the client's commands work where only the client is installed.
    from raftlock.audit.stores.put_options import BadPutOption
    from raftlock.audit.stores.store import BadStoreLocation, parse_place

    if audit == "off":
        raise ConfigError("audit_tier", "there is nothing to ship while audit is off")
    try:
        put.check(parse_place(url).scheme)
    except BadStoreLocation as error:
        raise ConfigError("audit_tier", str(error)) from error
    except BadPutOption as error:
        raise ConfigError(f"audit_{error.option}", error.problem) from error
