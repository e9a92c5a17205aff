"""Every metric of a node, in one table: its name, kind, labels and meaning.

The table in docs/monitoring.md is generated from this one. Names use base units (seconds, bytes), and
counters end in `_total`.
"""

from enum import Enum
from typing import NamedTuple


class Kind(Enum):
    """A Prometheus metric type."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"


class Metric(NamedTuple):
    """The definition of one metric."""

    name: str
    kind: Kind
    help: str
    labels: tuple[str, ...] = ()


_C, _G, _H = Kind.COUNTER, Kind.GAUGE, Kind.HISTOGRAM

METRICS = (
    # The node
    Metric("raftlock_build_info", _G, "Always 1; the label is the version.", ("version",)),
    Metric("raftlock_has_cluster", _G, "1 if the node belongs to a cluster."),
    Metric("raftlock_role", _G, "1 for the node's current Raft role, 0 for the others.", ("role",)),
    Metric("raftlock_serving", _G, "1 on a leader that has applied an entry of its own term."),
    Metric("raftlock_term", _G, "Current Raft term."),
    Metric("raftlock_leader_id", _G, "ID of the leader; 0 if none is known."),
    Metric("raftlock_commit_index", _G, "Highest committed log index."),
    Metric("raftlock_applied_index", _G, "Highest applied log index."),
    Metric("raftlock_durable_index", _G, "Highest log index on this node's disk."),
    Metric("raftlock_last_index", _G, "Last index in this node's log."),
    Metric("raftlock_elections_total", _C, "Elections won by this node."),
    Metric("raftlock_step_downs_total", _C, "Times this node stepped down as leader."),
    Metric("raftlock_leader_changes_total", _C, "Leader changes seen by this node."),
    Metric("raftlock_members", _G, "Cluster members.", ("role",)),
    Metric("raftlock_peer_connected", _G, "1 while connected to the peer.", ("peer",)),
    Metric("raftlock_replication_lag_entries", _G, "Leader only: log entries that the peer is behind.", ("peer",)),
    Metric("raftlock_member_rolled_back", _G, "Leader only: 1 if the peer has lost log entries that it had acknowledged.", ("peer",)),
    # The lock table
    Metric("raftlock_locks", _G, "Locks held, or offered to a waiter. Each holder of a shared name counts, and a grant of several names counts once."),
    Metric("raftlock_claim_grants", _G, "Those of `raftlock_locks` that are shared, of a semaphore or of several names, or whose metadata was changed."),
    Metric("raftlock_held_names", _G, "Names that have at least one holder."),
    Metric("raftlock_waiters", _G, "Queued acquires."),
    Metric("raftlock_sessions", _G, "Open sessions."),
    Metric("raftlock_logged_leases", _G, "Leases whose renewals are written to the log."),
    Metric("raftlock_table_size_bytes", _G, "Accounted size of the lock table, to which the limit applies."),
    Metric("raftlock_table_size_max_bytes", _G, "Size limit of the lock table; 0 if unlimited."),
    Metric("raftlock_quota_usage_ratio", _G, "Leader only: the largest share of its quota of locks, waiters or sessions that a principal uses, from 0.8.", ("quota",)),
    Metric("raftlock_shard_info", _G, "Always 1. Only the nodes of a set of shards have it.", ("shard", "count", "set_id")),
    Metric("raftlock_shard_joined", _G, "1 if this node's shard has joined its set and is confirmed. Otherwise it grants nothing."),
    Metric("raftlock_recovery_wait_seconds", _G, "Time until acquires are accepted again after `raftlock recover`."),
    # Requests
    Metric("raftlock_operations_total", _C, "Requests answered. A renewal counts once per lease.", ("operation", "status")),
    Metric("raftlock_refusals_total", _C, "Requests that this node rejected without executing them.", ("reason",)),
    Metric("raftlock_forwarded_requests_total", _C, "Requests forwarded to the leader."),
    Metric("raftlock_events_total", _C, "Events pushed to clients.", ("event",)),
    Metric("raftlock_expiries_total", _C, "Expiries proposed as leader. `session_lock` counts the locks of expiring sessions.", ("kind",)),
    Metric("raftlock_sweeps_total", _C, "Cleanups of ended sessions and dead waiters proposed as leader."),
    Metric("raftlock_deadlocks_total", _C, "Waits that this leader ended because they closed a cycle."),
    Metric("raftlock_hold_duration_seconds", _H, "Time from a grant or offer to its end, counted by the leader.", ("outcome",)),
    Metric("raftlock_wait_duration_seconds", _H, "Time that queued acquires waited, likewise.", ("outcome",)),
    Metric("raftlock_log_request_duration_seconds", _H, "Time from a batch's first request to its responses; one sample per batch."),
    Metric("raftlock_quorum_round_duration_seconds", _H, "Duration of ReadIndex rounds, which confirm reads, renewals and keep-alives."),
    Metric("raftlock_batch_requests", _H, "Requests per log entry."),
    Metric("raftlock_batch_bytes", _H, "Bytes per log entry."),
    Metric("raftlock_entries_applied_total", _C, "Log entries applied."),
    Metric("raftlock_queue_length", _G, "Length of each internal queue.", ("queue",)),
    # Watches
    Metric("raftlock_watches", _G, "Watches open on this node."),
    Metric("raftlock_watch_backlog_bytes", _G, "Changes waiting to be sent to watchers. At 64 MiB the slowest get the holders anew."),
    Metric("raftlock_watch_changes_total", _C, "Changes and holders sent to watchers."),
    Metric("raftlock_watch_resets_total", _C, "Times a watch was sent the holders.", ("cause",)),
    Metric("raftlock_watches_ended_total", _C, "Watches that this node closed.", ("cause",)),
    # The key space, and its gateway if etcd_address is set
    Metric("raftlock_keys", _G, "Keys of etcd's clients."),
    Metric("raftlock_key_space_size_bytes", _G, "Accounted size of the keys and values, to which the quota applies. It is part of the table's size."),
    Metric("raftlock_key_space_size_max_bytes", _G, "Quota of the key space."),
    Metric("raftlock_key_leases", _G, "Leases of etcd's clients."),
    Metric("raftlock_key_leases_max", _G, "Quota of those leases."),
    Metric("raftlock_key_watches", _G, "Watches of keys that wait on this node, those of queued etcd locks included."),
    Metric("raftlock_key_watch_changes_total", _C, "Changes of keys sent to watchers."),
    Metric("raftlock_key_watches_ended_total", _C, "Watches of keys that could not continue.", ("cause",)),
    Metric("raftlock_etcd_gateway_up", _G, "`raftlock_gateway_up`, on a node with `etcd_address`."),
    Metric("raftlock_etcd_gateway_restarts_total", _C, "`raftlock_gateway_restarts_total`, likewise."),
    # Leases
    Metric("raftlock_deadlines_armed", _G, "Leader only: running timers. After an election, distant deadlines are armed later.", ("kind",)),
    Metric("raftlock_timer_entries_dead", _G, "Leader only: cancelled timers that still take memory.", ("kind",)),
    Metric("raftlock_lease_commands_in_flight", _G, "Leader only: leases with an unapplied command, expiries included."),
    Metric("raftlock_deadline_overdue_seconds", _G, "Leader only: how far the oldest pending expiry is past its deadline."),
    # Disk
    Metric("raftlock_wal_sync_duration_seconds", _H, "Duration of one WAL write with fsync."),
    Metric("raftlock_wal_written_bytes_total", _C, "Bytes of entries written to the WAL."),
    Metric("raftlock_wal_size_bytes", _G, "Size of the WAL."),
    Metric("raftlock_wal_room", _G, "0 if the next WAL segment cannot be preallocated; new acquires are then refused."),
    Metric("raftlock_disk_free_bytes", _G, "Free space on the data directory's file system."),
    Metric("raftlock_disk_job_duration_seconds", _H, "Duration of disk operations other than WAL writes.", ("job",)),
    Metric("raftlock_snapshots_total", _C, "Snapshots saved, installed or refused.", ("outcome",)),
    Metric("raftlock_snapshot_duration_seconds", _H, "Time to save a snapshot."),
    Metric("raftlock_snapshot_size_bytes", _G, "Size of the last saved snapshot, increments included."),
    Metric("raftlock_wall_clock_behind_seconds", _G, "How far the wall clock is behind the log's latest timestamp."),
    # The audit log
    Metric("raftlock_audit_on", _G, "1 if this node records the audit log."),
    Metric("raftlock_audit_recorded_index", _G, "Last log index recorded; it may not be on disk yet."),
    Metric("raftlock_audit_lag_entries", _G, "Entries applied but not yet recorded."),
    Metric("raftlock_audit_under_way_bytes", _G, "Bytes queued for the audit log. At 64 MiB the node pauses applying entries."),
    Metric("raftlock_audit_entries_total", _C, "Log entries recorded."),
    Metric("raftlock_audit_commands_total", _C, "Commands recorded."),
    Metric("raftlock_audit_segments", _G, "Finished segments and gaps on this node.", ("kind",)),
    Metric("raftlock_audit_size_bytes", _G, "Size of the finished segments on this node."),
    Metric("raftlock_audit_oldest_record_timestamp_seconds", _G, "Time of the oldest record on this node; 0 if there is none."),
    Metric("raftlock_audit_read_records_total", _C, "Records returned by queries."),
    Metric("raftlock_audit_read_bytes_total", _C, "Bytes scanned by queries."),
    Metric("raftlock_audit_segments_finished_total", _C, "Segments finished, gaps recorded, and segments dropped before shipping.", ("kind",)),
    Metric("raftlock_audit_full", _G, "1 while unshipped segments fill the disk; a leader then refuses acquires."),
    Metric("raftlock_audit_filled_total", _C, "Missing segments fetched from peers."),
    Metric("raftlock_audit_fetch_refused_total", _C, "Fetched segments that failed hash chain verification."),
    Metric("raftlock_audit_fetched_bytes_total", _C, "Bytes of segments fetched from peers."),
    # The shipper, only if audit_tier is set
    Metric("raftlock_audit_ship_running", _G, "1 while the shipper process runs."),
    Metric("raftlock_audit_ship_active", _G, "1 on the node that ships, which is the leader."),
    Metric("raftlock_audit_ship_restarts_total", _C, "Restarts of the shipper process."),
    Metric("raftlock_audit_ship_shipped_total", _C, "Segments uploaded by this node."),
    Metric("raftlock_audit_ship_failures_total", _C, "Failed shipping passes.", ("kind",)),
    Metric("raftlock_audit_ship_last_pass_timestamp_seconds", _G, "Time of the last complete shipping pass; 0 if there was none."),
    Metric("raftlock_audit_ship_lag_seconds", _G, "Leader only: age of the oldest unshipped finished segment."),
    Metric("raftlock_audit_ship_lag_bytes", _G, "Leader only: size of the unshipped finished segments."),
    Metric("raftlock_audit_ship_segments", _G, "Leader only: finished segments that are local only, or also shipped.", ("tier",)),
    Metric("raftlock_audit_ship_missing_entries", _G, "Leader only: entries on neither this node nor the store, which block a day's manifest."),
    # The event loop
    Metric("raftlock_turns_total", _C, "Turns: iterations in which the node processes its input and sends the results."),
    Metric("raftlock_turn_duration_seconds", _H, "Duration of one turn."),
    Metric("raftlock_loop_stall_seconds", _H, "Event loop lag, sampled every 50 ms."),
    Metric("raftlock_loop_longest_stall_seconds", _G, "Longest turn or event loop lag since the process started."),
    # Connections
    Metric("raftlock_tls_expiry_timestamp_seconds", _G, "Earliest expiry of a certificate in the file that the setting names.", ("field",)),
    Metric("raftlock_reload_failed", _G, "1 while changed `access` or `tls` files cannot be loaded; the previous ones stay in force.", ("files",)),
    Metric("raftlock_jwks_keys", _G, "Public keys in use for a `[[jwt]]` table of the access file.", ("issuer",)),
    Metric("raftlock_jwks_failed", _G, "1 while an issuer's JWKS cannot be loaded; its last good keys stay in use.", ("issuer",)),
    Metric("raftlock_jwts_accepted_total", _C, "Connections accepted with a JWT, which was `verified` or found `cached`.", ("how",)),
    Metric("raftlock_client_connections_open", _G, "Open client connections. Each link of a gateway counts as one."),
    Metric("raftlock_client_connections_max", _G, "The limit on client connections: `connections_max`, or what the open file limit leaves."),
    Metric("raftlock_client_connections_total", _C, "Incoming client connections, accepted or refused at the handshake.", ("outcome",)),
    Metric("raftlock_client_connections_refused_total", _C, "Client connections refused or dropped.", ("reason",)),
    Metric("raftlock_peer_connections_refused_total", _C, "Peer connections refused or dropped.", ("reason",)),
    Metric("raftlock_refused_by_peer_total", _C, "Outgoing connections that a peer refused.", ("peer",)),
    Metric("raftlock_received_frames_total", _C, "Frames received.", ("from",)),
    Metric("raftlock_received_bytes_total", _C, "Bytes of frames received.", ("from",)),
    Metric("raftlock_sent_frames_total", _C, "Frames sent.", ("to",)),
    Metric("raftlock_sent_bytes_total", _C, "Bytes of frames sent.", ("to",)),
    # The gateway
    Metric("raftlock_gateway_up", _G, "1 while the gateway's process has its ports open."),
    Metric("raftlock_gateway_restarts_total", _C, "Restarts of that process."),
    Metric("raftlock_gateway_cpu_seconds_total", _C, "Its CPU time, which `process_cpu_seconds_total` leaves out."),
    Metric("raftlock_gateway_resident_memory_bytes", _G, "Its resident memory."),
    Metric("raftlock_gateway_link_up", _G, "1 while it is connected to the shard. A node's gateway connects on first use.", ("to_shard",)),
    Metric("raftlock_gateway_reload_failed", _G, "As `raftlock_reload_failed`, for the gateway, which reads the files itself.", ("files",)),
    # HTTP
    Metric("raftlock_http_requests_total", _C, "HTTP requests answered.", ("route", "code")),
    Metric("raftlock_http_request_duration_seconds", _H, "Duration of HTTP requests, including time spent waiting for a lock.", ("route",)),
    Metric("raftlock_http_requests_in_progress", _G, "HTTP requests in progress."),
    Metric("raftlock_http_withdrawals_in_progress", _G, "Acquires being cancelled because their HTTP client disconnected."),
    Metric("raftlock_http_connections", _G, "Open HTTP connections."),
    Metric("raftlock_http_connections_refused_total", _C, "HTTP connections refused or dropped.", ("reason",)),
    # Redis
    Metric("raftlock_redis_commands_total", _C, "Redis commands answered. `result` is `ok` or the error's code.", ("command", "result")),
    Metric("raftlock_redis_command_duration_seconds", _H, "Duration of Redis commands.", ("command",)),
    Metric("raftlock_redis_connections", _G, "Open Redis connections."),
    Metric("raftlock_redis_connections_refused_total", _C, "Redis connections refused or dropped.", ("reason",)),
)  # fmt: skip

BY_NAME = {metric.name: metric for metric in METRICS}

_TLS = "the TLS handshake failed: no TLS, or a missing or rejected certificate"
_PROXY_HEADER = "a trusted proxy sent an invalid PROXY protocol header, or nothing for 5 s"
_NO_HELLO = "no HELLO within 5 s"
_TOO_LARGE = "a frame exceeded the size limit"
_UNREAD = "the other side stopped reading"
_HALF_OPEN = "half-open connection: no reply to TCP probes for {} s"

CLIENT_REASONS = {
    "limit": "`connections_max` or the open file limit was reached",
    "no_cluster": "the node is not bootstrapped",
    "proxy_header": _PROXY_HEADER,
    "stopping": "the node is shutting down",
    "tls": _TLS,
    "no_hello": _NO_HELLO,
    "hello": "malformed HELLO",
    "version": "no common protocol version",
    "cluster_id": "wrong cluster ID",
    "link": "a gateway lacks the right `gateway`, or an access file",
    "gateway": "a gateway refused a caller, for a reason that is not listed here",
    "access_key": "unknown or revoked API key",
    "token_expired": "the JWT has expired",
    "token_not_yet_valid": "the JWT's `nbf` is in the future",
    "token_unsigned": "the JWT has no signature",
    "token_algorithm": "the JWT's algorithm is symmetric or unknown",
    "token_signature": "the JWT's signature is invalid",
    "token_issuer": "the JWT's issuer is not in the access file",
    "token_audience": "the JWT is meant for another audience",
    "token_key": "the JWT's key is not in its issuer's JWKS",
    "token_claim": "the JWT lacks `exp` or a usable principal",
    "token_malformed": "the JWT cannot be parsed",
    "token_not_refreshed": "the JWT of an open connection expired, as is normal for idle HTTP and etcd connections",
    "token_revoked": "the key or issuer of an open connection's JWT was removed or changed",
    "token_backlog": "too many JWTs were waiting to be verified",
    "jwks_unavailable": "the JWT's key is unknown, and the JWKS could not be loaded in time",
    "frame_too_large": _TOO_LARGE,
    "frame_too_slow": "a frame was still incomplete after 60 s",
    "bad_frame": "malformed frame",
    "unread": _UNREAD,
    "silent": _HALF_OPEN.format(30),
}
"""Why a client connection is refused or dropped, by label value. A client cannot choose the label."""
PEER_REASONS = {
    "limit": "256 connections are still in their handshake",
    "tls": _TLS,
    "no_hello": _NO_HELLO,
    "version": "no common protocol version",
    "node": "wrong node ID",
    "cluster_id": "wrong cluster ID",
    "removed": "the peer was removed from the cluster",
    "not_member": "the peer is not a member, or its data directory was replaced",
    "membership": "the initial membership that it sent is not meant for this node",
    "twice": "a second process runs on a copy of the peer's data directory",
    "frame_too_large": _TOO_LARGE,
    "bad_frame": "malformed frame",
    "unread": _UNREAD,
    "silent": _HALF_OPEN.format(3),
}
"""The same for peer connections, incoming and outgoing."""
HTTP_REASONS = {
    "limit": "`http_connections_max` or the open file limit; the one longest without a complete request is closed, else the new one",
    "proxy_header": _PROXY_HEADER,
    "tls": _TLS,
    "slow": "the request headers took more than 10 s",
    "bad_http": "malformed HTTP",
    "silent": _HALF_OPEN.format(30),
}
"""The same for HTTP connections. Closing an idle keep-alive connection is not counted."""
REDIS_REASONS = {
    **{reason: HTTP_REASONS[reason] for reason in ("limit", "proxy_header", "tls", "silent")},
    "slow": "a command took more than 10 s to arrive",
    "bad_resp": "malformed or oversized input",
    "pipeline": "over 1 MiB of unanswered commands",
    "unread": _UNREAD,
    "memory": "the port's largest buffers, while all exceed 64 MiB",
}
"""The same for Redis connections."""
