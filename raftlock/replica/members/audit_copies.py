"""Keeps a member from being removed while it has the only copy of an audit record.

Each node's backfill knows which peers may have records that it still lacks, and the node tells its leader. A member may
leave once one of those that stay no longer needs it. This is soft state, on which the safety of locks never depends.
"""

from typing import NamedTuple

from raftlock.raft import PeerView, Raft
from raftlock.replica import peer_messages
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.members.versions import MemberVersions
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire import limits
from raftlock_wire.ids import NO_NODE, NodeId

REVIEW_EVERY_US = 100_000
REPEAT_US = 1_000_000
DOWN_AFTER_US = 5_000_000
"""A member that is connected but has not answered for this long counts as down."""


class Needs(NamedTuple):
    """What backfill found."""

    installed_index: int
    """The last snapshot that it knew of."""
    peers: frozenset[NodeId]
    """Those that may have unshipped records that this node lacks and would keep."""


class AuditCopies:
    """This node's needs and, on the leader, those of the other members."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        node_id: NodeId,
        raft: Raft,
        recorder: AuditRecorder,
        versions: MemberVersions,
        effects: Effects,
    ) -> None:
        self._node_id = node_id
        self._raft = raft
        self._recorder = recorder
        self._versions = versions
        self._effects = effects
        self.found: Needs | None = None
        """None if this node runs no backfill. It then reports nothing and, as the leader, objects to nothing."""
        self.reported: dict[NodeId, tuple[NodeId, ...]] = {}
        self._sent: tuple[NodeId, list[NodeId]] = (NO_NODE, [])
        self._repeat_us = 0
        self.wake = scheduler.task(self._report, Stage.BACKGROUND, every_us=REVIEW_EVERY_US).wake

    def received(self, peer: NodeId, needs: tuple[NodeId, ...], _now_us: int) -> None:
        """Record what a member needs."""
        self.reported[peer] = needs

    def forget(self, peer: NodeId) -> None:
        """Forget what a member has reported, since it may return with another directory."""
        self.reported.pop(peer, None)

    def _needed(self, found: Needs) -> list[NodeId]:
        if found.installed_index < self._recorder.installed_index:
            return [member.node_id for member in self._raft.membership.members]
        return sorted(found.peers)[: limits.MEMBERS_MAX]

    def _report(self, now_us: int) -> None:
        """Tell the leader what this node needs, if that has changed or is due."""
        leader = self._raft.leader_id
        if self.found is None or leader in (NO_NODE, self._node_id) or not self._reports(leader):
            return
        needed = self._needed(self.found)
        if (leader, needed) != self._sent or now_us >= self._repeat_us:
            self._sent, self._repeat_us = (leader, needed), now_us + REPEAT_US
            frame = PeerFrame(leader, peer_messages.encode_audit_needs(needed))
            self._effects.peer_frames.append(frame)

    def _reports(self, member: NodeId) -> bool:
        return self._versions.last_announced(member) >= peer_messages.AUDIT_NEEDS_SINCE

    def objection(self, leaving: NodeId, views: dict[NodeId, PeerView]) -> str:
        """Return why the leader must not remove a member yet, or "". One that is down can hand nothing over."""
        if self.found is None or not (leaving == self._node_id or self._is_up(views[leaving])):
            return ""
        if leaving != self._node_id and leaving not in self._needed(self.found):
            return ""
        staying = [view for view in views.values() if view.node_id != leaving]
        for view in staying:
            # One that lags may yet get a snapshot instead of the entries.
            is_current = view.keeps_up and view.behind <= limits.PROMOTE_BEHIND_MAX
            if is_current and leaving not in self.reported.get(view.node_id, (leaving,)):
                return ""
        if leaving == self._node_id and not any(self._reports(view.node_id) for view in staying):
            # Only older builds stay. They cannot say what they have, and were there first.
            return ""
        remedy = "wait until another member has fetched them"
        if not self._reports(leaving):
            remedy += " (its release hands over only hours that are complete, so upgrade it)"
        return (
            f"node {leaving} may have the only copy of some audit records: {remedy}. If they cannot be "
            "fetched (see `audit_needs` in the others' logs), copy its audit folder and stop it first"
        )

    def _is_up(self, view: PeerView) -> bool:
        # A new leader has not heard from everybody yet, so the link counts too.
        return self._versions.is_linked(view.node_id) and (view.heard_us or 0) < DOWN_AFTER_US
