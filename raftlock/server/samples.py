"""Collects the current value of every metric for a scrape."""

import time
from typing import Any, Protocol

from raftlock.audit import AuditLog
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.renewal_groups import LockTimers
from raftlock.replica.leases.timers import Timers
from raftlock.replica.replica import Replica
from raftlock.replica.status import ROLES
from raftlock.server.audit.shipper_process import ShipperSupervisor
from raftlock.server.audit.threads import AuditThreads
from raftlock.server.config.reload import Reloader
from raftlock.server.data_dir import DataDir
from raftlock.server.gateway.supervisor import GatewaySupervisor
from raftlock.server.identity.gate import TokenGate
from raftlock.server.meter import Meter, TimedRunner
from raftlock.server.net.certificates import Certificates
from raftlock.telemetry.counters import EVENTS, HOLD_ENDS, WAIT_ENDS, Counters
from raftlock.telemetry.samples import Samples, Value
from raftlock.version import package_version
from raftlock_wire import limits
from raftlock_wire.ids import NO_NODE, NodeId

_US = 1e-6
_ONE: tuple[str, ...] = ()

type Found = dict[str, dict[tuple[str, ...], Value]]


class MeteredNode(Protocol):
    """The parts of a node that have metrics."""

    meter: Meter
    client_count: int
    clients_max: int
    certificates: Certificates
    reloader: Reloader
    tokens: TokenGate
    runner: TimedRunner | None
    audit_threads: AuditThreads | None
    shipping: ShipperSupervisor | None
    gateway: GatewaySupervisor | None

    @property
    def replica(self) -> Replica | None:
        """Return the replica, or None while the node has no cluster."""

    @property
    def store(self) -> DataDir:
        """Return the data directory."""

    def peer_is_connected(self, peer: NodeId) -> bool:
        """Return whether the outbound connection to a peer is up."""


def node_samples(node: MeteredNode) -> Samples:
    """Return a node's metrics. Most are absent until it has a cluster."""
    found: Found = {
        "raftlock_build_info": {(package_version(),): 1},
        "raftlock_has_cluster": {_ONE: int(node.replica is not None)},
    }
    _process(found, node.meter)
    found["raftlock_tls_expiry_timestamp_seconds"] = {
        (name,): end_s for name, end_s in node.certificates.expiries_s.items()
    }
    found |= node.tokens.samples()
    found["raftlock_reload_failed"] = {
        (name,): int(failed) for name, failed in node.reloader.failed.items()
    }
    found["raftlock_client_connections_open"] = {_ONE: node.client_count}
    found["raftlock_client_connections_max"] = {_ONE: node.clients_max}
    if node.replica is not None:
        _consensus(found, node, node.replica)
        _table(found, node.replica)
        _keys(found, node.replica)
        _leases(found, node.replica)
        found["raftlock_watches"] = {_ONE: len(node.replica.watches.watchers)}
        found["raftlock_watch_backlog_bytes"] = {_ONE: node.replica.watches.backlog_size}
        if node.replica.counters is not None:
            _replica_counters(found, node.replica.counters)
        _audit(found, node.replica, node.store.audit)
        if node.audit_threads is not None and node.audit_threads.backfill is not None:
            filler = node.audit_threads.backfill.filler
            found["raftlock_audit_filled_total"] = {_ONE: filler.filled}
            found["raftlock_audit_fetch_refused_total"] = {_ONE: filler.refused}
            found["raftlock_audit_fetched_bytes_total"] = {_ONE: filler.fetched_size}
    if node.shipping is not None:
        _shipping(found, node.shipping)
    if node.gateway is not None:
        found |= node.gateway.samples()
    if node.runner is not None:
        _disk(found, node, node.runner)
    return found


