"""What a node tells people of itself: what it is, how it stands, and how much waits where. It decides nothing."""

from typing import TYPE_CHECKING

from raftlock.raft import Role
from raftlock.replica.admission.classify import AUDIT_FULL
from raftlock_wire.ids import NO_NODE

if TYPE_CHECKING:
    from raftlock.replica.replica import Replica

ROLES = (*(role.name.lower() for role in Role), "learner", "removed")
"""What a node is, in words: its role in consensus, or why it has none."""


class ReplicaStatus:
    """The state of one replica, in words and numbers."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self.reload_failed: list[str] = []
        """Which of `access` and `tls` have changed on disk and cannot be used."""

    def status(self) -> dict[str, int | str | bool]:
        """Return the answer to NODE_STATUS."""
        replica = self._replica
        raft, table, config = replica.raft, replica.table, replica.config
        member = raft.membership.get(config.node_id)
        oldest = replica.recorder.oldest
        if_any: dict[str, int | str] = {
            "full": self._full(),
            "refuses_ms": table.refuses_ms,
            "rolled_back": ",".join(map(str, sorted(raft.rolled_back))),
            "reload_failed": ",".join(self.reload_failed),
            "audit_first_index": oldest.entry_index if oldest else 0,
            "audit_first_us": oldest.wall_us if oldest else 0,
        }
        return {
            "id": config.node_id,
            "pid": config.pid,
            "role": self.role,
            "term": raft.term,
            "leader": NO_NODE if replica.removal.known else raft.leader_id,
            "commit_index": raft.commit_index,
            "applied_index": replica.applied_index,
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
            **{name: value for name, value in if_any.items() if value},
        }

    def _full(self) -> str:
        """Return what has no room, if anything has: while it leads, this node refuses acquires with that reason."""
        if not self._replica.log_writer.room:
            return "disk"
        return AUDIT_FULL if self._replica.recorder.full else ""

    def _voters_up(self) -> int:
        """Return how many voters keep up with this leader, or have links with this follower, itself included."""
        replica = self._replica
        raft = replica.raft
        if replica.is_leader:
            up = {view.node_id for view in raft.peer_views() if view.keeps_up}
        else:
            up = set(filter(replica.reaches, raft.membership.voters))
        return len(raft.membership.voters & {replica.config.node_id, *up})

    @property
    def role(self) -> str:
        """Return what this node is, in a word."""
        if self._replica.removal.known:
            return "removed"
        raft = self._replica.raft
        if raft.role is Role.FOLLOWER and not raft.state.is_voter:
            return "learner"
        return raft.role.name.lower()

    def queue_lengths(self) -> dict[str, int]:
        """Return how much waits where: every queue of the core by name."""
        replica = self._replica
        return {
            **replica.leadership.queue_lengths(),
            **replica.admission.queue_lengths(),
            "entries_to_apply": len(replica.applier),
            **replica.log_writer.queue_lengths(),
            "entries_proposed": len(replica.proposer),
        }
