"""The log: one event, one line; text for people, one JSON object a line for programs.

It owns the names of the events and how a line reads. A line never holds a session's nonce or a client's credentials.
"""

import json
import logging
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import TextIO

EVENTS = {
    "starting": "The process has read its configuration and opens its data directory. `build` is plain or compiled.",
    "variable_unread": "Nothing reads this RAFTLOCK_ variable; `nearest` is the field's that was meant, perhaps.",
    "listening": "The node takes connections.",
    "insecure": "The node was started with `insecure`: anybody who reaches these `ports` may use them without authentication.",
    "address_differs": "The membership gives out an `advertised` address for this node's `port`, but the node is `listening` at another. Unless that address leads here, clients and members are sent elsewhere: `raftlock members add` updates it.",
    "tls_read_again": "The TLS files have changed: new connections use what they hold now.",
    "tls_unreadable": "The TLS files have changed and cannot be used, and `why`: new connections use what they held before.",
    "tls_expires": "A certificate in this `file` ends within 14 days, or has ended: then no new connection comes about, between nodes neither. Once a day.",
    "waiting": "The node has no cluster yet: it waits for `raftlock bootstrap`, or `raftlock members add`.",
    "elected": "This node won an election.",
    "serving": "This node leads and has applied an entry of its term: it answers.",
    "handing_over": "This leader asks another member to lead, because of its own disk. `why` is `disk_slow`, a write that takes longer than `election_min_ms` while the others commit without it, or `disk_full`.",
    "stepped_down": "This node leads no more.",
    "leader": "This node learned who leads.",
    "no_leader": "This node has known no leader for so many `seconds`; `unreached` are the members that it has no link with. Again each minute, until there is one.",
    "elections_repeat": "Leaders were lost `times` times in the last `minutes`. `longest_stall_ms` is the longest that this process stood still since its start; where that is near `election_min_ms`, raise it and `election_max_ms`, or give the machine less to do. At most once a minute.",
    "members": "A change of the members was applied: who votes, and who learns.",
    "removed": "This node was removed from the cluster, its log or a member says: it can be stopped.",
    "member_rolled_back": "This `member` has lost log entries that it had acknowledged, as on an older copy of its data directory. It counts in no quorum and is told to halt. Replace it.",
    "snapshot_saved": "The state was saved; the log before it is no longer needed.",
    "snapshot_waits": "This leader puts off its snapshot while a `member` catches up, which is so many entries `behind`. Its log grows meanwhile, to four times the usual size at most.",
    "snapshot_installed": "The leader's snapshot replaced this node's state.",
    "snapshot_no_room": "The disk has no room for the snapshot that the leader sends. It is sent again, until there is.",
    "snapshot_refused": "What the leader sent was not the snapshot that it named.",
    "audit_segment": "A segment of the audit is complete and durable; its digest is the same on every node.",
    "audit_gap": "Entries are not in this node's audit, and `why`. Other nodes may have them; what was `deleted before it was shipped` they have most likely deleted too: that is a warning.",
    "audit_full": "Audit segments that the store lacks have filled the disk and may not be deleted (audit_full): a leader refuses new locks.",
    "audit_has_room": "The store has more of the audit, or the disk more room: new locks are granted again.",
    "audit_filled": "A segment that this node lacked came from another one, and is what the chain says: a gap is smaller.",
    "audit_fetch_refused": "What a node gave for a gap is not what the chain says: it was thrown away. Compare the nodes' digests.",
    "shipper_started": "The process that ships the audit was started.",
    "shipper_ended": "That process ended, with its exit code or signal; it is started again.",
    "ships": "This node leads: its shipper is the one that ships.",
    "ships_not": "This node does not lead: its shipper stands by.",
    "shipped": "A segment of the audit is in the store.",
    "ship_failed": "A pass of the shipper did not end well: `kind` as metrics count it, `why` in words. At most one a minute of each kind.",
    "table_limit_proposed": "The leader derived a new default limit on the table's `size` from the smallest member's memory.",
    "version_proposed": "Every member's build knows a later version of the state machine: the leader raises it.",
    "version_raised": "A later version of the state machine is in force from the next entry on.",
    "version_unknown": "This build does not know the version that is in force: the node ends. Start the newer build.",
    "access_read_again": "The access file has changed, and is in use.",
    "access_unreadable": "The access file has changed, and `why` it is not used: the one before it still is.",
    "bad_peer_frame": "A member sent what is no message, or claims a term that it cannot have; its link is closed. Bounded like `client_refused`.",
    "client_refused": "A client is turned away or closed: `reason` as metrics count it, `why` in words. At most ten lines a second, and the same of one host once a minute; `left_out` counts the others.",
    "peer_refused": "A caller of the peer port is turned away, and why. Bounded like `client_refused`.",
    "refused_by_peer": "A member does not take this node's call, and why. Bounded like `client_refused`.",
    "peer_without_tls": "No TLS connection with a member comes about, and `why`. Bounded like `client_refused`.",
    "peer_unreached": "No connection with a member comes about, and `why`: it is down, or not at this address. Bounded like `client_refused`.",
    "peer_lost": "A link with a member is given up, and why: it is silent, reads nothing, or sent a bad frame.",
    "disk_full": "There is no room for the next part of the log: new locks are refused.",
    "disk_has_room": "There is room again.",
    "request": "At debug level: a frame of requests, where it came in, was sent on, or was let in at the leader.",
    "http_request": "At debug level: an HTTP request was answered.",
    "http_refused": "An HTTP request was refused: `reason` is `overloaded` or `host`, `why` says it in words. Rate-limited like `client_refused`.",
    "http_failed": "A bug: a handler of HTTP raised; the caller got 500 with the `request_id`.",
    "failed": "The node ends, and `why`: a bug, a disk error, or a data directory that it must not use.",
    "stopping": "A signal asked the node to stop.",
    "stopped": "The node has stopped.",
}
"""Event to meaning. Everything else that is logged (by libraries) is event `log`."""

