"""The connections between members.

Every node dials every other member and sends only on its own outbound connection, so two nodes never have to agree on
which of two connections to keep. `peer_listener` authenticates inbound connections and hands them over.
"""

import asyncio
import ssl
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Protocol

from raftlock.replica import handshake
from raftlock.replica.replica import Replica
from raftlock.server.config.load import ServerConfig
from raftlock.server.data_dir import DataDir
from raftlock.server.log_throttle import LogThrottle
from raftlock.server.meter import Meter
from raftlock.server.net.certificates import Certificates
from raftlock.transport.connections import Connection, Link
from raftlock.transport.tls import why_of
from raftlock_wire import limits
from raftlock_wire.errors import BadFrame, FrameTooLarge
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.membership import Member, Membership, decode_membership

REMOVED_REDIAL_S = 10.0
"""A removed node redials only this often: the members would refuse it again, and log each attempt."""
REMOVED_LINGER_S = 1.0
"""How long a removed member's connection stays open after its removal has committed."""
DUPLICATE_COUNT, DUPLICATE_WINDOW_S = 10, 10.0
"""A peer that replaces its own connection this often within this time is two processes that displace each other."""
DIAL_BACK_S = 2.0
"""A peer that accepts our connection but does not dial back within this time may have a stale address for us."""
UNREAD = "the peer is not reading from the connection"
SILENT = f"the peer's host has not responded for {limits.PEER_SILENCE_MS} ms"


class PeersHost(Protocol):
    """What the peer connections need from the node."""

    meter: Meter
    log_throttle: LogThrottle
    certificates: Certificates

    @property
    def replica(self) -> Replica | None:
        """Return the replica, or None while the node has no cluster."""

    @property
    def config(self) -> ServerConfig:
        """Return the node's configuration."""

    @property
    def version_max(self) -> int:
        """Return the highest state machine version that this build supports."""

    def peer_connected(self, peer: NodeId, version_max: int) -> None:
        """Handle a completed handshake, in either direction."""

    def peer_lost(self, peer: NodeId) -> None:
        """Handle a lost connection, in either direction."""

    def greeted(self, peer: NodeId, *, removed: bool) -> None:
        """Record whether a peer considers this node removed."""


