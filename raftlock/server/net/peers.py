"""The links between members: each node calls each other one, and speaks on its own call (decision 13).

It owns whom this node calls, and where, and which connection belongs to which member. It must not know what members say,
nor who may be let in: that is `peer_listener`.
"""

import asyncio
import ssl
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from raftlock.replica import handshake
from raftlock.server.data_dir import DataDir
from raftlock.transport.connections import Connection, Link
from raftlock.transport.tls import why_of
from raftlock_wire import limits
from raftlock_wire.errors import BadFrame, FrameTooLarge
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.membership import Member, Membership, decode_membership

if TYPE_CHECKING:
    from raftlock.server.node import Node

REMOVED_CALLS_S = 10.0
"""A node that was removed calls the members only so often: they will say the same, and log it."""
LEAVE_S = 1.0
"""The call of a member that was removed is closed so long after that is known to be committed."""
TWICE_MANY, TWICE_S = 10, 10.0
"""A member that takes the place of its own call so often within this time is two processes, which cut each other off."""
CALLED_BACK_S = 2.0
"""Who has taken a call, and has not called back after so long, may look for this node where it is not."""
UNREAD = "the peer is not reading from the connection"
SILENT = f"the peer's host has not responded for {limits.PEER_SILENCE_MS} ms"


class Peers:
    """All links of a node with the other members."""

    def __init__(self, node: Node, store: DataDir, *, jitter: Callable[[], float]) -> None:
        self._node = node
        self._store = store
        self._jitter = jitter
        self._links: dict[NodeId, Link] = {}
        self._out: dict[NodeId, Connection] = {}
        self._in: dict[NodeId, Connection] = {}
        self._followed: tuple[Membership, Membership] | None = None
        self._members: dict[NodeId, Member] = {}
        """Whom this node calls, by id."""
        self._own_address = ""
        """Where the members list this node."""
        self._told_configured: set[NodeId] = set()
        """Whom a hello tells where this node is by its configuration, and not by the members."""
        self._introduced: dict[NodeId, Member] = {}
        """Callers that this node does not know as members yet, as they are in the members that they brought."""
        self._moved: dict[NodeId, str] = {}
        """Where callers listen by the members that they brought, if the members known here say otherwise."""
        self._tries_moved: set[NodeId] = set()
        """Whom the next call goes to there."""
        self._incarnations: dict[NodeId, str] = {}
        """Of those who called."""
        self._cut_off: dict[NodeId, deque[float]] = {}
        """When members called again while their last call stood."""

    # the members

    def follow(self) -> None:
        """Call whom consensus lists now, and leave whom it does not: after each turn."""
        replica = self._node.replica
        if replica is None:
            return
        now, committed = replica.raft.membership, replica.raft.committed_membership
        followed = self._followed
        if followed is not None and followed[0] is now and followed[1] is committed:
            return
        self._followed = (now, committed)
        self._call_members()
        if any(i in committed.removed for i in self._incarnations.values()):
            # Not at once: what was sent to a client behind the link, or the end of a leadership, is on its way.
            asyncio.get_running_loop().call_later(LEAVE_S, self._close_removed)

    def _call_members(self) -> None:
        """Begin and end links so that there is one for each other member, of this incarnation."""
        assert self._followed is not None
        now, committed = self._followed
        # An uncommitted change may be undone: until it is committed, who it removes may be the one to undo it.
        wanted = {m.node_id: m for of in (committed, now) for m in of.members}
        wanted.update(self._introduced)
        self._tell_own_address(wanted.pop(self._store.node_id, None))
        self._moved = {peer: at for peer, at in self._moved.items() if peer in wanted}
        self._tries_moved &= wanted.keys()
        earlier, self._members = self._members, wanted
        for peer, member in earlier.items():
            if peer not in wanted:
                self._links.pop(peer).end()
            elif member.incarnation != wanted[peer].incarnation and peer in self._out:
                self._out[peer].abort()
        for peer in wanted:
            if peer not in self._links:
                self._links[peer] = link = Link(
                    partial(self._address, peer),
                    Caller(self, peer),
                    tag=peer,
                    jitter=self._jitter,
                    tls=self._node.certificates.to_members,
                    failed=partial(self._unreached, peer),
                )
                link.start()

    def _tell_own_address(self, own: Member | None) -> None:
        """Call those anew who cannot call back, when this node is listed elsewhere.

        The log does not bring them the new address as long as they cannot answer: only a hello does.
        """
        if own is not None and own.peer_address != self._own_address:
            self._own_address = own.peer_address
            for peer in self._out.keys() - self._in.keys():
                self._out[peer].abort()

    def _unreached(self, peer: NodeId, error: OSError) -> None:
        why = why_of(error)
        if isinstance(error, ssl.SSLError):
            self._node.log_throttle.say("peer_without_tls", peer=peer, why=why)
        else:
            self._node.log_throttle.say(
                "peer_unreached", peer=peer, at=self._address(peer), why=why
            )
        self._try_other_address(peer)

    def _address(self, peer: NodeId) -> str:
        moved = self._moved.get(peer) if peer in self._tries_moved else None
        return moved or self._members[peer].peer_address

    def _try_other_address(self, peer: NodeId) -> None:
        # By turns: whose members are the newer ones nobody can tell.
        self._tries_moved ^= {peer}

    def _close_removed(self) -> None:
        assert self._followed is not None
        removed = self._followed[1].removed
        for peer, incarnation in list(self._incarnations.items()):
            if incarnation in removed and peer in self._in:
                self._in[peer].abort()

    async def stop(self) -> None:
        """End our calls."""
        # A member may call meanwhile whom this node does not know yet, and is called back.
        for link in list(self._links.values()):
            await link.stop()

    def send(self, peer: NodeId, payload: bytes) -> bool:
        """Send to a member over our link to it. Lost if there is none (False): consensus sends again."""
        connection = self._out.get(peer)
        if connection is not None:
            connection.send(payload)
        return connection is not None

    def connected_to(self, peer: NodeId) -> bool:
        """Return whether our link to a member is up."""
        return peer in self._out

    def can_ask(self, peer: NodeId) -> bool:
        """Return whether a member's answer would come: our own call takes the question, and the member's the answer."""
        return peer in self._out and peer in self._in

    def hang_up(self, peer: NodeId) -> None:
        """End a member's call; it may call again."""
        connection = self._in.get(peer)
        if connection is not None:
            connection.abort()

    def complain(self, event: str, address: str, reason: str, why: str) -> None:
        """Count and log that a caller is turned away (`peer_refused`), or a link is given up (`peer_lost`)."""
        self._node.meter.peers_refused[reason] += 1
        self._node.log_throttle.say(event, address=address, reason=reason, why=why)

    @property
    def addresses(self) -> dict[NodeId, str]:
        """Return whom this node calls, and where. Any thread may ask: the members are replaced as a whole."""
        return {peer: member.peer_address for peer, member in self._members.items()}

    # our calls

    def hello(self, peer: NodeId) -> bytes:
        """Return the hello to a member."""
        replica = self._node.replica
        assert replica is not None
        members = replica.raft.membership
        own = members.get(self._store.node_id)
        if own is not None and peer in self._told_configured:
            members = members.with_member(own._replace(peer_address=self._node.config.peer_address))
        hello = self._store.hello(peer, members, self._node.version_max)
        return handshake.encode(hello)

    def called(self, connection: Connection, peer: NodeId, answer: handshake.HelloAnswer) -> bool:
        """Take a member's answer to our hello. Return whether the link may be used."""
        member = self._members.get(peer)
        known = member is not None and member.incarnation == answer.incarnation
        if known and answer.accepted is not answer.removed:
            self._node.greeted(peer, removed=answer.removed)
            link = self._links.get(peer)
            if link is not None:
                link.pause_min_s = REMOVED_CALLS_S if answer.removed else 0.0
        if not answer.accepted or not known:
            why = answer.why or "its incarnation differs from the one in the membership"
            counted = self._node.meter.refused_by
            counted[peer] = counted.get(peer, 0) + 1
            self._node.log_throttle.say("refused_by_peer", peer=peer, why=why)
            return False
        self._out[peer] = connection
        self._node.peer_said(peer, answer.state_machine_version_max)
        asyncio.get_running_loop().call_later(
            CALLED_BACK_S, self._check_called_back, connection, peer
        )
        return True

    def _check_called_back(self, connection: Connection, peer: NodeId) -> None:
        """Call a member anew that does not find this node, which has moved: by turns with either address."""
        moved = self._node.config.peer_address != self._own_address
        if moved and peer not in self._in and self._out.get(peer) is connection:
            self._told_configured ^= {peer}
            connection.abort()

    def call_lost(self, connection: Connection, peer: NodeId) -> None:
        """Learn that our link to a member is gone."""
        if connection.timed_out:
            self.complain("peer_lost", connection.address, "silent", SILENT)
        if self._out.get(peer) is connection:
            del self._out[peer]
            self._node.peer_lost(peer)
        else:
            # Who listens there is not the member, or not any more.
            self._try_other_address(peer)

    # their calls

    @property
    def caller_count(self) -> int:
        """Return how many members' calls stand."""
        return len(self._in)

    def caller_lost(self, connection: Connection) -> None:
        """Learn that a call is gone that came in, whoever it was."""
        peer = NodeId(connection.tag)
        if peer != NO_NODE and self._in.get(peer) is connection:
            del self._in[peer]
            del self._incarnations[peer]
            self._node.peer_lost(peer)
            if self._introduced.pop(peer, None) is not None:
                self._call_members()

    def caller_accepted(self, connection: Connection, hello: handshake.PeerHello) -> None:
        """Take a call as that of the member who said this hello."""
        connection.tag = hello.from_id
        connection.frame_size_max = limits.PEER_FRAME_SIZE_MAX
        earlier = self._in.get(hello.from_id)
        self._in[hello.from_id] = connection
        if earlier is not None:
            # The member called again before we saw the end of its last call: what that one carried may be lost.
            self._node.peer_lost(hello.from_id)
            earlier.abort()
            self._look_for_copy(hello.from_id, connection, earlier)
        self._node.peer_said(hello.from_id, hello.state_machine_version_max)
        self._incarnations[hello.from_id] = hello.from_incarnation
        self._know(hello)
        # Where a network has changed its name server may not answer for a while, and the caller has a new address.
        link = self._links.get(hello.from_id)
        if link is not None:
            link.seen_at(connection.address.rpartition(":")[0])

    def _look_for_copy(self, peer: NodeId, connection: Connection, earlier: Connection) -> None:
        """Tell of a member that is there twice: started on a copy of its directory, it votes twice, and locks may be lost."""
        now_s = asyncio.get_running_loop().time()
        cut_off = self._cut_off.setdefault(peer, deque(maxlen=TWICE_MANY))
        cut_off.append(now_s)
        if len(cut_off) == TWICE_MANY and now_s - cut_off[0] < TWICE_S:
            cut_off.clear()
            hosts = sorted({one.address.rpartition(":")[0] for one in (connection, earlier)})
            why = f"node {peer} is running twice, at {' and '.join(hosts)}: stop the process that uses a copy of the data directory"
            self.complain("peer_refused", earlier.address, "twice", why)

    def _know(self, hello: handshake.PeerHello) -> None:
        """Call back a caller that the members known here do not list, or list elsewhere: what it brought says where it is.

        A node that is new knows the first members. A leader that has moved since would get no answer from it, and so
        could not tell it the new address either.
        """
        replica = self._node.replica
        assert replica is not None
        self._introduced.pop(hello.from_id, None)
        self._moved.pop(hello.from_id, None)
        known = replica.raft.membership.get(hello.from_id)
        member = decode_membership(hello.membership).get(hello.from_id)
        if known is None or known.incarnation != hello.from_incarnation:
            if member is not None and len(self._introduced) < limits.MEMBERS_MAX:
                self._introduced[hello.from_id] = member
        elif member is not None and member.peer_address != known.peer_address:
            self._moved[hello.from_id] = member.peer_address
        self.follow()
        self._call_members()


