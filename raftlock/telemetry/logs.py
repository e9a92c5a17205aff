"""Structured logging: the table of events, and their format as text or JSON, one per line.

A line never contains a session's nonce or a client's credentials.
"""

import json
import logging
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import TextIO

EVENTS = {
    "starting": "The node is opening its data directory.",
    "variable_unread": "An unknown `RAFTLOCK_` variable is set. `nearest` suggests the intended name.",
    "listening": "The node accepts connections.",
    "insecure": "`insecure` is set: these `ports` accept unauthenticated connections.",
    "address_differs": "The `advertised` address of a `port` differs from the one that the node is `listening` on. If it does not reach this node, correct it with `raftlock members add`.",
    "tls_read_again": "The TLS files were reloaded for new connections.",
    "tls_unreadable": "Changed TLS files could not be loaded. The previous ones stay in use.",
    "tls_expires": "A certificate in `file` expires within 14 days, or has expired. Logged daily.",
    "waiting": "The node has no cluster yet, or its shard has not joined a set. `detail` says what it waits for, and `remedy` what to do.",
    "bootstrapped": "This node created the cluster of its `peers`, one of which had a `new-cluster` file.",
    "shard_confirmed": "This node's shard was not replaced, as confirmed `by` a member, a shard or an administrator.",
    "shards": "This node's shard belongs to the set `set_id` of these `clusters`. It is repeated when a shard is replaced or moves.",
    "peers_outdated": "The cluster has voters that are `unlisted` in `peers`. Add them before the next restart.",
    "elected": "This node won an election.",
    "serving": "This leader has applied an entry of its term and serves requests.",
    "transferring": "This leader begins a planned transfer of leadership `to` a node, because it was `requested`, by `preference`, or it is `stopping`.",
    "transfer_failed": "The node that leadership was to go `to` did not take over in time. This node still leads.",
    "handing_over": "This leader transfers leadership because of `disk_full`, or `disk_slow`: a write outlasted `election_min_ms` while the others committed.",
    "stepped_down": "This node is no longer the leader.",
    "leader": "This node learned of a new leader.",
    "no_leader": "No leader has been known for `seconds`. `unreached` lists disconnected members. Repeats every minute.",
    "elections_repeat": "The leader changed `times` times in `minutes`. If `longest_stall_ms` is near `election_min_ms`, raise the election timeouts or reduce the machine's load.",
    "members": "The membership changed.",
    "removed": "This node was removed from the cluster and can be stopped.",
    "member_rolled_back": "A `member` has lost log entries that it had acknowledged. It is excluded from quorums and told to halt. Replace it.",
    "snapshot_saved": "A snapshot was saved.",
    "snapshot_waits": "The leader postpones its snapshot while a `member` catches up. The WAL may grow to four times its usual size.",
    "snapshot_installed": "A snapshot from the leader was installed.",
    "snapshot_no_room": "There is no disk space for the leader's snapshot. The leader keeps retrying.",
    "snapshot_refused": "A snapshot from the leader failed verification.",
    "audit_segment": "An audit segment is finished and durable. Its digest is the same on every node.",
    "audit_gap": "Entries are missing from this node's audit log. Peers may have them, though probably not if they were `deleted before it was shipped`.",
    "audit_full": "Unshipped audit segments fill the disk. A leader refuses new acquires, etcd leases and puts.",
    "audit_has_room": "The audit log has space again.",
    "audit_needs": "A member may have audit records that this node could not fetch.",
    "audit_filled": "A missing audit segment was fetched from a peer and verified.",
    "audit_fetch_refused": "A fetched audit segment failed verification and was discarded. Compare the nodes' digests.",
    "shipper_started": "The shipper process started.",
    "shipper_ended": "The shipper process exited and will be restarted.",
    "ships": "This node's shipper is active, because the node leads.",
    "ships_not": "This node's shipper is on standby.",
    "shipped": "An audit segment was uploaded.",
    "ship_failed": "A shipping pass failed. Logged at most once a minute for each `kind`.",
    "gateway_started": "The gateway's process started, or that of a separate gateway's `worker`.",
    "gateway_serving": "That process accepts connections.",
    "gateway_ended": "That process exited and will be restarted.",
    "gateway_failed": "That process could not start, or hit a bug. `why` has the reason.",
    "cluster_unreachable": "No node has accepted a separate gateway's first link yet. Rate-limited.",
    "table_limit_proposed": "The leader derived a new default lock table limit from the smallest member's memory.",
    "version_proposed": "All members support a newer state machine version, and the leader proposes it.",
    "version_raised": "A newer state machine version applies from the next log entry.",
    "version_unknown": "This build does not support the cluster's state machine version, and exits. Start a newer build.",
    "access_key_expired": "A rotated API key has expired.",
    "access_read_again": "The access file was reloaded.",
    "access_unreadable": "The changed access file could not be loaded. The previous one stays in force.",
    "jwks_loaded": "A token issuer's keys were loaded for the first time, have changed, or can be loaded again.",
    "jwks_failed": "A token issuer's keys could not be loaded. The last good ones stay in use.",
    "bad_peer_frame": "A peer sent a malformed message or an impossible term, and was disconnected. Rate-limited.",
    "client_refused": "A client connection was refused or dropped. Rate-limited.",
    "peer_refused": "An incoming peer connection was refused. Rate-limited.",
    "refused_by_peer": "A peer refused this node's connection. Rate-limited.",
    "peer_without_tls": "The TLS handshake with a peer failed. Rate-limited.",
    "peer_unreached": "A peer is down, or not at its address. Rate-limited.",
    "peer_lost": "A peer connection was dropped: the peer was silent, stopped reading or sent a bad frame.",
    "disk_full": "There is no space for the next WAL segment. New acquires, etcd leases and puts are refused.",
    "disk_has_room": "The WAL has space again.",
    "request": "Debug level: a frame of requests was received or forwarded.",
    "http_request": "Debug level: an HTTP request from `address` was answered.",
    "shard_unreachable": "A gateway has no link to a `shard`, or reaches no leader there. A node's gateway uses the other shards' peer ports. Rate-limited.",
    "http_refused": "An HTTP request was refused. `reason` is `overloaded` or `host`. Rate-limited.",
    "redis_failed": "A bug in the Redis port. The client got `UNKNOWN`.",
    "http_failed": "A bug in an HTTP handler. The client got status 500 with the `request_id`.",
    "failed": "The node exits because of a bug, a disk error or an unusable data directory.",
    "stopping": "The node received a signal to stop. It keeps serving for `drain_ms`.",
    "stopping_now": "The node received a second signal, and stops without draining.",
    "stopped": "The node has stopped.",
}
"""The meaning of each event. Anything that a library logs appears as the event `log`."""

