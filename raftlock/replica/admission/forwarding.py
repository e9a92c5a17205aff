"""Forwards client frames to the leader, and reports closed connections to it.

A connection's close is always reported after its last request.
"""

from collections import deque
from collections.abc import Callable

from raftlock.replica import peer_messages
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients
from raftlock.replica.clients.frames import Frame
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.leader.routes import Routes
from raftlock.replica.members.versions import MemberVersions
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.telemetry.counters import Counters
from raftlock.upgrade.forwarding import LINKS_SINCE
from raftlock_wire import limits
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.link import wrap

FORGOTTEN_AT_ONCE = 4_000
"""Closed connections and their routes that one turn forgets. A lost follower closes all of its own."""


class Forwarder:
    """Collects what is sent to the leader at the end of a turn."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        node_id: NodeId,
        leader: Callable[[], NodeId],
        clients: Clients,
        routes: Routes,
        versions: MemberVersions,
        effects: Effects,
        counters: Counters | None,
    ) -> None:
        """`leader` returns the leader if it is reachable, and otherwise NO_NODE."""
        self._node_id = node_id
        self.leader = leader
        self._clients = clients
        self._routes = routes
        self._versions = versions
        self._effects = effects
        self._counters = counters
        self._frames: list[tuple[int, str, str, bytes]] = []
        self._link_frames: list[tuple[int, str, str, bytes]] = []
        self._closed: deque[ClientConnection] = deque()
        """Closed connections, until their last frame is handled."""
        self._unreported: list[int] = []
        """Numbers of closed connections that the leader has not been told of."""
        self._task = scheduler.task(self._send, Stage.COMMANDS)

    def frame(self, origin: ClientConnection, frame: Frame) -> None:
        """Queue a frame of one of this node's clients."""
        if self._counters is not None:
            self._counters.forwarded += len(frame.requests)
        if not origin.is_link:
            self._frames.append((origin.number, *origin.sender, frame.payload))
        elif self._versions.last_announced(self.leader()) < LINKS_SINCE:
            self._frames += self._clients.aliases.frames(origin, origin.by_sender(frame.requests))
            self._report(self._clients.aliases.retire())
        else:
            senders = [origin.senders.get(request.id) for request in frame.requests]
            self._link_frames.append((origin.number, *origin.sender, wrap(senders, frame.payload)))
        self._task.wake()

    def closed(self, origin: ClientConnection | None) -> None:
        """Record that a connection has closed, unless it was unknown."""
        if origin is not None:
            self._closed.append(origin)
            self._task.wake()

    def leader_lost(self) -> None:
        """Give up the forwarded requests. The next leader may be the same, and is told so."""
        self._report(self._clients.leader_lost())
        self._task.wake()

    def _send(self, _now_us: int) -> None:
        """Send everything to the leader. Without one, closed connections are kept for the next."""
        leader = self.leader()
        if self._frames:
            frame = peer_messages.encode_forward(self._frames)
            self._effects.peer_frames.append(PeerFrame(leader, frame))
            self._frames = []
        if self._link_frames:
            frame = peer_messages.encode_forward(self._link_frames, peer_messages.FORWARD_LINK)
            self._effects.peer_frames.append(PeerFrame(leader, frame))
            self._link_frames = []
        if self._closed:
            self._forget()
        if self._unreported and leader != NO_NODE:
            # A leader that was unreachable for a moment still knows these connections.
            if leader != self._node_id:
                frame = peer_messages.encode_forward_closed(self._unreported)
                self._effects.peer_frames.append(PeerFrame(leader, frame))
            self._unreported = []
        if self._closed or self._unreported:
            self._task.retry()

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
                left -= self._routes.forget(origin)
                forgotten = True
                if origin.local:
                    numbers.append(origin.number)
            if left <= 0:
                break
        if forgotten and left <= 0 and self._closed:
            self._task.wake()
        self._report(numbers)

    def _report(self, numbers: list[int]) -> None:
        self._unreported = [*self._unreported, *numbers][-limits.CLOSED_UNTOLD_MAX :]
