"""What members tell each other about leadership transfers.

This is soft state: it is repeated, it expires, and safety never depends on it. A member whose
state is the default sends nothing.
"""

from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.peer_messages import TransferState, encode_transfer_state
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Membership

REPEAT_US = 1_000_000
EXPIRE_US = 3 * REPEAT_US
_DEFAULT = TransferState()


class TransferStates:
    """This node's state, and the latest from each peer."""

    def __init__(self, node_id: NodeId, effects: Effects) -> None:
        self._node_id = node_id
        self._effects = effects
        self.own = _DEFAULT
        self._repeat_us = 0
        self.heard: dict[NodeId, TransferState] = {}
        """The states of peers that differ from the default."""
        self._heard_us: dict[NodeId, int] = {}

    def of(self, peer: NodeId) -> TransferState:
        """Return a peer's state."""
        return self.heard.get(peer, _DEFAULT)

    def received(self, peer: NodeId, state: TransferState, now_us: int) -> None:
        """Record a peer's state."""
        if state == _DEFAULT:
            self.forget(peer)
        else:
            self.heard[peer], self._heard_us[peer] = state, now_us

    def forget(self, peer: NodeId) -> None:
        """Forget a peer's state. It may return with another configuration."""
        self.heard.pop(peer, None)
        self._heard_us.pop(peer, None)

    def end_pauses(self, heard_before_us: int) -> None:
        """End the pauses that were announced before this time. The message that ends one can be lost."""
        for peer, state in list(self.heard.items()):
            if state.pause and self._heard_us[peer] < heard_before_us:
                self.heard[peer] = state._replace(pause=0)

    def announce(self, own: TransferState, membership: Membership, now_us: int) -> None:
        """Send this node's state if it has changed or is due, and expire those of silent peers."""
        is_due = now_us >= self._repeat_us
        if own != self.own or (is_due and own != _DEFAULT):
            self.own, payload = own, encode_transfer_state(own)
            peers = [m.node_id for m in membership.members if m.node_id != self._node_id]
            self._effects.peer_frames += [PeerFrame(peer, payload) for peer in peers]
        if is_due:
            self._repeat_us = now_us + REPEAT_US
            for peer, heard_us in list(self._heard_us.items()):
                if now_us - heard_us > EXPIRE_US:
                    self.forget(peer)