def _process(found: Found, meter: Meter) -> None:
    found["raftlock_turns_total"] = {_ONE: meter.turns.count}
    found["raftlock_turn_duration_seconds"] = {_ONE: (meter.turns, _US)}
    found["raftlock_loop_stall_seconds"] = {_ONE: (meter.stalls, _US)}
    found["raftlock_loop_longest_stall_seconds"] = {_ONE: meter.longest_stall_us * _US}
    found["raftlock_client_connections_total"] = {
        ("accepted",): meter.connections_accepted,
        ("refused",): meter.connections_refused,
    }
    refusals = (
        ("client", meter.clients_refused),
        ("peer", meter.peers_refused),
    )
    for whose, by_reason in refusals:
        found[f"raftlock_{whose}_connections_refused_total"] = {
            (reason,): count for reason, count in by_reason.items()
        }
    incoming = {("clients",): meter.from_clients, ("peers",): meter.from_peers}
    outgoing = {("clients",): meter.to_clients, ("peers",): meter.to_peers}
    for name, ways in (("received", incoming), ("sent", outgoing)):
        found[f"raftlock_{name}_frames_total"] = {k: way.frames for k, way in ways.items()}
        found[f"raftlock_{name}_bytes_total"] = {k: way.bytes for k, way in ways.items()}
    notices = meter.notices
    found["raftlock_elections_total"] = {_ONE: notices.get("elected", 0)}
    found["raftlock_step_downs_total"] = {_ONE: notices.get("stepped_down", 0)}
    found["raftlock_leader_changes_total"] = {_ONE: notices.get("leader", 0)}
    found["raftlock_snapshots_total"] = {
        (outcome,): notices.get(f"snapshot_{outcome}", 0)
        for outcome in ("saved", "installed", "refused")
    }
    found["raftlock_snapshot_size_bytes"] = {_ONE: meter.snapshot_size}
    found["raftlock_snapshot_duration_seconds"] = {_ONE: (meter.snapshots, _US)}


def _consensus(found: Found, node: MeteredNode, replica: Replica) -> None:
    raft = replica.raft
    found["raftlock_role"] = {(role,): int(replica.status.role == role) for role in ROLES}
    found["raftlock_members"] = {
        ("voter",): len(raft.membership.voters),
        ("learner",): len(raft.membership.learners),
    }
    found["raftlock_serving"] = {_ONE: int(replica.serving)}
    found["raftlock_term"] = {_ONE: raft.term}
    found["raftlock_leader_id"] = {_ONE: raft.leader_id if raft.leader_id != NO_NODE else 0}
    found["raftlock_commit_index"] = {_ONE: raft.commit_index}
    found["raftlock_applied_index"] = {_ONE: replica.applied_index}
    found["raftlock_durable_index"] = {_ONE: raft.state.durable_index}
    found["raftlock_last_index"] = {_ONE: raft.last_index}
    behind_us = raft.last_wall_us - time.time_ns() // 1_000
    found["raftlock_wall_clock_behind_seconds"] = {_ONE: max(0, behind_us) * _US}
    others = [m.node_id for m in raft.membership.members if m.node_id != replica.config.node_id]
    found["raftlock_peer_connected"] = {
        (str(peer),): int(node.peer_is_connected(peer)) for peer in others
    }
    found["raftlock_refused_by_peer_total"] = {
        (str(peer),): node.meter.refused_by.get(peer, 0) for peer in others
    }
    if replica.is_leader:
        found["raftlock_replication_lag_entries"] = {
            (str(peer),): max(0, raft.last_index - progress.match_index)
            for peer, progress in raft.state.progress.items()
        }
        found["raftlock_member_rolled_back"] = {
            (str(view.node_id),): int(view.rolled_back) for view in raft.peer_views()
        }
    found["raftlock_queue_length"] = {
        (name,): length for name, length in replica.status.queue_lengths().items()
    }
    found["raftlock_wal_room"] = {_ONE: int(replica.log_writer.room)}


