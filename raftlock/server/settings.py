"""Every field of a node's configuration, with its unit, its default and what is allowed.

`SETTINGS` is the one list: the TOML file, the flags, the RAFTLOCK_… variables and the printed example are made of it.
"""

import re
from dataclasses import dataclass
from typing import Any

from raftlock.server.addresses import is_host, split_address, split_advertised
from raftlock.server.user_paths import data_directory, expand

LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_FORMATS = ("auto", "text", "json")
ON_OFF = ("on", "off")
SYNONYMS = {
    **dict.fromkeys(("true", "yes", "1"), "on"),
    **dict.fromkeys(("false", "no", "0"), "off"),
    "warn": "warning",
}
"""Other common spellings of a choice."""
# As in raftlock.audit.put_options, which is not here where only the client is installed.
AUDIT_ENCRYPTIONS = ("default", "AES256", "aws:kms", "aws:kms:dsse")
AUDIT_CLASSES = ("STANDARD", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR")


class ConfigError(ValueError):
    """A field of the configuration is missing or not allowed."""

    def __init__(self, field: str, problem: str) -> None:
        super().__init__(f"{field}: {problem}")
        self.field, self.problem = field, problem


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """One field: where it may be said, and what it may be."""

    name: str
    doc: str
    kind: type[int] | type[str]
    default: int | str | None = None
    """None: it is required."""
    low: int = 0
    high: int = 0
    choices: tuple[str, ...] = ()
    address: bool = False
    told: bool = False
    """Whether others are told this address, to connect there."""
    path: bool = False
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
        """Return what is allowed, in words."""
        if self.kind is int:
            return f"a whole number from {self.low} to {self.high}"
        if self.choices:
            return f"one of {', '.join(self.choices)}"
        return "host:port" if self.address else "text"

    @property
    def allowed_first(self) -> str:
        """Return the same for the beginning of a sentence. The rest is as it must be written: AES256."""
        return self.allowed[0].upper() + self.allowed[1:]

    def parse(self, value: Any) -> Any:
        """Return what a value from a file, flag or variable means. One that means nothing is left for `check`."""
        if self.choices and isinstance(value, str | int) and value not in self.choices:
            word = (value if isinstance(value, str) else _show(value)).strip().lower()
            word = SYNONYMS.get(word, word)
            return next((choice for choice in self.choices if choice.lower() == word), value)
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
        elif self.address:
            check_address(self.name, value, advertised=self.told)


SETTINGS = (
    Setting(
        name="node_id", kind=int, low=1, high=65_535, doc="Different for each node of the cluster."
    ),
    Setting(
        name="data_dir",
        path=True,
        kind=str,
        doc="The folder where this node keeps its state. It is set up at the first start. No other process may use it.",
    ),
    Setting(
        name="client_address",
        flag="--client",
        kind=str,
        address=True,
        told=True,
        default="127.0.0.1:7401",
        doc="Where clients connect to this node. Clients and other nodes are told this address.",
    ),
    Setting(
        name="peer_address",
        flag="--peer",
        kind=str,
        address=True,
        told=True,
        default="127.0.0.1:7411",
        doc="Where the other nodes connect to this node. They are told this address.",
    ),
    Setting(
        name="http_address",
        flag="--http",
        kind=str,
        address=True,
        default="127.0.0.1:7421",
        doc="Where HTTP is served: locks for curl, metrics, health.",
    ),
    Setting(
        name="http",
        flag="--http-enabled",
        kind=str,
        choices=ON_OFF,
        default="on",
        doc="Whether HTTP is served.",
    ),
    Setting(
        name="http_hosts",
        kind=str,
        default="",
        doc="More domain names under which HTTP is served without TLS or an access key, separated by commas: locks.example.com, *.example.com.",
    ),
    Setting(
        name="metrics",
        kind=str,
        choices=ON_OFF,
        default="on",
        doc="Whether the node counts what it does, and serves /metrics.",
    ),
    Setting(
        name="listen_host",
        kind=str,
        default="",
        doc="Listen at this host for clients and nodes, and not at those of client_address and peer_address (0.0.0.0: everywhere).",
    ),
    Setting(
        name="tls_cert",
        path=True,
        kind=str,
        default="",
        doc="The node's certificate and the intermediate ones: a PEM file. With it all ports speak TLS; if empty, none does.",
    ),
    Setting(
        name="tls_key",
        path=True,
        kind=str,
        default="",
        doc="Its private key, a PEM file without a password.",
    ),
    Setting(
        name="tls_ca",
        path=True,
        kind=str,
        default="",
        doc="The CA that signs the nodes' certificates: a PEM file. Only nodes with such a certificate can be members.",
    ),
    Setting(
        name="tls_client_ca",
        path=True,
        kind=str,
        default="",
        doc="The CA that signs the clients' certificates: a PEM file. If empty, clients need no certificate.",
    ),
    Setting(
        name="access",
        path=True,
        kind=str,
        default="",
        doc="Who may do what: a TOML file with keys and rules. Empty: whoever is let in may do everything. The same on every node.",
    ),
    Setting(
        name="insecure",
        kind=str,
        choices=ON_OFF,
        switch=True,
        default="off",
        doc="Start although a port beyond loopback has no authentication, so that anybody who reaches it may do everything.",
    ),
    Setting(
        name="heartbeat_ms",
        kind=int,
        low=1,
        high=10_000,
        default=30,
        doc="How often a leader says that it is there. Milliseconds.",
    ),
    Setting(
        name="election_min_ms",
        kind=int,
        low=2,
        high=60_000,
        default=250,
        doc="A leader that is not heard for a random time from here to election_max_ms is replaced. At least two heartbeats.",
    ),
    Setting(
        name="election_max_ms",
        kind=int,
        low=3,
        high=120_000,
        default=500,
        doc="See election_min_ms; longer than that.",
    ),
    Setting(
        name="segment_size",
        kind=int,
        low=1 << 20,
        high=1 << 30,
        default=64 << 20,
        doc="Bytes of one preallocated segment of the log.",
    ),
    Setting(
        name="snapshot_log_size",
        kind=int,
        low=1 << 12,
        high=1 << 40,
        default=128 << 20,
        doc="Bytes of log after which a snapshot is saved: from an eighth of it on while snapshots are small, or "
        "the log grows slowly. A whole one waits for a quarter of the last one, if that is more. Half of this size stays in "
        "memory for members that are late.",
    ),
    Setting(
        name="audit",
        kind=str,
        choices=ON_OFF,
        default="on",
        doc="Keep every applied command with its result in audit segments. The same on every node.",
    ),
    Setting(
        name="audit_size",
        kind=int,
        low=1 << 20,
        high=1 << 50,
        default=10 << 30,
        doc="Bytes of finished audit segments on this node; beyond it, or when the disk runs short, the oldest are deleted. Segments that audit_tier lacks stay, unless audit_full is drop_oldest.",
    ),
    Setting(
        name="audit_hours",
        kind=int,
        low=1,
        high=876_000,
        default=168,
        doc="Hours after which a finished audit segment is deleted. Under load audit_size is reached much sooner.",
    ),
    Setting(
        name="audit_tier",
        kind=str,
        default="",
        doc="Where finished audit segments are shipped, while this node leads: s3://BUCKET/PREFIX or file:///DIRECTORY. Empty: nowhere. The same on every node.",
    ),
    Setting(
        name="audit_endpoint",
        kind=str,
        default="",
        doc="The endpoint of an S3 store that is not AWS's.",
    ),
    Setting(name="audit_region", kind=str, default="", doc="The region of the bucket."),
    Setting(
        name="audit_every_s",
        kind=int,
        low=1,
        high=3_600,
        default=10,
        doc="How often the shipper looks for finished segments. Seconds.",
    ),
    Setting(
        name="audit_encryption",
        kind=str,
        choices=AUDIT_ENCRYPTIONS,
        default="default",
        doc="Server-side encryption of what is shipped to S3; default: as the bucket has it.",
    ),
    Setting(
        name="audit_kms_key",
        kind=str,
        default="",
        doc="The key's id or ARN for aws:kms. Empty: the account's own key for S3.",
    ),
    Setting(
        name="audit_storage_class",
        kind=str,
        choices=AUDIT_CLASSES,
        default="STANDARD",
        doc="The storage class that records are shipped in.",
    ),
    Setting(
        name="audit_bandwidth",
        kind=int,
        high=1 << 40,
        default=0,
        doc="Bytes a second that the shipper sends at most; from 16384, or 0: no limit.",
    ),
    Setting(
        name="audit_part_size",
        kind=int,
        high=5 << 30,
        default=0,
        doc="Objects larger than this are shipped in parts of this size (multipart); from 5242880, or 0: always in one piece.",
    ),
    Setting(
        name="audit_move",
        kind=str,
        default="90:GLACIER_IR",
        doc="When objects move to which storage class: DAYS:CLASS, several with spaces between. The bucket does it, by the rules that `raftlock audit init-bucket --config` puts on it.",
    ),
    Setting(
        name="audit_expire",
        kind=int,
        high=36_500,
        default=0,
        doc="Days after which the bucket deletes an object, by the same rules; 0: never.",
    ),
    Setting(
        name="audit_object_lock",
        kind=str,
        default="",
        doc="For how long nobody can delete an object: governance:DAYS or compliance:DAYS, by the same command.",
    ),
    Setting(
        name="log_level",
        kind=str,
        choices=LOG_LEVELS,
        default="info",
        doc="What is logged, to stderr.",
    ),
    Setting(
        name="log_format",
        kind=str,
        choices=LOG_FORMATS,
        default="auto",
        doc="How: text for people, one JSON object a line for programs; auto is text on a terminal.",
    ),
)


def example() -> str:
    """Return a whole configuration file, each field with its meaning, what is allowed and its default."""
    lines = [
        "# The configuration of one raftlock node. A flag wins over a variable, a variable over this file.",
        "",
    ]
    for setting in SETTINGS:
        lines.append(f"# {setting.doc}")
        lines.append(f"# {setting.allowed_first}. {setting.option}, {setting.variable}.")
        if setting.default is None:
            value = "1" if setting.kind is int else '"/var/lib/raftlock"'
            lines.append(f"{setting.name} = {value}")
        else:
            value = str(setting.default) if setting.kind is int else f'"{setting.default}"'
            lines.append(f"# {setting.name} = {value}")
        lines.append("")
    return "\n".join(lines)


def check_address(name: str, value: str, *, advertised: bool = True) -> None:
    """Accept host:port. An address that is `advertised` must be one that others can connect to."""
    try:
        split_advertised(value) if advertised else split_address(value)
    except ValueError as error:
        raise ConfigError(name, f"{_show(value)} {error}") from error


def check_host(name: str, value: str) -> None:
    """Accept a name or an IP address, with brackets or without."""
    if not is_host(value):
        raise ConfigError(name, f"{_show(value)} is not a host without a port")


def _show(value: Any) -> str:
    try:
        text = repr(value)
    except ValueError:
        # Python writes no number of thousands of digits.
        return "a number of that size"
    except RecursionError:
        return "a value that is nested too deeply"
    return text if len(text) <= 60 else text[:57] + "..."
