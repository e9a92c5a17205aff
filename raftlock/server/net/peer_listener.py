"""Handles the handshake on the peer port, for members, `raftlock bootstrap` and strangers.

A connection that turns out to be from a member is handed to `Peers`.
"""

import asyncio
from typing import Protocol

from raftlock.replica import handshake
from raftlock.server.config.addresses import format_nodes
from raftlock.server.data_dir import DataDir
from raftlock.server.net.peers import SILENT, UNREAD, Peers, PeersHost
from raftlock.storage import StorageError
from raftlock.transport.connections import Connection
from raftlock.transport.frames import why_too_large
from raftlock.upgrade.inbound import InboundLinks
from raftlock_wire import limits
from raftlock_wire.codec import array_header, pack
from raftlock_wire.errors import BadFrame, FrameTooLarge
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Membership
from raftlock_wire.requests import OpenLink

_LINK_HELLO = (
    array_header(1) + array_header(len(OpenLink.__struct_fields__) + 1) + pack(OpenLink.code)
)
"""How the first frame of a link begins."""
CLAIMED_S = 5.0
"""An empty node refuses other clusters for this long after a member of its old one connects. Members retry much faster."""


class PeerPortHost(PeersHost, Protocol):
    """What the peer port needs from the node."""

    old_gateways: InboundLinks

    def peer_frame(self, connection: Connection, peer: NodeId, payload: bytes) -> None:
        """Handle a member's frame."""

    def bootstrap(self, message: handshake.BootstrapSet) -> str:
        """Accept a first membership. Return the reason for refusing, or ""."""

    def fail(self, error: BaseException) -> None:
        """Stop the node."""

    def audit_asked(self, connection: Connection, ask: handshake.AuditRequest) -> bool:
        """Queue the read of an audit segment part. Return whether it will be answered."""

    def shard_asked(self, ask: handshake.ShardAsk) -> handshake.ShardTell:
        """Answer the leader of another shard. Raise BadFrame."""

    def link_asked(self, connection: Connection, hello: bytes) -> None:
        """Take over a connection on which the gateway of another shard's node opens a link."""