class Caller:
    """The life of our call to one member."""

    def __init__(self, peers: Peers, peer: NodeId) -> None:
        self._peers = peers
        self._peer = peer
        self._accepted: Connection | None = None

    def connected(self, connection: Connection) -> None:
        """See ConnectionHandler."""
        connection.send(self._peers.hello(self._peer))

    def received(self, connection: Connection, payload: bytes) -> None:
        """Take the answer to the hello; a member says nothing else on our call."""
        try:
            message = handshake.decode(payload)
        except BadFrame as error:
            self._peers.complain("peer_lost", connection.address, "bad_frame", str(error))
            connection.abort()
            return
        if (
            not isinstance(message, handshake.HelloAnswer)
            or self._accepted is connection
            or not self._peers.called(connection, self._peer, message)
        ):
            connection.abort()
            return
        self._accepted = connection

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        """See ConnectionHandler."""
        self._peers.complain("peer_lost", connection.address, "frame_too_large", str(error))
        connection.abort()

    def unread(self, connection: Connection) -> None:
        """See ConnectionHandler."""
        self._peers.complain("peer_lost", connection.address, "unread", UNREAD)

    def disconnected(self, connection: Connection) -> None:
        """See ConnectionHandler."""
        self._peers.call_lost(connection, self._peer)