LEVELS: Mapping[str | tuple[str, object], int] = {
    "request": logging.DEBUG,
    "audit_full": logging.WARNING,
    "handing_over": logging.WARNING,
    "disk_full": logging.WARNING,
    "member_rolled_back": logging.ERROR,
    "snapshot_no_room": logging.WARNING,
    "snapshot_refused": logging.WARNING,
    ("audit_gap", "deleted before it was shipped"): logging.WARNING,
    ("audit_gap", "the disk was full"): logging.WARNING,
}
"""Of the core's notices, by event or by event and `why`. All others are at info."""


def event(
    logger: logging.Logger,
    name: str,
    *,
    level: int = logging.INFO,
    exc_info: bool = False,
    **fields: object,
) -> None:
    """Log one event with its fields. Nothing is formatted when the level is off."""
    if logger.isEnabledFor(level):
        logger.log(level, "", exc_info=exc_info, extra={"event": name, "fields": fields})


def notice(
    logger: logging.Logger, name: str, fields: Mapping[str, object], *, level: int | None = None
) -> None:
    """Log an event whose fields are data already; without a `level` at that of LEVELS."""
    if level is None:
        level = LEVELS.get((name, fields.get("why")), LEVELS.get(name, logging.INFO))
    if logger.isEnabledFor(level):
        logger.log(level, "", extra={"event": name, "fields": fields})


def configure(*, level: str, log_format: str, node_id: int, stream: TextIO | None = None) -> None:
    """Send the log to `stream` (stderr), in the format that the configuration names: auto, text or json."""
    stream = sys.stderr if stream is None else stream
    as_text = log_format == "text" or (log_format == "auto" and stream.isatty())
    handler = logging.StreamHandler(stream)
    handler.setFormatter(TextFormatter() if as_text else JsonFormatter(node_id))
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    # asyncio's own debug line (its selector) and one line a request of HTTP are no events.
    logging.getLogger("asyncio").setLevel(logging.WARNING)
    logging.getLogger("aiohttp.access").setLevel(logging.WARNING)


def writes_json() -> bool:
    """Return whether the log is for programs."""
    return any(isinstance(one.formatter, JsonFormatter) for one in logging.getLogger().handlers)


def _parts(record: logging.LogRecord) -> tuple[str, dict[str, object]]:
    name = getattr(record, "event", None)
    if name is None:
        return "log", {"message": record.getMessage()}
    return name, dict(record.fields)  # type: ignore[attr-defined]


class TextFormatter(logging.Formatter):
    """A line for a person: time, level, logger, event=name, then field=value."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line; an exception's lines follow it."""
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
    """One JSON object a line: time (UTC), level, node, logger, event, and the event's fields."""

    def __init__(self, node_id: int) -> None:
        super().__init__()
        self._node_id = node_id

    def format(self, record: logging.LogRecord) -> str:
        """Return the line. It is one line whatever the fields hold."""
        name, fields = _parts(record)
        when = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        line: dict[str, object] = {
            "time": when.replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            "node": self._node_id,
            "logger": record.name,
            "event": name,
            **fields,
        }
        if record.exc_info:
            line["exception"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str)
