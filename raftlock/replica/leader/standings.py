"""What members tell each other about leadership transfers.

This is soft state: it is repeated, it expires, and safety never depends on it. A member whose
standing is the default sends nothing, so it looks the same as a release that has no standings.
"""

from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.peer_messages import Standing, encode_standing
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Membership

REPEAT_US = 1_000_000
EXPIRE_US = 3 * REPEAT_US
_DEFAULT = Standing()


class Standings:
    """This node's standing, and the latest from each peer."""

    def __init__(self, node_id: NodeId, effects: Effects) -> None:
        self._node_id = node_id
        self._effects = effects
        self.own = _DEFAULT
        self._repeat_us = 0
        self.heard: dict[NodeId, Standing] = {}
        """The standings of peers that differ from the default."""
        self._heard_us: dict[NodeId, int] = {}

    def of(self, peer: NodeId) -> Standing:
        """Return a peer's standing."""
        return self.heard.get(peer, _DEFAULT)

    def received(self, peer: NodeId, standing: Standing, now_us: int) -> None:
        """Record a peer's standing."""
        if standing == _DEFAULT:
            self.forget(peer)
        else:
            self.heard[peer], self._heard_us[peer] = standing, now_us

    def forget(self, peer: NodeId) -> None:
        """Forget a peer's standing. It may return with another configuration."""
        self.heard.pop(peer, None)
        self._heard_us.pop(peer, None)

    def end_pauses(self, heard_before_us: int) -> None:
        """End the pauses that were announced before this time. The message that ends one can be lost."""
        for peer, standing in list(self.heard.items()):
            if standing.pause and self._heard_us[peer] < heard_before_us:
                self.heard[peer] = standing._replace(pause=0)

    def announce(self, own: Standing, membership: Membership, now_us: int) -> None:
        """Send this node's standing if it has changed or is due, and expire those of silent peers."""
        is_due = now_us >= self._repeat_us
        if own != self.own or (is_due and own != _DEFAULT):
            self.own, payload = own, encode_standing(own)
            peers = [m.node_id for m in membership.members if m.node_id != self._node_id]
            self._effects.peer_frames += [PeerFrame(peer, payload) for peer in peers]
        if is_due:
            self._repeat_us = now_us + REPEAT_US
            for peer, heard_us in list(self._heard_us.items()):
                if now_us - heard_us > EXPIRE_US:
                    self.forget(peer)