def _table(found: Found, replica: Replica) -> None:
    table = replica.table
    found["raftlock_locks"] = {_ONE: table.lock_count}
    found["raftlock_claim_grants"] = {_ONE: table.grants.claimed.count}
    found["raftlock_held_names"] = {_ONE: table.grants.name_count}
    found["raftlock_waiters"] = {_ONE: table.waiter_count}
    found["raftlock_sessions"] = {_ONE: table.session_count}
    found["raftlock_logged_leases"] = {_ONE: table.grants.logged_count}
    found["raftlock_recovery_wait_seconds"] = {_ONE: table.refuses_ms / 1_000}
    if (place := replica.placement) is not None:
        found["raftlock_shard_info"] = {(str(place.shard), str(place.count), place.set_id): 1}
        found["raftlock_shard_joined"] = {_ONE: int(place.serves and not replica.is_unconfirmed)}
    if replica.serving:
        # Metrics need no credential, so they do not name the principal.
        found["raftlock_quota_usage_ratio"] = {
            (quota,): nearest[0][0]
            for quota, nearest in replica.quotas.near.by_quota.items()
            if nearest
        }
    found["raftlock_table_size_bytes"] = {_ONE: table.size}
    found["raftlock_table_size_max_bytes"] = {_ONE: table.settings.size_limit}


def _keys(found: Found, replica: Replica) -> None:
    space = replica.table.keys
    found["raftlock_keys"] = {_ONE: len(space.by_key)}
    found["raftlock_key_space_size_bytes"] = {_ONE: space.size}
    found["raftlock_key_space_size_max_bytes"] = {_ONE: replica.table.settings.key_space_limit}
    found["raftlock_key_leases"] = {_ONE: len(space.lease_tokens)}
    found["raftlock_key_leases_max"] = {_ONE: limits.KEY_LEASES_MAX}
    found["raftlock_key_watches"] = {_ONE: replica.key_watches.count}


def _leases(found: Found, replica: Replica) -> None:
    leases = replica.leadership.leases
    timers: dict[str, LockTimers | Timers[Any]] = {
        "lock": leases.locks,
        "session": leases.sessions,
        "wait": leases.waits,
    }
    found["raftlock_deadlines_armed"] = {(kind,): len(t) for kind, t in timers.items()}
    found["raftlock_timer_entries_dead"] = {(kind,): t.dead for kind, t in timers.items()}
    found["raftlock_lease_commands_in_flight"] = {_ONE: leases.commands_in_flight}
    found["raftlock_deadline_overdue_seconds"] = {_ONE: _overdue_us(replica, leases) * _US}


def _overdue_us(replica: Replica, leases: Deadlines) -> int:
    next_us = leases.next_us()
    return 0 if next_us is None else max(0, replica.clock.stamp_us - next_us)


def _replica_counters(found: Found, counters: Counters) -> None:
    found["raftlock_operations_total"] = {**counters.by_operation()}
    found["raftlock_refusals_total"] = {(r,): n for r, n in counters.refusals.items()}
    found["raftlock_forwarded_requests_total"] = {_ONE: counters.forwarded}
    found["raftlock_events_total"] = {
        (name,): counters.events[code] for code, name in EVENTS.items()
    }
    found["raftlock_expiries_total"] = {(kind,): n for kind, n in counters.expiries.items()}
    found["raftlock_sweeps_total"] = {_ONE: counters.sweeps}
    found["raftlock_deadlocks_total"] = {_ONE: counters.deadlocks}
    found["raftlock_hold_duration_seconds"] = {
        (name,): (counters.holds[end], _US) for end, name in HOLD_ENDS.items()
    }
    found["raftlock_wait_duration_seconds"] = {
        (name,): (counters.waits[end], _US) for end, name in WAIT_ENDS.items()
    }
    found["raftlock_watch_changes_total"] = {_ONE: counters.watch_changes}
    found["raftlock_watch_resets_total"] = {(c,): n for c, n in counters.watch_resets.items()}
    found["raftlock_watches_ended_total"] = {(c,): n for c, n in counters.watch_ends.items()}
    found["raftlock_key_watch_changes_total"] = {_ONE: counters.key_watch_changes}
    found["raftlock_key_watches_ended_total"] = {
        (c,): n for c, n in counters.key_watch_ends.items()
    }
    found["raftlock_log_request_duration_seconds"] = {_ONE: (counters.log_requests, _US)}
    found["raftlock_quorum_round_duration_seconds"] = {_ONE: (counters.rounds, _US)}
    found["raftlock_batch_requests"] = {_ONE: (counters.batch_requests, 1)}
    found["raftlock_batch_bytes"] = {_ONE: (counters.batch_bytes, 1)}
    found["raftlock_entries_applied_total"] = {_ONE: counters.entries_applied}


