"""Forwards client frames to the leader, and reports closed connections to it.

A connection's close is always reported after its last request.
"""

from collections import deque

from raftlock.replica import peer_messages
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.leader.leadership import Leadership
from raftlock_wire import limits
from raftlock_wire.ids import NO_NODE, NodeId

FORGOTTEN_AT_ONCE = 4_000
"""Closed connections and their routes that one turn forgets. A lost follower closes all of its own."""


class Forwarder:
    """Collects what is sent to the leader at the end of a turn."""

    def __init__(self, *, node_id: NodeId, leadership: Leadership, effects: Effects) -> None:
        self._node_id = node_id
        self._leadership = leadership
        self._effects = effects
        self._frames: list[tuple[int, str, str, bytes]] = []
        self._closed: deque[ClientConnection] = deque()
        """Closed connections, until their last frame is handled."""
        self.is_behind = False
        """Whether the last turn had no room to forget all that it could have."""
        self._unreported: list[int] = []
        """Numbers of closed connections that the leader has not been told of."""

    def frame(self, origin: ClientConnection, payload: bytes) -> None:
        """Queue a frame of one of this node's clients."""
        self._frames.append((origin.number, origin.principal, origin.address, payload))

    def closed(self, origin: ClientConnection | None) -> None:
        """Record that a connection has closed, unless it was unknown."""
        if origin is not None:
            self._closed.append(origin)

    def turn(self, leader: NodeId, retired_numbers: list[int]) -> None:
        """Send everything to `leader`, and empty `retired_numbers`.

        Without a leader, closed connections are kept for the next one.
        """
        if self._frames:
            frame = peer_messages.encode_forward(self._frames)
            self._effects.peer_frames.append(PeerFrame(leader, frame))
            self._frames = []
        if retired_numbers:
            self._report(retired_numbers)
            retired_numbers.clear()
        if self._closed:
            self._forget()
        if self._unreported and leader != NO_NODE:
            # A leader that was unreachable for a moment still knows these connections.
            if leader != self._node_id:
                frame = peer_messages.encode_forward_closed(self._unreported)
                self._effects.peer_frames.append(PeerFrame(leader, frame))
            self._unreported = []

    def _forget(self) -> None:
        # Wait for the last frame. A request that followed the close would recreate the
        # connection on the leader, which would then keep it forever.
        numbers, left, forgotten = [], FORGOTTEN_AT_ONCE, False
        for _ in range(len(self._closed)):
            origin = self._closed.popleft()
            left -= 1
            if origin.waiting_size:
                self._closed.append(origin)
            else:
                left -= self._leadership.routes.forget(origin)
                forgotten = True
                if origin.local:
                    numbers.append(origin.number)
            if left <= 0:
                break
        self.is_behind = forgotten and left <= 0 and bool(self._closed)
        self._report(numbers)

    def _report(self, numbers: list[int]) -> None:
        self._unreported = [*self._unreported, *numbers][-limits.CLOSED_UNTOLD_MAX :]