LEVELS: Mapping[str | tuple[str, object], int] = {
    "request": logging.DEBUG,
    "audit_full": logging.WARNING,
    "handing_over": logging.WARNING,
    "transfer_failed": logging.WARNING,
    "disk_full": logging.WARNING,
    "member_rolled_back": logging.ERROR,
    "snapshot_no_room": logging.WARNING,
    "snapshot_refused": logging.WARNING,
    ("audit_gap", "deleted before it was shipped"): logging.WARNING,
    ("audit_gap", "the disk was full"): logging.WARNING,
}
"""The levels of the replica's notices, by event or by (event, why). The default is INFO."""


def event(
    logger: logging.Logger,
    name: str,
    *,
    level: int = logging.INFO,
    exc_info: bool = False,
    **fields: object,
) -> None:
    """Log one event with its fields. Nothing is formatted if the level is disabled."""
    if logger.isEnabledFor(level):
        logger.log(level, "", exc_info=exc_info, extra={"event": name, "fields": fields})


def notice(
    logger: logging.Logger, name: str, fields: Mapping[str, object], *, level: int | None = None
) -> None:
    """Log an event whose fields are in a mapping. `level` defaults to its entry in LEVELS."""
    if level is None:
        level = LEVELS.get((name, fields.get("why")), LEVELS.get(name, logging.INFO))
    if logger.isEnabledFor(level):
        logger.log(level, "", extra={"event": name, "fields": fields})


def configure(
    *,
    level: str,
    log_format: str,
    node_id: int = 0,
    worker: int | None = None,
    stream: TextIO | None = None,
) -> None:
    """Log to `stream`, by default stderr. `log_format` is auto, text or json.

    A separate gateway has no `node_id`, and each of its workers puts its number into every line.
    """
    stream = sys.stderr if stream is None else stream
    as_text = log_format == "text" or (log_format == "auto" and stream.isatty())
    handler = logging.StreamHandler(stream)
    handler.setFormatter(TextFormatter() if as_text else JsonFormatter(node_id))
    if worker is not None:
        handler.addFilter(lambda record: setattr(record, "worker", worker) or True)  # type: ignore[func-returns-value]
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    # Suppress asyncio's debug line about its selector.
    logging.getLogger("asyncio").setLevel(logging.WARNING)


def writes_json() -> bool:
    """Return whether logging is configured as JSON."""
    return any(isinstance(one.formatter, JsonFormatter) for one in logging.getLogger().handlers)


def log_end(error: Exception) -> bool:
    """Log a fatal error if the log is JSON, where a plain-text line would break parsers. Return whether it was logged."""
    if writes_json():
        event(logging.getLogger("raftlock"), "failed", level=logging.ERROR, why=str(error))
    return writes_json()


def _parts(record: logging.LogRecord) -> tuple[str, dict[str, object]]:
    name = getattr(record, "event", None)
    who = {"worker": record.worker} if hasattr(record, "worker") else {}
    if name is None:
        return "log", {**who, "message": record.getMessage()}
    return name, who | dict(record.fields)  # type: ignore[attr-defined]


class TextFormatter(logging.Formatter):
    """Formats a line for people: time, level, logger, event=name, then field=value."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line, followed by any traceback."""
        name, fields = _parts(record)
        when = datetime.fromtimestamp(record.created).isoformat(" ", "milliseconds")
        words = " ".join(f"{key}={_word(value)}" for key, value in fields.items())
        line = f"{when} {record.levelname:<7} {record.name} event={name} {words}".rstrip()
        return line if not record.exc_info else f"{line}\n{self.formatException(record.exc_info)}"


def _word(value: object) -> str:
    text = str(value)
    is_plain = text and text.isprintable() and " " not in text and '"' not in text
    return text if is_plain else json.dumps(text)


class JsonFormatter(logging.Formatter):
    """Formats one JSON object per line: time (UTC), level, node, logger, event and its fields."""

    def __init__(self, node_id: int) -> None:
        super().__init__()
        self._node_id = node_id

    def format(self, record: logging.LogRecord) -> str:
        """Return a single line, whatever the fields contain."""
        name, fields = _parts(record)
        when = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        line: dict[str, object] = {
            "time": when.replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            **({"node": self._node_id} if self._node_id else {}),
            "logger": record.name,
            "event": name,
            **fields,
        }
        if record.exc_info:
            line["exception"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str)