class Peers:
    """This node's inbound and outbound connections to the other members."""

    def __init__(self, node: PeersHost, store: DataDir, *, jitter: Callable[[], float]) -> None:
        self._node = node
        self._store = store
        self._jitter = jitter
        self._links: dict[NodeId, Link] = {}
        self._out: dict[NodeId, Connection] = {}
        self._in: dict[NodeId, Connection] = {}
        self._followed: tuple[Membership, Membership] | None = None
        self._members: dict[NodeId, Member] = {}
        """The members that this node dials."""
        self._own_address = ""
        """This node's address according to the membership."""
        self._gets_configured_address: set[NodeId] = set()
        """Peers whose hello carries this node's configured address instead of the one in the membership."""
        self._introduced: dict[NodeId, Member] = {}
        """Peers that our membership does not list yet, as described by their own hellos."""
        self._moved: dict[NodeId, str] = {}
        """The addresses that peers claim in their hellos, where our membership disagrees."""
        self._tries_moved: set[NodeId] = set()
        """Peers whose next dial uses the address in `_moved`."""
        self._incarnations: dict[NodeId, str] = {}
        """The incarnations of peers with an inbound connection."""
        self._replaced_at: dict[NodeId, deque[float]] = {}
        """When each peer recently replaced an inbound connection that was still open."""
        self.etcd_addresses: dict[NodeId, str] = {}
        """Each member's `etcd_address` as of its last answer to a hello. It is kept while the member is down."""

    # Membership

    def follow(self) -> None:
        """Adjust the connections to Raft's current membership. Called regularly."""
        replica = self._node.replica
        if replica is None:
            return
        now, committed = replica.raft.membership, replica.raft.committed_membership
        followed = self._followed
        if followed is not None and followed[0] is now and followed[1] is committed:
            return
        self._followed = (now, committed)
        self._update_links()
        if any(i in committed.removed for i in self._incarnations.values()):
            # Not at once: answers to forwarded requests, or a leadership transfer, may still be in flight.
            asyncio.get_running_loop().call_later(REMOVED_LINGER_S, self._close_removed)

    def _update_links(self) -> None:
        """Keep exactly one link to the current incarnation of every other member."""
        assert self._followed is not None
        now, committed = self._followed
        # An uncommitted change can be rolled back, possibly by the very member that it removes.
        wanted = {m.node_id: m for of in (committed, now) for m in of.members}
        wanted.update(self._introduced)
        self._announce_own_address(wanted.pop(self._store.node_id, None))
        self._moved = {peer: at for peer, at in self._moved.items() if peer in wanted}
        self._tries_moved &= wanted.keys()
        earlier, self._members = self._members, wanted
        for peer, member in earlier.items():
            if peer not in wanted or member.incarnation != wanted[peer].incarnation:
                self.etcd_addresses.pop(peer, None)
            if peer not in wanted:
                self._links.pop(peer).end()
            elif member.incarnation != wanted[peer].incarnation and peer in self._out:
                self._out[peer].abort()
        for peer in wanted:
            if peer not in self._links:
                self._links[peer] = link = Link(
                    partial(self._address, peer),
                    OutboundHandler(self, peer),
                    tag=peer,
                    jitter=self._jitter,
                    tls=self._node.certificates.to_members,
                    failed=partial(self._dial_failed, peer),
                )
                link.start()

    def _announce_own_address(self, own: Member | None) -> None:
        """When this node's address changes, reconnect to the peers that have no connection to us.

        They cannot learn the new address from the log while they cannot reply. Only a hello can tell them.
        """
        if own is not None and own.peer_address != self._own_address:
            self._own_address = own.peer_address
            for peer in self._out.keys() - self._in.keys():
                self._out[peer].abort()

    def _dial_failed(self, peer: NodeId, error: OSError) -> None:
        why = why_of(error)
        if isinstance(error, ssl.SSLError):
            self._node.log_throttle.warn("peer_without_tls", peer=peer, why=why)
        else:
            self._node.log_throttle.warn(
                "peer_unreached", peer=peer, address=self._address(peer), why=why
            )
        self._try_other_address(peer)

    def _address(self, peer: NodeId) -> str:
        moved = self._moved.get(peer) if peer in self._tries_moved else None
        return moved or self._members[peer].peer_address

    def _try_other_address(self, peer: NodeId) -> None:
        # Alternate, because there is no telling whose membership is newer.
        self._tries_moved ^= {peer}

    def _close_removed(self) -> None:
        assert self._followed is not None
        removed = self._followed[1].removed
        for peer, incarnation in list(self._incarnations.items()):
            if incarnation in removed and peer in self._in:
                self._in[peer].abort()

    async def stop(self) -> None:
        """Close the outbound connections."""
        # Iterate over a copy: an unknown member may connect meanwhile, which adds a link.
        for link in list(self._links.values()):
            await link.stop()

    def send(self, peer: NodeId, payload: bytes) -> bool:
        """Send a frame to a peer. Return False and drop it if there is no connection: Raft retransmits."""
        connection = self._out.get(peer)
        if connection is not None:
            connection.send(payload)
        return connection is not None

    def connected_to(self, peer: NodeId) -> bool:
        """Return whether the outbound connection to a peer is up."""
        return peer in self._out

    def can_ask(self, peer: NodeId) -> bool:
        """Return whether both directions are up: a request uses our connection, and its answer uses the peer's."""
        return peer in self._out and peer in self._in

    def hang_up(self, peer: NodeId) -> None:
        """Abort a peer's inbound connection. The peer may reconnect."""
        connection = self._in.get(peer)
        if connection is not None:
            connection.abort()

    def complain(self, event: str, address: str, reason: str, why: str) -> None:
        """Count and log a refused (`peer_refused`) or dropped (`peer_lost`) connection."""
        self._node.meter.peers_refused[reason] += 1
        self._node.log_throttle.warn(event, address=address, reason=reason, why=why)

    @property
    def addresses(self) -> dict[NodeId, str]:
        """Return the address of every peer. Thread-safe, because `_members` is replaced rather than mutated."""
        return {peer: member.peer_address for peer, member in self._members.items()}

    # Outbound connections

    def hello(self, peer: NodeId) -> bytes:
        """Return the encoded hello for a peer."""
        replica = self._node.replica
        assert replica is not None
        members = replica.raft.membership
        own = members.get(self._store.node_id)
        if own is not None and peer in self._gets_configured_address:
            members = members.with_member(own._replace(peer_address=self._node.config.peer_address))
        hello = self._store.hello(peer, members, self._node.version_max)
        return handshake.encode(hello)

    def hello_answered(
        self, connection: Connection, peer: NodeId, answer: handshake.HelloAnswer
    ) -> bool:
        """Handle a peer's answer to our hello. Return whether the connection may be used."""
        member = self._members.get(peer)
        known = member is not None and member.incarnation == answer.incarnation
        if known and answer.accepted is not answer.removed:
            self._node.greeted(peer, removed=answer.removed)
            link = self._links.get(peer)
            if link is not None:
                link.pause_min_s = REMOVED_REDIAL_S if answer.removed else 0.0
        if not answer.accepted or not known:
            why = answer.why or "its incarnation differs from the one in the membership"
            counted = self._node.meter.refused_by
            counted[peer] = counted.get(peer, 0) + 1
            self._node.log_throttle.warn("refused_by_peer", peer=peer, why=why)
            return False
        self._out[peer] = connection
        self.etcd_addresses[peer] = answer.etcd_address
        self._node.peer_connected(peer, answer.state_machine_version_max)
        asyncio.get_running_loop().call_later(
            DIAL_BACK_S, self._check_dialed_back, connection, peer
        )
        return True

    def _check_dialed_back(self, connection: Connection, peer: NodeId) -> None:
        """If this node has moved and a peer has not dialed back, reconnect and offer it our other address."""
        moved = self._node.config.peer_address != self._own_address
        if moved and peer not in self._in and self._out.get(peer) is connection:
            self._gets_configured_address ^= {peer}
            connection.abort()

    def outbound_lost(self, connection: Connection, peer: NodeId) -> None:
        """Handle the loss of an outbound connection."""
        if connection.timed_out:
            self.complain("peer_lost", connection.address, "silent", SILENT)
        if self._out.get(peer) is connection:
            del self._out[peer]
            self._node.peer_lost(peer)
        else:
            # The handshake never completed, so the member may no longer be at that address.
            self._try_other_address(peer)

    # Inbound connections

    @property
    def inbound_count(self) -> int:
        """Return the number of inbound connections from members."""
        return len(self._in)

    def inbound_lost(self, connection: Connection) -> None:
        """Handle the loss of an inbound connection, whether or not it was a member's."""
        peer = NodeId(connection.tag)
        if peer != NO_NODE and self._in.get(peer) is connection:
            del self._in[peer]
            del self._incarnations[peer]
            self._node.peer_lost(peer)
            if self._introduced.pop(peer, None) is not None:
                self._update_links()

    def inbound_accepted(self, connection: Connection, hello: handshake.PeerHello) -> None:
        """Register an inbound connection whose hello was accepted."""
        connection.tag = hello.from_id
        connection.frame_size_max = limits.PEER_FRAME_SIZE_MAX
        earlier = self._in.get(hello.from_id)
        self._in[hello.from_id] = connection
        if earlier is not None:
            # The peer reconnected before we saw the old connection close, and frames on that one may be lost.
            self._node.peer_lost(hello.from_id)
            earlier.abort()
            self._detect_duplicate(hello.from_id, connection, earlier)
        self._node.peer_connected(hello.from_id, hello.state_machine_version_max)
        self._incarnations[hello.from_id] = hello.from_incarnation
        self._learn_address(hello)
        # After a network change the peer may have a new IP address while DNS is still unavailable.
        link = self._links.get(hello.from_id)
        if link is not None:
            link.seen_at(connection.address.rpartition(":")[0])

    def _detect_duplicate(self, peer: NodeId, connection: Connection, earlier: Connection) -> None:
        """Report a member that runs twice. A copy of a data directory can vote twice, which can lose locks."""
        now_s = asyncio.get_running_loop().time()
        replaced_at = self._replaced_at.setdefault(peer, deque(maxlen=DUPLICATE_COUNT))
        replaced_at.append(now_s)
        if len(replaced_at) == DUPLICATE_COUNT and now_s - replaced_at[0] < DUPLICATE_WINDOW_S:
            replaced_at.clear()
            hosts = sorted({one.address.rpartition(":")[0] for one in (connection, earlier)})
            why = f"node {peer} is running twice, at {' and '.join(hosts)}: stop the process that uses a copy of the data directory"
            self.complain("peer_refused", earlier.address, "twice", why)

    def _learn_address(self, hello: handshake.PeerHello) -> None:
        """Dial back a peer that our membership lacks or lists elsewhere, at the address in its hello.

        A new node knows only the first membership. If the leader has moved since, the node's replies would never
        arrive, and the leader could not replicate the new address to it.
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
        self._update_links()


class OutboundHandler:
    """The `ConnectionHandler` of the outbound link to one peer."""

    def __init__(self, peers: Peers, peer: NodeId) -> None:
        self._peers = peers
        self._peer = peer
        self._accepted: Connection | None = None

    def connected(self, connection: Connection) -> None:
        """Send the hello."""
        connection.send(self._peers.hello(self._peer))

    def received(self, connection: Connection, payload: bytes) -> None:
        """Handle the answer to the hello, which is the only frame that a peer sends on this connection."""
        try:
            message = handshake.decode(payload)
        except BadFrame as error:
            self._peers.complain("peer_lost", connection.address, "bad_frame", str(error))
            connection.abort()
            return
        if (
            not isinstance(message, handshake.HelloAnswer)
            or self._accepted is connection
            or not self._peers.hello_answered(connection, self._peer, message)
        ):
            connection.abort()
            return
        self._accepted = connection

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        """Abort a connection whose frame is too large."""
        self._peers.complain("peer_lost", connection.address, "frame_too_large", str(error))
        connection.abort()

    def unread(self, connection: Connection) -> None:
        """Report a peer that has stopped reading."""
        self._peers.complain("peer_lost", connection.address, "unread", UNREAD)

    def disconnected(self, connection: Connection) -> None:
        """Report the loss of the connection."""
        self._peers.outbound_lost(connection, self._peer)