class PeerListener:
    """The `ConnectionHandler` of all inbound connections on the peer port."""

    def __init__(self, node: PeerPortHost, store: DataDir, peers: Peers) -> None:
        self._node = node
        self._store = store
        self._peers = peers
        self._open: dict[Connection, None] = {}
        self._claimed = ("", 0.0)
        """The cluster that still lists this empty node with its old data, and when that claim expires."""

    def close(self) -> None:
        """Close all inbound connections."""
        for connection in list(self._open):
            connection.close()

    def incoming(self) -> Connection:
        """Create the protocol for a new connection."""
        is_sharded = self._node.config.shard_count > 1
        return Connection(
            self,
            frame_size_max=limits.SHARD_FRAME_SIZE_MAX
            if is_sharded
            else limits.HELLO_FRAME_SIZE_MAX,
            close_backlog_size=limits.WRITE_BUFFER_CLOSE_SIZE,
            silence_ms=limits.PEER_SILENCE_MS,
        )

    def tls_failed(self, address: str, why: str) -> None:
        """Report a failed TLS handshake."""
        self._peers.complain("peer_refused", address, "tls", why)

    def connected(self, connection: Connection) -> None:
        """Limit the number of unidentified connections, and start the hello timeout."""
        self._open[connection] = None
        if len(self._open) - self._peers.inbound_count > limits.PEER_CALLERS_MAX:
            self._reject(
                connection,
                "limit",
                f"more than {limits.PEER_CALLERS_MAX} connections that are not from known members",
            )
            return
        asyncio.get_running_loop().call_later(
            limits.HELLO_TIMEOUT_MS / 1_000, self._check_hello, connection
        )

    def _check_hello(self, connection: Connection) -> None:
        if connection in self._open and not connection.tag:
            self._reject(connection, "no_hello", f"no hello within {limits.HELLO_TIMEOUT_MS} ms")

    def _reject(self, connection: Connection, reason: str, why: str) -> None:
        self._peers.complain("peer_refused", connection.address, reason, why)
        connection.abort()

    def received(self, connection: Connection, payload: bytes) -> None:
        """Pass on a member's frame, or handle a handshake request."""
        if connection.tag:
            self._node.peer_frame(connection, NodeId(connection.tag), payload)
            return
        if payload.startswith(_LINK_HELLO) and self._node.config.shard_count > 1:
            self._open.pop(connection, None)
            self._node.link_asked(connection, payload)
            return
        try:
            message = handshake.decode(payload)
        except BadFrame as error:
            if self._node.old_gateways.take(connection, payload):
                self._open.pop(connection, None)
            else:
                self._reject(connection, "bad_frame", str(error))
            return
        match message:
            case None:
                self._send_identity(connection)
            case handshake.VersionAsk():
                connection.send(handshake.encode(handshake.VersionTell(self._node.version_max)))
            case handshake.PledgeAsk():
                self._send_pledge(connection)
            case handshake.BootstrapSet():
                self._handle_bootstrap(connection, message)
            case handshake.PeerHello():
                self._accept(connection, message)
            case handshake.AuditAsk() | handshake.AuditBlockAsk():
                self._audit_asked(connection, message)
            case handshake.ShardAsk():
                self._shard_asked(connection, message)
            case _:
                self._reject(connection, "bad_frame", "the first frame is not a handshake request")

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        """Abort a connection whose frame is too large."""
        self._reject(connection, "frame_too_large", why_too_large(error))

    def unread(self, connection: Connection) -> None:
        """Report a peer that has stopped reading."""
        self._peers.complain("peer_lost", connection.address, "unread", UNREAD)

    def disconnected(self, connection: Connection) -> None:
        """Forget a connection, and report it if it timed out."""
        if connection.timed_out:
            self._peers.complain("peer_lost", connection.address, "silent", SILENT)
        self._open.pop(connection, None)
        self._peers.inbound_lost(connection)

    def _send_identity(self, connection: Connection) -> None:
        store, config = self._store, self._node.config
        connection.send(
            handshake.encode(
                handshake.BootstrapTell(
                    store.node_id,
                    store.incarnation,
                    store.cluster_id or "",
                    config.peer_address,
                    config.client_address,
                )
            )
        )

    def _send_pledge(self, connection: Connection) -> None:
        peers = format_nodes(self._node.config.peer_list)
        # A node that has joined a cluster since it gave its identity must not look free.
        pledge = self._store.cluster_id or self._store.pledge
        connection.send(
            handshake.encode(handshake.PledgeTell(peers, pledge, self._node.version_max))
        )

    def _handle_bootstrap(self, connection: Connection, message: handshake.BootstrapSet) -> None:
        store = self._store
        why = handshake.refuse_first(
            message.first_membership,
            message.cluster_id,
            node_id=store.node_id,
            incarnation=store.incarnation,
            cluster_id=store.cluster_id,
        )
        why = why or self.bootstrap(message)
        connection.send(handshake.encode(handshake.BootstrapDone(not why, why)))

    def bootstrap(self, message: handshake.BootstrapSet) -> str:
        """Accept a first membership unless another cluster claims this node. Return the reason for refusing, or "".

        Otherwise a member whose disk was wiped could form a second cluster. Clients that know all the addresses would
        reach both, and both would grant the same locks.
        """
        cluster_id, until_s = self._claimed
        if message.cluster_id != cluster_id and asyncio.get_running_loop().time() < until_s:
            return (
                f"cluster {cluster_id} still lists this node as a member with its old data: run `raftlock members remove "
                f"{self._store.node_id}` on that cluster and then `raftlock members add`, or stop that cluster's nodes first"
            )
        return self._node.bootstrap(message)

    def _note_claim(self, cluster_id: str) -> None:
        """Remember that a cluster's member expected other data on this empty node."""
        self._claimed = (cluster_id, asyncio.get_running_loop().time() + CLAIMED_S)
        if self._node.config.peers:
            try:
                self._store.set_pledge(cluster_id)
            except StorageError as error:
                self._node.fail(error)

    def _audit_asked(self, connection: Connection, ask: handshake.AuditRequest) -> None:
        """Serve one audit segment part to a member. The connection carries nothing else."""
        replica = self._node.replica
        if replica is None:
            connection.abort()
            return
        callee = self._store.callee(replica.raft.membership, replica.raft.committed_membership)
        refusal = handshake.judge_ask(ask, callee)
        if refusal is not None:
            self._reject(connection, *refusal)
        elif not self._node.audit_asked(connection, ask):
            connection.abort()

    def _shard_asked(self, connection: Connection, ask: handshake.ShardAsk) -> None:
        try:
            connection.send(handshake.encode(self._node.shard_asked(ask)))
        except BadFrame as error:
            self._reject(connection, "bad_frame", str(error))

    def _accept(self, connection: Connection, hello: handshake.PeerHello) -> None:
        store, replica = self._store, self._node.replica
        if replica is None and store.cluster_id is not None:
            # The port opens just before the replica starts. The peer will retry.
            connection.abort()
            return
        known = (
            (Membership(), Membership())
            if replica is None
            else (replica.raft.membership, replica.raft.committed_membership)
        )
        refusal = handshake.judge_hello(hello, store.callee(*known))
        if refusal is not None and store.cluster_id is None and refusal.reason == "membership":
            self._note_claim(hello.cluster_id)
        if refusal is None and store.cluster_id is None:
            why = self.bootstrap(
                handshake.BootstrapSet(
                    hello.cluster_id,
                    hello.first_membership,
                    hello.logged_renewal_ttl_ms,
                    hello.audit_full,
                    hello.first_version,
                )
            )
            refusal = handshake.Refusal("membership", why) if why else None
        why = "" if refusal is None else refusal.why
        removed = refusal is not None and refusal.reason == handshake.REMOVED
        etcd_address = self._node.config.etcd_address if refusal is None else ""
        answer = handshake.HelloAnswer(
            not why, why, store.incarnation, self._node.version_max, removed, etcd_address
        )
        connection.send(handshake.encode(answer))
        if refusal is not None:
            self._peers.complain("peer_refused", connection.address, *refusal)
            connection.close()
            return
        self._peers.inbound_accepted(connection, hello)
