"""Tracks the state machine versions that members support, to decide when the leader upgrades."""

from collections.abc import Iterable

from raftlock_wire.ids import NodeId


class MemberVersions:
    """The newest version that each member announced in the hello of a link that is still open."""

    def __init__(self, *, node_id: NodeId, version_max: int) -> None:
        """`version_max`: the highest version that this build knows."""
        self.version_max = version_max
        self._node_id = node_id
        self._announced: dict[NodeId, int] = {}
        self._last_announced: dict[NodeId, int] = {}
        self.proposed = 0
        """The last version that this leader proposed."""

    def announced(self, peer: NodeId, version_max: int) -> None:
        """Record the version that a member announced."""
        self._announced[peer] = self._last_announced[peer] = version_max

    def last_announced(self, peer: NodeId) -> int:
        """Return the version in a member's last hello, or this build's if it has sent none."""
        return self._last_announced.get(peer, self.version_max)

    def is_linked(self, peer: NodeId) -> bool:
        """Return whether a member has sent a hello since its last link was lost."""
        return peer in self._announced

    def supports(self, peer: NodeId, version: int) -> bool:
        """Return whether a member has announced at least this version since its last link was lost."""
        return self._announced.get(peer, 0) >= version

    def lost(self, peer: NodeId) -> None:
        """Forget a member whose link is lost, since it may reconnect with an older build."""
        self._announced.pop(peer, None)

    def begin(self) -> None:
        """Start a leadership: what an earlier one proposed may be lost."""
        self.proposed = 0

    def to_raise(self, members: Iterable[NodeId], active: int) -> int:
        """Return, once, a version above `active` that every member supports. Otherwise return 0."""
        supported = self.version_max
        if supported <= active:
            return 0
        for member in members:
            if member != self._node_id:
                supported = min(supported, self._announced.get(member, 0))
        if supported <= max(active, self.proposed):
            return 0
        self.proposed = supported
        return supported
