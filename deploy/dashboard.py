"""Writes deploy/grafana-dashboard.json: `python -m deploy.dashboard`.

It owns which metrics stand on the dashboard, in which order. Import the file in Grafana, and choose the data source.
"""

import json
from pathlib import Path
from typing import Any, NamedTuple

FILE = Path(__file__).parent / "grafana-dashboard.json"
COLUMNS = 24
HEIGHT = 7
JOBS = 'job=~"$job|$job-gateway"'
"""The nodes, and their separate gateways."""
OF = f'{{{JOBS}, shard=~"$shard", instance=~"$instance"}}'
KEY_OPERATIONS = "write_keys|read_keys|compact_keys|grant_lease|revoke_lease|read_lease|list_leases"
SOURCE = {"type": "prometheus", "uid": "${datasource}"}


class Panel(NamedTuple):
    """One graph: its title, unit, what it says, and (expression, legend) of each line."""

    title: str
    unit: str
    text: str
    lines: tuple[tuple[str, str], ...]
    width: int = 8


def now(metric: str, by: str = "", *, labels: str = "") -> str:
    """Return the sum of a gauge by labels; without labels: each series as it is."""
    of = OF if not labels else OF[:-1] + f", {labels}}}"
    return f"sum by ({by}) ({metric}{of})" if by else f"{metric}{of}"


def rate(metric: str, by: str, *, labels: str = "") -> str:
    """Return a counter's growth a second, by labels."""
    return f"sum by ({by}) (rate({now(metric, labels=labels)}[$__rate_interval]))"


def total(metric: str) -> str:
    """Return the sum over the shards of a gauge that every member of a shard reports."""
    return f"sum({of_shard(metric)})"


def of_shard(metric: str) -> str:
    """Return each shard's value of a gauge that all its members report."""
    return f"max by (shard) ({now(metric)})"


def quantile(metric: str, q: float, by: str = "instance") -> str:
    """Return a quantile of a histogram."""
    return f"histogram_quantile({q}, {rate(metric + '_bucket', f'{by}, le')})"


def latency(title: str, metric: str, text: str, by: str = "instance", legend: str = "") -> Panel:
    """Return a panel of two quantiles of a duration."""
    legend = legend or f"{{{{{by}}}}}"
    lines = tuple(
        (quantile(metric, q, by), f"{legend} {name}") for q, name in ((0.5, "p50"), (0.99, "p99"))
    )
    return Panel(title, "s", text, lines)


