"""Every setting of a node, with its unit, default and allowed values.

The TOML file, the flags, the RAFTLOCK_… variables and the example configuration are all derived from `SETTINGS`.
"""

import re
import textwrap
from dataclasses import dataclass
from typing import Any

from raftlock.server.config.addresses import split_address, split_advertised
from raftlock.server.config.user_paths import data_directory, expand
from raftlock.transport.hosts import Networks, is_host
from raftlock_wire.limits import LEADER_PREFERENCES, SHARDS_MAX

EXAMPLE_WIDTH = 100
LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_FORMATS = ("auto", "text", "json")
ON_OFF = ("on", "off")
SYNONYMS = {
    **dict.fromkeys(("true", "yes", "1"), "on"),
    **dict.fromkeys(("false", "no", "0"), "off"),
    "warn": "warning",
}
"""Other common spellings of a choice."""
# Duplicated from raftlock.audit.stores.put_options, which a client-only installation lacks.
AUDIT_ENCRYPTIONS = ("default", "AES256", "aws:kms", "aws:kms:dsse")
AUDIT_CLASSES = ("STANDARD", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR")


class ConfigError(ValueError):
    """A field of the configuration is missing or not allowed."""

    def __init__(self, field: str, problem: str) -> None:
        super().__init__(f"{field}: {problem}")
        self.field, self.problem = field, problem


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """One setting: its names, its type and its allowed values."""

    name: str
    doc: str
    kind: type[int] | type[str]
    default: int | str | None = None
    """None if the setting is required."""
    low: int = 0
    high: int = 0
    choices: tuple[str, ...] = ()
    address: bool = False
    advertised: bool = False
    """Whether the address is advertised for others to connect to."""
    any_port: bool = False
    """Whether port 0 may ask for a free one."""
    path: bool = False
    networks: bool = False
    """Whether it is a list of CIDR ranges, which a file may also give as an array."""
    flag: str = ""
    switch: bool = False
    """Whether the flag without a value means on."""

    @property
    def option(self) -> str:
        """Return the flag of `raftlock server`."""
        return self.flag or "--" + self.name.replace("_", "-")

    @property
    def variable(self) -> str:
        """Return the environment variable."""
        return "RAFTLOCK_" + self.name.upper()

    @property
    def allowed(self) -> str:
        """Describe the allowed values."""
        if self.kind is int:
            return f"a whole number from {self.low} to {self.high}"
        if self.choices:
            return f"one of {', '.join(self.choices)}"
        return "host:port" if self.address else "text"

    @property
    def allowed_first(self) -> str:
        """Return `allowed` with its first letter capitalized. `str.capitalize` would spoil values such as AES256."""
        return self.allowed[0].upper() + self.allowed[1:]

    def parse(self, value: Any) -> Any:
        """Normalize a value from a file, flag or variable. An invalid one is left for `check` to reject."""
        if self.choices and isinstance(value, str | int) and value not in self.choices:
            word = (value if isinstance(value, str) else _show(value)).strip().lower()
            word = SYNONYMS.get(word, word)
            return next((choice for choice in self.choices if choice.lower() == word), value)
        if self.networks and isinstance(value, list) and all(type(one) is str for one in value):
            return ",".join(value)
        if not isinstance(value, str):
            return value
        if self.kind is int:
            return int(value) if re.fullmatch("[0-9]{1,20}", value.strip()) else value
        if not self.path:
            return value.strip()
        try:
            return str(data_directory(value)) if self.name == "data_dir" else expand(value)
        except ValueError as error:
            raise ConfigError(self.name, f"{_show(value)} {error}") from error

    def check(self, value: Any) -> None:
        """Raise ConfigError unless `value` is allowed."""
        if self.kind is int:
            if type(value) is not int or not self.low <= value <= self.high:
                raise ConfigError(self.name, f"{_show(value)} is not {self.allowed}")
        elif self.choices and value not in self.choices:
            raise ConfigError(self.name, f"{_show(value)} is not {self.allowed}")
        elif not isinstance(value, str):
            raise ConfigError(self.name, f"{_show(value)} is not text")
        elif self.address and value != self.default:
            check_address(self.name, value, advertised=self.advertised, any_port=self.any_port)
        elif self.networks:
            try:
                Networks.parse(value)
            except ValueError as error:
                raise ConfigError(self.name, str(error)) from error


SETTINGS = (
    Setting(
        name="node_id",
        kind=int,
        low=1,
        high=65_535,
        doc="The node's ID, which must be unique in the cluster.",
    ),
    Setting(
        name="data_dir",
        path=True,
        kind=str,
        doc="The directory for the node's WAL, snapshots and audit log. It is initialized on the "
        "first start and cannot be shared.",
    ),
    Setting(
        name="relative_to",
        kind=str,
        choices=("cwd", "config"),
        default="cwd",
        doc="Where relative paths in the configuration file start: at the working directory, or at "
        "the folder of that file.",
    ),
    Setting(
        name="client_address",
        flag="--client",
        kind=str,
        address=True,
        advertised=True,
        default="127.0.0.1:7401",
        doc="The address that clients connect to. The node listens on it and advertises it.",
    ),
    Setting(
        name="peer_address",
        flag="--peer",
        kind=str,
        address=True,
        advertised=True,
        default="127.0.0.1:7411",
        doc="The address that the other nodes connect to. The node listens on it and advertises it.",
    ),
    Setting(
        name="peers",
        kind=str,
        default="",
        doc="The ID and peer address of every node, as 1=HOST:PORT,2=HOST:PORT,3=HOST:PORT. Empty "
        "nodes with the same list form a cluster if one has the file new-cluster in its data "
        "directory. It never changes a cluster's members.",
    ),
    Setting(
        name="shard",
        kind=int,
        high=SHARDS_MAX - 1,
        default=0,
        doc="The number of this node's shard, counted from 0. It is required with shard_peers, and "
        "fixed when the shard's cluster is created.",
    ),
    Setting(
        name="shard_peers",
        kind=str,
        default="",
        doc="The peer addresses of every shard in order, with semicolons between shards: "
        "a:7411,b:7411,c:7411;a:7412,b:7412,c:7412. It fixes the number of shards. The addresses "
        "only start the set, which then follows its shards' members. Without it, the cluster is "
        "not sharded.",
    ),
    Setting(
        name="http_address",
        flag="--http",
        kind=str,
        address=True,
        default="127.0.0.1:7421",
        doc="The address of the HTTP API, the metrics and the health checks.",
    ),
    Setting(
        name="http",
        flag="--http-enabled",
        kind=str,
        choices=ON_OFF,
        default="on",
        doc="Whether to open the HTTP port.",
    ),
    Setting(
        name="http_hosts",
        kind=str,
        default="",
        doc="Additional Host header values to accept on requests without TLS or an API key, "
        "separated by commas, such as locks.example.com or *.example.com.",
    ),
    Setting(
        name="etcd_address",
        flag="--etcd",
        kind=str,
        address=True,
        advertised=True,
        default="",
        doc="The address that etcd clients connect to. The node listens on it and advertises it in "
        "etcd's member list. Without it, the etcd API is off.",
    ),
    Setting(
        name="redis_address",
        flag="--redis",
        kind=str,
        address=True,
        default="",
        doc="The address for Redis lock clients. Without it, that port is off.",
    ),
    Setting(
        name="metrics",
        kind=str,
        choices=ON_OFF,
        default="on",
        doc="Whether to collect metrics and serve /metrics.",
    ),
    Setting(
        name="listen_host",
        kind=str,
        default="",
        doc="Bind the client, peer and etcd ports to this host instead of the advertised ones; "
        "0.0.0.0 means all interfaces. It does not affect the HTTP and Redis ports.",
    ),
    Setting(
        name="tls_cert",
        path=True,
        kind=str,
        default="",
        doc="A PEM file with the node's certificate, followed by any intermediates. Setting it "
        "enables TLS on all ports.",
    ),
    Setting(
        name="tls_key",
        path=True,
        kind=str,
        default="",
        doc="A PEM file with the certificate's private key, which must not be encrypted.",
    ),
    Setting(
        name="tls_ca",
        path=True,
        kind=str,
        default="",
        doc="A PEM file with the CA of the node certificates. Any certificate that it signs can act "
        "as a member.",
    ),
    Setting(
        name="tls_client_ca",
        path=True,
        kind=str,
        default="",
        doc="A PEM file with the CA of the client certificates. Setting it requires a certificate "
        "from every client (mTLS).",
    ),
    Setting(
        name="access",
        path=True,
        kind=str,
        default="",
        doc="A TOML file with API key hashes and access rules, identical on every node. Without it, "
        "any client that can connect may do anything.",
    ),
    Setting(
        name="insecure",
        kind=str,
        choices=ON_OFF,
        switch=True,
        default="off",
        doc="Start even if a non-loopback port has no authentication. Anyone who can reach that "
        "port has full control.",
    ),
    Setting(
        name="trusted_proxies",
        kind=str,
        default="",
        networks=True,
        doc="The load balancers that may state a client's address, with the PROXY protocol or "
        "X-Forwarded-For: IP addresses or CIDR ranges, separated by commas.",
    ),
    Setting(
        name="connections_max",
        kind=int,
        high=100_000_000,
        default=0,
        doc="The most connections on the client port. With 0, it is as many as fit into an eighth "
        "of the node's memory, and at least 20,000. The limit on open files may allow fewer.",
    ),
    Setting(
        name="http_connections_max",
        kind=int,
        high=100_000_000,
        default=0,
        doc="The most connections on each of the HTTP, etcd and Redis ports: at least 256, or 0 for "
        "as many as fit into a thirty-second of the node's memory, and no fewer than 4,096.",
    ),
    Setting(
        name="drain_ms",
        kind=int,
        high=600_000,
        default=3_000,
        doc="How long a node keeps serving after SIGTERM while /readyz returns 503, in "
        "milliseconds. The default is 0 on a node that listens only on loopback and has no "
        "trusted_proxies.",
    ),
    Setting(
        name="leader_preference",
        kind=str,
        choices=LEADER_PREFERENCES,
        default="neutral",
        doc="Whether this node should lead. A leader transfers leadership to a healthy voter with "
        "a higher preference. A node set to avoid still leads if no other can.",
    ),
    Setting(
        name="heartbeat_ms",
        kind=int,
        low=1,
        high=10_000,
        default=30,
        doc="The interval between the leader's heartbeats, in milliseconds.",
    ),
    Setting(
        name="election_min_ms",
        kind=int,
        low=2,
        high=60_000,
        default=250,
        doc="The lower bound of the randomized election timeout, in milliseconds. It must be at "
        "least twice heartbeat_ms.",
    ),
    Setting(
        name="election_max_ms",
        kind=int,
        low=3,
        high=120_000,
        default=500,
        doc="The upper bound of the randomized election timeout, in milliseconds. It must exceed "
        "election_min_ms.",
    ),
    Setting(
        name="segment_size",
        kind=int,
        low=1 << 20,
        high=1 << 30,
        default=64 << 20,
        doc="The size of each preallocated WAL segment, in bytes.",
    ),
    Setting(
        name="snapshot_log_size",
        kind=int,
        low=1 << 12,
        high=1 << 40,
        default=128 << 20,
        doc="The log growth, in bytes, that triggers a snapshot. With a small table or a light "
        "load, an eighth of it is enough; a full snapshot also waits until the log reaches a "
        "quarter of the previous snapshot's size. Half of this amount of log stays in memory "
        "for lagging followers.",
    ),
    Setting(
        name="audit",
        kind=str,
        choices=ON_OFF,
        default="on",
        doc="Whether to record every applied command and its result in the audit log. Use the same "
        "value on every node.",
    ),
    Setting(
        name="audit_size",
        kind=int,
        low=1 << 20,
        high=1 << 50,
        default=10 << 30,
        doc="The disk space for finished audit segments, in bytes. The oldest are deleted beyond "
        "it, or when the disk runs low. Segments not yet shipped to audit_tier are kept, unless "
        "the cluster setting audit_full is drop_oldest.",
    ),
    Setting(
        name="audit_hours",
        kind=int,
        low=1,
        high=876_000,
        default=168,
        doc="How long to keep a finished audit segment, in hours. Under load, audit_size is reached "
        "much sooner.",
    ),
    Setting(
        name="audit_tier",
        kind=str,
        default="",
        doc="Where the leader ships finished audit segments: s3://BUCKET/PREFIX or "
        "file:///DIRECTORY. Use the same value on every node.",
    ),
    Setting(
        name="audit_endpoint",
        kind=str,
        default="",
        doc="The endpoint URL of an S3-compatible object store other than AWS.",
    ),
    Setting(name="audit_region", kind=str, default="", doc="The bucket's region."),
    Setting(
        name="audit_every_s",
        kind=int,
        low=1,
        high=3_600,
        default=10,
        doc="How often the shipper checks for finished segments, in seconds.",
    ),
    Setting(
        name="audit_encryption",
        kind=str,
        choices=AUDIT_ENCRYPTIONS,
        default="default",
        doc="The server-side encryption of shipped objects; default leaves it to the bucket.",
    ),
    Setting(
        name="audit_kms_key",
        kind=str,
        default="",
        doc="The ID or ARN of the key for aws:kms. Without it, S3 uses the account's AWS managed "
        "key.",
    ),
    Setting(
        name="audit_storage_class",
        kind=str,
        choices=AUDIT_CLASSES,
        default="STANDARD",
        doc="The S3 storage class of shipped audit records.",
    ),
    Setting(
        name="audit_bandwidth",
        kind=int,
        high=1 << 40,
        default=0,
        doc="The shipper's upload limit in bytes per second: at least 16384, or 0 for no limit.",
    ),
    Setting(
        name="audit_part_size",
        kind=int,
        high=5 << 30,
        default=0,
        doc="The part size of multipart uploads, in bytes: at least 5242880, or 0 to upload every "
        "object in one request.",
    ),
    Setting(
        name="audit_move",
        kind=str,
        default="90:GLACIER_IR",
        doc="Lifecycle transitions, as DAYS:CLASS separated by spaces. `raftlock audit init-bucket "
        "--config` applies them to the bucket.",
    ),
    Setting(
        name="audit_expire",
        kind=int,
        high=36_500,
        default=0,
        doc="The age in days at which the bucket deletes an object, or 0 for never. Applied like "
        "audit_move.",
    ),
    Setting(
        name="audit_object_lock",
        kind=str,
        default="",
        doc="The S3 Object Lock retention: governance:DAYS or compliance:DAYS. Applied like "
        "audit_move.",
    ),
    Setting(
        name="log_level",
        kind=str,
        choices=LOG_LEVELS,
        default="info",
        doc="The lowest severity that is logged. The log goes to stderr.",
    ),
    Setting(
        name="log_format",
        kind=str,
        choices=LOG_FORMATS,
        default="auto",
        doc="The log format: text, or one JSON object per line; auto uses text on a terminal and "
        "JSON otherwise.",
    ),
)


def example() -> str:
    """Return a complete configuration file that documents every setting."""
    lines = [
        "# The configuration of one raftlock node.",
        "# Flags override environment variables, which override this file.",
        "",
    ]
    for setting in SETTINGS:
        lines += textwrap.wrap(
            setting.doc,
            EXAMPLE_WIDTH,
            initial_indent="# ",
            subsequent_indent="# ",
            break_on_hyphens=False,
        )
        lines.append(f"# {setting.allowed_first}. {setting.option}, {setting.variable}.")
        if setting.default is None:
            value = "1" if setting.kind is int else '"/var/lib/raftlock"'
            lines.append(f"{setting.name} = {value}")
        else:
            value = str(setting.default) if setting.kind is int else f'"{setting.default}"'
            lines.append(f"# {setting.name} = {value}")
        lines.append("")
    return "\n".join(lines)


def check_address(
    name: str, value: str, *, advertised: bool = True, any_port: bool = False
) -> None:
    """Validate host:port. An `advertised` address must be one that others can connect to."""
    try:
        split_advertised(value) if advertised else split_address(value, any_port=any_port)
    except ValueError as error:
        raise ConfigError(name, f"{_show(value)} {error}") from error


def check_host(name: str, value: str) -> None:
    """Validate a host name or an IP address, with or without brackets."""
    if not is_host(value):
        raise ConfigError(
            name, f"{_show(value)} is not a host name or IP address (leave out the port)"
        )


def _show(value: Any) -> str:
    try:
        text = repr(value)
    except ValueError:
        # Python refuses to format an integer with thousands of digits.
        return "a number this large"
    except RecursionError:
        return "a value that is nested too deeply"
    return text if len(text) <= 60 else text[:57] + "..."
