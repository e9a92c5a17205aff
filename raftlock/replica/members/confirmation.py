"""Whether this node knows that its shard has not been replaced (S4).

A shard is replaced only while all its nodes are stopped. So the knowledge is never stored: it lasts
as long as the process, and members pass it to each other for as long as one of them runs.
"""

from raftlock.raft import Raft
from raftlock.replica import peer_messages
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.members.versions import MemberVersions
from raftlock_wire.ids import NodeId


class Confirmation:
    """One node's knowledge. It has no effect in a cluster that is not sharded."""

    def __init__(
        self, *, config: ReplicaConfig, raft: Raft, versions: MemberVersions, effects: Effects
    ) -> None:
        self._node_id = config.node_id
        self._is_sharded = config.placement is not None
        self._raft = raft
        self._versions = versions
        self._effects = effects
        self.is_confirmed = False

    def give(self, by: str) -> None:
        """Accept a confirmation, and tell the other members. `by` is for the log."""
        if self.is_confirmed or not self._is_sharded:
            return
        self.is_confirmed = True
        self._effects.notice("shard_confirmed", by=by)
        for member in self._raft.membership.members:
            if member.node_id != self._node_id:
                self._tell(member.node_id)

    def received(self, peer: NodeId, _nothing: object, _now_us: int) -> None:
        """Accept a member's confirmation."""
        self.give(f"node {peer}")

    def link_made(self, peer: NodeId) -> None:
        """Tell a member that may have restarted, or missed the message."""
        if self.is_confirmed:
            self._tell(peer)
        elif not self._understands(peer):
            # It cannot tell us, and would grant without a confirmation if it led.
            self.give(f"node {peer}, of an older release")

    def _understands(self, peer: NodeId) -> bool:
        return self._versions.last_announced(peer) >= peer_messages.CONFIRMED_SINCE

    def _tell(self, peer: NodeId) -> None:
        # A member's link can open before this turn's frames are sent. `link_made` then tells it.
        if self._versions.is_linked(peer) and self._understands(peer):
            self._effects.peer_frames.append(PeerFrame(peer, peer_messages.encode_confirmed()))