ROWS: tuple[tuple[str, tuple[Panel, ...]], ...] = (
    (
        "Cluster",
        (
            Panel("Serving leaders", "short", "Should be 1 in each shard.", ((now("raftlock_serving", "shard"), "serving {{shard}}"),)),
            Panel("Role", "short", "Which node is the leader.", ((now("raftlock_role", labels='role="leader"'), "{{instance}} leads"),)),
            Panel("Connected peers", "short", "", ((now("raftlock_peer_connected", "instance"), "{{instance}}"),)),
            Panel("Term", "short", "Increases with each election.", ((now("raftlock_term"), "{{instance}}"),)),
            Panel("Elections and step-downs", "short", "Per five minutes.", (
                (f"sum by (instance) (increase(raftlock_elections_total{OF}[5m]))", "{{instance}} elected"),
                (f"sum by (instance) (increase(raftlock_step_downs_total{OF}[5m]))", "{{instance}} stepped down"),
            )),
            Panel("Replication lag", "short", "Log entries that each member is behind the leader.", ((now("raftlock_replication_lag_entries", "instance, peer"), "node {{peer}} behind {{instance}}"),)),
        ),
    ),
    (
        "Shards",
        (
            Panel("Joined", "short", "1 once a shard belongs to its set. Empty without shards.", ((of_shard("raftlock_shard_joined"), "shard {{shard}}"),)),
            Panel("Requests by shard", "ops", "Uneven if a few names or placement keys are busy.", ((rate("raftlock_operations_total", "shard"), "requests {{shard}}"),)),
            Panel("Locks by shard", "short", "Uneven if many names share a placement key.", ((of_shard("raftlock_locks"), "locks {{shard}}"),)),
        ),
    ),
    (
        "Operations",
        (
            Panel("Requests by operation and status", "ops", "Counted on the leader.", ((rate("raftlock_operations_total", "operation, status"), "{{operation}} {{status}}"),), 12),
            Panel("Refusals by reason", "ops", "Requests rejected without being executed.", ((rate("raftlock_refusals_total", "reason"), "{{reason}}"),), 6),
            Panel("Forwarded to the leader", "ops", "", ((rate("raftlock_forwarded_requests_total", "instance"), "{{instance}}"),), 6),
            latency("Write latency", "raftlock_log_request_duration_seconds", "From a batch's first request to its responses."),
            latency("ReadIndex latency", "raftlock_quorum_round_duration_seconds", "Reads, renewals and keep-alives wait for one round."),
            Panel("Batch size", "short", "Requests per log entry.", (
                (quantile("raftlock_batch_requests", 0.5), "{{instance}} p50"),
                (quantile("raftlock_batch_requests", 0.99), "{{instance}} p99"),
            )),
        ),
    ),
    (
        "Locks",
        (
            Panel("Locks", "short", "Held or offered.", ((total("raftlock_locks"), "locks"), (total("raftlock_logged_leases"), "with a logged lease"))),
            Panel("Acquires", "ops", "Of every kind of lock, by status.", ((rate("raftlock_operations_total", "status", labels='operation=~"acquire|acquire_claims"'), "{{status}}"),)),
            Panel("Claims", "short", "Grants that are not one plain exclusive lock, and all names that are held.", ((total("raftlock_claim_grants"), "grants with claims"), (total("raftlock_held_names"), "held names"))),
            Panel("Deadlocks", "short", "Waits ended per five minutes.", ((f"sum(increase(raftlock_deadlocks_total{OF}[5m]))", "deadlocks"),)),
            Panel("Table size", "bytes", "At the limit, new sessions and acquires are refused.", ((of_shard("raftlock_table_size_bytes"), "size {{shard}}"), (of_shard("raftlock_table_size_max_bytes"), "limit {{shard}}"))),
            Panel("Waiters", "short", "Queued acquires.", ((total("raftlock_waiters"), "waiters"),)),
            Panel("Sessions", "short", "", ((total("raftlock_sessions"), "sessions"),)),
            latency("Hold time", "raftlock_hold_duration_seconds", "Of the locks that have ended, by what ended them.", "outcome"),
            latency("Wait time", "raftlock_wait_duration_seconds", "Of the acquires that were queued, by outcome.", "outcome"),
            Panel("Holds and waits ended", "ops", "", (
                (rate("raftlock_hold_duration_seconds_count", "outcome"), "hold: {{outcome}}"),
                (rate("raftlock_wait_duration_seconds_count", "outcome"), "wait: {{outcome}}"),
            )),
            Panel("Highest use of a quota", "percentunit", "From 80%. raftlock top names the principal.", ((f"max by (quota) ({now('raftlock_quota_usage_ratio')})", "{{quota}}"),)),
            Panel("Expiries", "ops", "Proposed by the leader.", ((rate("raftlock_expiries_total", "kind"), "{{kind}}"),)),
            Panel("Expiry lag", "s", "How far the oldest pending expiry is past its deadline.", ((now("raftlock_deadline_overdue_seconds"), "{{instance}}"),)),
            Panel("Events pushed", "ops", "", ((rate("raftlock_events_total", "event"), "{{event}}"),)),
        ),
    ),
    (
        "Watches",
        (
            Panel("Open watches", "short", "", ((now("raftlock_watches"), "{{instance}}"),), 6),
            Panel("Changes sent", "ops", "Includes the holders that watches begin with.", ((rate("raftlock_watch_changes_total", "instance"), "{{instance}}"),), 6),
            Panel("Waiting changes", "bytes", "At 64 MiB the slowest watchers get the holders anew.", ((now("raftlock_watch_backlog_bytes"), "{{instance}}"),), 6),
            Panel("Resets and closed watches", "ops", "By cause. Every new watch counts as start.", (
                (rate("raftlock_watch_resets_total", "cause"), "reset: {{cause}}"),
                (rate("raftlock_watches_ended_total", "cause"), "closed: {{cause}}"),
            ), 6),
        ),
    ),
    (
        "etcd clients",
        (
            Panel("Keys and leases", "short", "", ((total("raftlock_keys"), "keys"), (total("raftlock_key_leases"), "leases"))),
            Panel("Key space size", "bytes", "From the quota on, the principals that store most can add no data.", ((f"max({now('raftlock_key_space_size_bytes')})", "size"), (f"max({now('raftlock_key_space_size_max_bytes')})", "quota"))),
            Panel("Key requests", "ops", "What the gateways ask of the cluster, by status.", ((rate("raftlock_operations_total", "operation, status", labels=f'operation=~"{KEY_OPERATIONS}"'), "{{operation}} {{status}}"),)),
            Panel("Watches of keys", "short", "Each queued etcd lock has one.", ((now("raftlock_key_watches"), "{{instance}}"),)),
            Panel("Key changes sent and watches ended", "ops", "", (
                (rate("raftlock_key_watch_changes_total", "instance"), "{{instance}} changes"),
                (rate("raftlock_key_watches_ended_total", "cause"), "ended: {{cause}}"),
            )),
        ),
    ),
    (
        "Redis clients",
        (
            Panel("Redis commands", "ops", "A lock that is not acquired counts as ok.", ((rate("raftlock_redis_commands_total", "command, result"), "{{command}} {{result}}"),)),
            latency("Redis latency", "raftlock_redis_command_duration_seconds", "", "command"),
            Panel("Redis connections", "short", "Open, and refused or dropped each second.", (
                (now("raftlock_redis_connections", "instance"), "{{instance}}"),
                (rate("raftlock_redis_connections_refused_total", "reason"), "refused: {{reason}}"),
            )),
        ),
    ),
    (
        "WAL and disk",
        (
            latency("Fsync latency", "raftlock_wal_sync_duration_seconds", "Every acquire waits for it on a majority."),
            Panel("WAL throughput", "Bps", "", ((rate("raftlock_wal_written_bytes_total", "instance"), "{{instance}}"),)),
            Panel("Disk space", "bytes", "Free space and WAL size.", (
                (now("raftlock_disk_free_bytes"), "{{instance}} free"),
                (now("raftlock_wal_size_bytes"), "{{instance}} WAL"),
            )),
            Panel("Entries applied", "ops", "Includes replay at startup.", ((rate("raftlock_entries_applied_total", "instance"), "{{instance}}"),)),
            latency("Snapshot duration", "raftlock_snapshot_duration_seconds", ""),
            Panel("Snapshot size", "bytes", "", ((now("raftlock_snapshot_size_bytes"), "{{instance}}"),)),
        ),
    ),
    (
        "Audit log",
        (
            Panel("Recording lag", "short", "Entries applied but not yet recorded.", ((now("raftlock_audit_lag_entries"), "{{instance}}"),)),
            Panel("Backlog", "bytes", "At 64 MiB the node pauses applying entries.", ((now("raftlock_audit_under_way_bytes"), "{{instance}}"),)),
            Panel("Local size", "bytes", "Finished segments.", ((now("raftlock_audit_size_bytes"), "{{instance}}"),)),
            Panel("Local retention", "s", "Age of the oldest record.", ((f"time() - ({now('raftlock_audit_oldest_record_timestamp_seconds')} > 0)", "{{instance}}"),)),
            Panel("Commands recorded", "ops", "", ((rate("raftlock_audit_commands_total", "instance"), "{{instance}}"),)),
            Panel("Segments and gaps", "short", "A gap is a range that this node lacks. Peers may have it.", ((now("raftlock_audit_segments", "instance, kind"), "{{instance}} {{kind}}"),)),
        ),
    ),
    (
        "Audit shipping",
        (
            Panel("Shipping lag", "s", "Age of the oldest unshipped finished segment.", ((of_shard("raftlock_audit_ship_lag_seconds"), "lag {{shard}}"),)),
            Panel("Unshipped", "bytes", "Finished segments that await upload.", ((total("raftlock_audit_ship_lag_bytes"), "unshipped"),)),
            Panel("Segments by tier", "short", "The leader's segments: local only, or also shipped.", ((f"sum by (tier) (max by (shard, tier) ({now('raftlock_audit_ship_segments')}))", "{{tier}}"),)),
            Panel("Segments shipped", "ops", "", ((rate("raftlock_audit_ship_shipped_total", "instance"), "{{instance}}"),)),
            Panel("Failed passes", "short", "Per five minutes.", ((f"sum by (instance, kind) (increase(raftlock_audit_ship_failures_total{OF}[5m]))", "{{instance}} {{kind}}"),)),
            Panel("Shipper restarts", "short", "Per five minutes.", ((f"sum by (instance) (increase(raftlock_audit_ship_restarts_total{OF}[5m]))", "{{instance}}"),)),
        ),
    ),
    (
        "Process",
        (
            latency("Turn duration", "raftlock_turn_duration_seconds", "One iteration of processing input and sending the results."),
            latency("Event loop lag", "raftlock_loop_stall_seconds", "Stalls over 50 ms delay lease expiry."),
            Panel("Longest stall", "s", "Since the process started.", ((now("raftlock_loop_longest_stall_seconds"), "{{instance}}"),)),
            Panel("Queue lengths", "short", "", ((now("raftlock_queue_length", "instance, queue"), "{{instance}} {{queue}}"),)),
            Panel("CPU", "percentunit", "Of one core.", ((f"rate(process_cpu_seconds_total{OF}[$__rate_interval])", "{{instance}}"),)),
            Panel("Memory", "bytes", "Resident.", ((f"process_resident_memory_bytes{OF}", "{{instance}}"), (now("raftlock_gateway_resident_memory_bytes"), "{{instance}} gateway"))),
        ),
    ),
    (
        "Gateways",
        (
            Panel("Gateways", "short", "1 while it serves, and its restarts per five minutes.", (
                (now("raftlock_gateway_up"), "{{instance}} {{worker}} up"),
                (f"sum by (instance) (increase(raftlock_gateway_restarts_total{OF}[5m]))", "{{instance}} restarts"),
            )),
            Panel("HTTP responses", "reqps", "By status code. 499 means that the client disconnected.", ((rate("raftlock_http_requests_total", "code"), "{{code}}"),)),
            latency("HTTP latency", "raftlock_http_request_duration_seconds", "Includes time spent waiting for a lock.", "route"),
            Panel("Gateway CPU", "percentunit", "A worker is saturated at one core.", ((rate("raftlock_gateway_cpu_seconds_total", "instance, worker"), "{{instance}} {{worker}}"),), 6),
            Panel("HTTP requests by gateway", "reqps", "Uneven if a few connections or credentials are busy.", ((rate("raftlock_http_requests_total", "instance"), "{{instance}}"),), 6),
            Panel("HTTP connections", "short", "Few behind a balancer that reuses them.", ((now("raftlock_http_connections", "instance"), "{{instance}}"),), 6),
            Panel("JWTs", "ops", "Verified anew, or found in the cache.", ((rate("raftlock_jwts_accepted_total", "how"), "{{how}}"),), 6),
        ),
    ),
    (
        "Connections",
        (
            Panel("Clients", "short", "Open connections, plus HTTP requests in progress.", ((now("raftlock_client_connections_open"), "{{instance}}"),)),
            Panel("Refused client connections", "ops", "By reason.", ((rate("raftlock_client_connections_refused_total", "reason"), "{{reason}}"),)),
            Panel("Refused peer connections", "ops", "Incoming by reason, outgoing by peer.", (
                (rate("raftlock_peer_connections_refused_total", "reason"), "{{reason}}"),
                (rate("raftlock_refused_by_peer_total", "instance, peer"), "{{instance}} refused by node {{peer}}"),
            )),
            Panel("Network traffic", "Bps", "Frames of all nodes.", (
                (rate("raftlock_received_bytes_total", "from"), "from {{from}}"),
                (rate("raftlock_sent_bytes_total", "to"), "to {{to}}"),
            )),
        ),
    ),
)  # fmt: skip


