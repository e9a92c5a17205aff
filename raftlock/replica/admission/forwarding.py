"""What a turn has for the leader: what this node's clients asked, and which of them have closed.

It owns the order of the two: a client's end comes after its last request. It must not know what was asked.
"""

from raftlock.replica import peer_messages
from raftlock.replica.admission.connection import ClientConnection
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.leader.leadership import Leadership
from raftlock_wire import limits
from raftlock_wire.ids import NO_NODE, NodeId


class Forwarder:
    """What goes to the leader at the end of a turn; where this node leads, only the ends of connections are of use."""

    def __init__(self, *, node_id: NodeId, leadership: Leadership, effects: Effects) -> None:
        self._node_id = node_id
        self._leadership = leadership
        self._effects = effects
        self._frames: list[tuple[int, str, str, bytes]] = []
        self._gone: list[ClientConnection] = []
        """Connections that closed, until the last frame of theirs is handled."""
        self._untold: list[int] = []
        """Numbers of connections that are over, and the leader does not know it yet."""

    def frame(self, origin: ClientConnection, payload: bytes) -> None:
        """Take requests of a client of this node."""
        self._frames.append((origin.number, origin.principal, origin.address, payload))

    def closed(self, origin: ClientConnection | None) -> None:
        """Learn that a connection is gone, if it was one. What it sent before is handled yet."""
        if origin is not None:
            self._gone.append(origin)

    def turn(self, leader: NodeId, numbers_over: list[int]) -> None:
        """Send everything to `leader`, or keep the ends of connections for the next one. It takes the numbers out of the list."""
        if self._frames:
            frame = peer_messages.encode_forward(self._frames)
            self._effects.peer_frames.append(PeerFrame(leader, frame))
            self._frames = []
        if numbers_over:
            self._over(numbers_over)
            numbers_over.clear()
        if self._gone:
            self._forget()
        if self._untold and leader != NO_NODE:
            # Also when no leader was known for a moment: the one that is heard again still knows the connections.
            if leader != self._node_id:
                frame = peer_messages.encode_forward_closed(self._untold)
                self._effects.peer_frames.append(PeerFrame(leader, frame))
            self._untold = []

    def _forget(self) -> None:
        # After its last frame: a client that asked and closed at once would come to life again by its late request,
        # here or on the leader, and never end there.
        gone = [origin for origin in self._gone if not origin.waiting_size]
        self._gone = [origin for origin in self._gone if origin.waiting_size]
        for origin in gone:
            self._leadership.routes.forget(origin)
        self._over([origin.number for origin in gone if origin.local])

    def _over(self, numbers: list[int]) -> None:
        self._untold = [*self._untold, *numbers][-limits.CLOSED_UNTOLD_MAX :]