def _disk(found: Found, node: MeteredNode, runner: TimedRunner) -> None:
    found["raftlock_wal_sync_duration_seconds"] = {_ONE: (runner.syncs, _US)}
    found["raftlock_wal_written_bytes_total"] = {_ONE: runner.written_bytes}
    found["raftlock_wal_size_bytes"] = {_ONE: node.store.store.log_bytes}
    found["raftlock_disk_free_bytes"] = {_ONE: node.store.store.free_bytes()}
    found["raftlock_disk_job_duration_seconds"] = {
        (name,): (histogram, _US) for name, histogram in runner.others.items()
    }


def _audit(found: Found, replica: Replica, audit: AuditLog | None) -> None:
    found["raftlock_audit_on"] = {_ONE: int(audit is not None)}
    if audit is None:
        return
    recorder = replica.recorder
    # Ask the log, not the recorder, which does not know what earlier processes recorded.
    recorded = audit.last_index
    found["raftlock_audit_recorded_index"] = {_ONE: recorded}
    found["raftlock_audit_lag_entries"] = {_ONE: max(0, replica.applied_index - recorded)}
    found["raftlock_audit_under_way_bytes"] = {_ONE: recorder.under_way_size}
    found["raftlock_audit_entries_total"] = {_ONE: recorder.entries_recorded}
    found["raftlock_audit_commands_total"] = {_ONE: recorder.commands_recorded}
    found["raftlock_audit_read_records_total"] = {_ONE: replica.audit_queries.records}
    found["raftlock_audit_read_bytes_total"] = {_ONE: replica.audit_queries.scanned}
    kept = audit.kept
    found["raftlock_audit_segments"] = {("segment",): kept.segments, ("gap",): kept.gaps}
    found["raftlock_audit_size_bytes"] = {_ONE: kept.size}
    oldest_us = recorder.oldest.wall_us if recorder.oldest else 0
    found["raftlock_audit_oldest_record_timestamp_seconds"] = {_ONE: oldest_us * _US}
    found["raftlock_audit_full"] = {_ONE: int(recorder.full)}
    found["raftlock_audit_segments_finished_total"] = {
        (kind,): count for kind, count in recorder.finished.items()
    }


def _shipping(found: Found, shipping: ShipperSupervisor) -> None:
    found["raftlock_audit_ship_running"] = {_ONE: int(shipping.pid != 0)}
    found["raftlock_audit_ship_active"] = {_ONE: int(shipping.leads)}
    found["raftlock_audit_ship_restarts_total"] = {_ONE: shipping.restarts}
    found["raftlock_audit_ship_shipped_total"] = {_ONE: shipping.shipped}
    found["raftlock_audit_ship_failures_total"] = {
        (kind,): count for kind, count in shipping.failures.items()
    }
    found["raftlock_audit_ship_last_pass_timestamp_seconds"] = {_ONE: shipping.passed_s}
    backlog = shipping.backlog
    # A standby only occasionally learns what the leader has shipped, so its lag would be misleading.
    if not shipping.leads or backlog is None:
        return
    behind_s = max(0.0, time.time() - backlog["since_us"] / 1e6) if backlog["segments"] else 0.0
    found["raftlock_audit_ship_lag_seconds"] = {_ONE: behind_s}
    found["raftlock_audit_ship_lag_bytes"] = {_ONE: backlog["size"]}
    found["raftlock_audit_ship_segments"] = {
        ("local",): backlog["segments"],
        ("shipped",): backlog["there"],
    }
    found["raftlock_audit_ship_missing_entries"] = {_ONE: shipping.missing}