def panels() -> list[dict[str, Any]]:
    """Return the panels, each with its place."""
    found: list[dict[str, Any]] = []
    y = 0
    for title, row in ROWS:
        found.append(
            {"id": len(found) + 1, "type": "row", "title": title, "collapsed": False, "panels": [],
             "gridPos": {"x": 0, "y": y, "w": COLUMNS, "h": 1}}
        )  # fmt: skip
        y += 1
        x = 0
        for panel in row:
            if x + panel.width > COLUMNS:
                x, y = 0, y + HEIGHT
            place = {"x": x, "y": y, "w": panel.width, "h": HEIGHT}
            found.append(_graph(len(found) + 1, panel, place))
            x += panel.width
        y += HEIGHT
    return found


def _graph(number: int, panel: Panel, place: dict[str, int]) -> dict[str, Any]:
    return {
        "id": number,
        "type": "timeseries",
        "title": panel.title,
        "description": panel.text,
        "datasource": SOURCE,
        "gridPos": place,
        "fieldConfig": {"defaults": {"unit": panel.unit, "min": 0}, "overrides": []},
        "options": {"legend": {"displayMode": "list", "placement": "bottom"}},
        "targets": [
            {"refId": chr(ord("A") + i), "datasource": SOURCE, "expr": expr, "legendFormat": legend}
            for i, (expr, legend) in enumerate(panel.lines)
        ],
    }


