"""A read-only view of a replica for status requests and metrics: role, progress and queue lengths."""

from collections.abc import Callable
from typing import Protocol

from raftlock.locks import Placement
from raftlock.raft import Raft, Role
from raftlock.replica.admission.admission import Admission
from raftlock.replica.apply.applier import Applier
from raftlock.replica.audit.queries import AuditQueries
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.clients.frames import AUDIT_FULL, DISK_FULL
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.members.removal import Removal
from raftlock.replica.members.transfers import Transfers
from raftlock.telemetry.counters import Counters
from raftlock_wire.ids import NO_NODE, NodeId

ROLES = (*(role.name.lower() for role in Role), "learner", "removed")
"""The roles that a node reports: its Raft role, or the reason why it has none."""


class ReplicaView(Protocol):
    """The parts of `Replica` that its status is read from."""

    config: ReplicaConfig
    counters: Counters | None
    raft: Raft
    clock: LeaseClock
    admission: Admission
    audit_queries: AuditQueries
    leadership: Leadership
    transfers: Transfers
    proposer: Proposer
    log_writer: LogWriter
    applier: Applier
    recorder: AuditRecorder
    removal: Removal
    reaches: Callable[[NodeId], bool]

    @property
    def ready(self) -> bool:
        """Return whether this node can serve requests."""

    @property
    def led_us(self) -> int:
        """Return when a majority last answered this node as its serving leader, or 0."""

    @property
    def placement(self) -> Placement | None:
        """Return the cluster's place in its set of shards."""

    @property
    def is_unconfirmed(self) -> bool:
        """Return whether this shard is in a set, but may have been replaced."""


def out_of_space(replica: ReplicaView) -> str:
    """Return what is out of space, or "". A leader refuses acquires with this reason."""
    if not replica.log_writer.room:
        return DISK_FULL
    return AUDIT_FULL if replica.recorder.full else ""


class ReplicaStatus:
    """Reports the state of one replica."""

    def __init__(self, replica: ReplicaView) -> None:
        self._replica = replica
        self.reload_failed: list[str] = []
        """Which of `access` and `tls` changed on disk but failed to load."""

    def report(self) -> dict[str, int | str | bool]:
        """Return the answer to NODE_STATUS."""
        replica = self._replica
        raft, table, config = replica.raft, replica.applier.table, replica.config
        member = raft.membership.get(config.node_id)
        oldest = replica.recorder.oldest
        preference = config.leader_preference
        optional: dict[str, int | str] = {
            "full": out_of_space(replica),
            "draining": replica.transfers.draining,
            "leader_preference": "" if preference == "neutral" else preference,
            "unconfirmed": replica.is_unconfirmed,
            "refuses_ms": table.refuses_ms,
            "rolled_back": ",".join(map(str, sorted(raft.rolled_back))),
            "reload_failed": ",".join(self.reload_failed),
            "key_space_size": table.keys.size,
            "key_space_size_max": table.settings.key_space_limit,
            "key_revision": table.keys.revision if table.keys.revision > 1 else 0,
            "audit_first_index": oldest.entry_index if oldest else 0,
            "audit_first_us": oldest.wall_us if oldest else 0,
        }
        if not replica.leadership.serving:
            now_us, fresh_us = (
                replica.clock.read_us or 0,
                max(replica.applier.fresh_us, replica.led_us),
            )
            optional["age_ms"] = max(0, now_us - fresh_us) // 1_000 if fresh_us else 0
            optional["never_current"] = not fresh_us
        shard: dict[str, int | str] = {}
        if (place := replica.placement) is not None:
            shard = {"shard": place.shard, "shard_count": place.count, "set_id": place.set_id}
        return {
            "id": config.node_id,
            "pid": config.pid,
            "role": self.role,
            "term": raft.term,
            "leader": NO_NODE if replica.removal.known else raft.leader_id,
            "commit_index": raft.commit_index,
            "applied_index": replica.applier.applied_index,
            "address": member.client_address if member is not None else "",
            "healthy": replica.ready,
            "cluster_id": config.cluster_id,
            "locks": table.lock_count,
            "waiters": table.waiter_count,
            "sessions": table.session_count,
            "longest_gap_us": replica.clock.longest_gap_us,
            "table_size": table.size,
            "table_size_max": table.settings.size_limit,
            "voters": len(raft.membership.voters),
            "voters_up": self._voters_up(),
            "election_min_ms": config.election_min_us // 1_000,
            "state_machine_version": table.version,
            **({"audit_index": replica.recorder.recorded_index} if replica.recorder.on else {}),
            **{name: value for name, value in optional.items() if value},
            **shard,
        }

    def could_lead(self) -> bool:
        """Return whether this node would serve well as the leader."""
        voters = self._replica.raft.membership.voters
        return not out_of_space(self._replica) and self._voters_up() > len(voters) // 2

    def _voters_up(self) -> int:
        """Count this node and the voters that keep up with it (leader) or are reachable (follower)."""
        replica = self._replica
        raft = replica.raft
        if raft.role is Role.LEADER:
            up = {view.node_id for view in raft.peer_views() if view.keeps_up}
        else:
            up = set(filter(replica.reaches, raft.membership.voters))
        return len(raft.membership.voters & {replica.config.node_id, *up})

    @property
    def role(self) -> str:
        """Return one of ROLES."""
        if self._replica.removal.known:
            return "removed"
        raft = self._replica.raft
        if raft.role is Role.FOLLOWER and not raft.state.is_voter:
            return "learner"
        return raft.role.name.lower()

    def queue_lengths(self) -> dict[str, int]:
        """Return the length of each of the replica's queues, by name."""
        replica = self._replica
        return {
            **replica.leadership.queue_lengths(),
            **replica.admission.queue_lengths(),
            "audit_pages": len(replica.audit_queries),
            "entries_to_apply": len(replica.applier),
            **replica.log_writer.queue_lengths(),
            "entries_proposed": len(replica.proposer),
        }
