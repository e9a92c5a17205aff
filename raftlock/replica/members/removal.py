"""Detects that this node was removed from the cluster, from its own log or from peers' handshakes.

The result is only reported, in the status and in readiness; consensus does not use it. A node that
hears from a leader disregards what other peers have said.
"""

from raftlock.raft import Raft
from raftlock.replica.effects import Effects
from raftlock_wire.ids import NO_NODE, NodeId


class Removal:
    """Tracks the evidence that this node was removed."""

    def __init__(self, *, raft: Raft, effects: Effects, incarnation: str) -> None:
        self._raft = raft
        self._effects = effects
        self._incarnation = incarnation
        self._reported_by: set[NodeId] = set()

    def greeted(self, peer: NodeId, *, removed: bool) -> None:
        """Record whether a peer's handshake answer said that this node was removed."""
        if not removed:
            self._reported_by.discard(peer)
            return
        if not self._reported_by and not self.known:
            self._effects.notice("removed", reported_by=peer)
        if self._raft.leader_id == NO_NODE:
            self._reported_by.add(peer)

    def leader_known(self) -> None:
        """Discard peers' reports: they are stale, or from a former member."""
        self._reported_by.clear()

    @property
    def known(self) -> bool:
        """Return whether this node is known to have been removed."""
        if self._incarnation in self._raft.committed_membership.removed:
            return True
        return bool(self._reported_by) and self._raft.leader_id == NO_NODE