def _values(name: str, label: str, of: str, *, many: bool) -> dict[str, Any]:
    query = f"label_values(raftlock_build_info{of}, {label})"
    return {
        "name": name,
        "type": "query",
        "datasource": SOURCE,
        "query": {"query": query, "refId": name},
        "definition": query,
        "refresh": 2,
        "multi": many,
        "includeAll": many,
        # `.*` also matches the series of an unsharded cluster, which have no label `shard`.
        **({"current": {"text": "All", "value": "$__all"}, "allValue": ".*"} if many else {}),
    }


def dashboard() -> dict[str, Any]:
    """Return the dashboard as Grafana imports it."""
    return {
        "title": "raftlock",
        "uid": "raftlock",
        "tags": ["raftlock"],
        "schemaVersion": 39,
        "editable": True,
        "refresh": "10s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {
            "list": [
                {"name": "datasource", "type": "datasource", "query": "prometheus"},
                _values("job", "job", "", many=False),
                _values("shard", "shard", '{job="$job"}', many=True),
                _values("instance", "instance", f'{{{JOBS}, shard=~"$shard"}}', many=True),
            ]
        },
        "panels": panels(),
    }


def text() -> str:
    """Return the file's content."""
    return json.dumps(dashboard(), indent=1) + "\n"


if __name__ == "__main__":
    FILE.write_text(text())
