"""Connects a `Replica` to sockets, threads and the clock.

The replica makes every decision, in `Replica.turn`. The node feeds it input, schedules its turns and carries out their
effects.
"""

import asyncio
import logging
import random
import ssl
import time
from typing import Any

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.locks import VERSIONS, UnknownVersion
from raftlock.raft import Diverged, RolledBack
from raftlock.replica import handshake
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.disk import Job
from raftlock.replica.replica import Replica
from raftlock.server.audit.shard_label import ShardLabel
from raftlock.server.audit.shipper_process import ShippedFile, ShipperSupervisor, shipper_command
from raftlock.server.audit.threads import AuditThreads
from raftlock.server.bootstrap.self_bootstrap import SelfBootstrap
from raftlock.server.config.exposure import mismatches, open_ports
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.reload import Reloader
from raftlock.server.data_dir import DataDir
from raftlock.server.election_log import WINDOW_S, Elections
from raftlock.server.gateway.reports import Reports
from raftlock.server.gateway.supervisor import GatewaySupervisor
from raftlock.server.identity.gate import TokenGate
from raftlock.server.log_throttle import LogThrottle
from raftlock.server.meter import Meter, TimedRunner
from raftlock.server.net.asking import Identifier
from raftlock.server.net.client_listener import ClientListener
from raftlock.server.net.listening import listen
from raftlock.server.net.peer_listener import PeerListener
from raftlock.server.net.peers import Peers
from raftlock.server.runtime import gc_policy, shutdown
from raftlock.server.runtime.disk_thread import DiskThread
from raftlock.server.runtime.memory import memory_limit
from raftlock.server.runtime.rlimit import clients_max, file_limit
from raftlock.server.runtime.timer import TurnTimer
from raftlock.server.shards.exchange import ShardExchange
from raftlock.telemetry import logs
from raftlock.transport.client_connection import GatewayConnection
from raftlock.transport.connections import Connection
from raftlock.transport.hosts import is_loopback
from raftlock.transport.ports import ClientPort
from raftlock.upgrade.inbound import InboundLinks
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.membership import Member, Membership

log = logging.getLogger("raftlock.node")

FOLLOW_EVERY_US = 50_000


class Node:
    """One running node. Create it inside a running event loop; `run` returns when it has stopped."""

    def __init__(self, config: ServerConfig, store: DataDir) -> None:
        self._config = config
        self._store = store
        self.tokens = TokenGate(self)
        self.reloader = Reloader(config, wake=self.wake, access_changed=self.tokens.allow)
        self.certificates = self.reloader.certificates
        self._loop = asyncio.get_running_loop()
        self._rng = random.Random()
        self._replica: Replica | None = None
        self._disk: DiskThread[Job] | None = None
        self.audit_threads: AuditThreads | None = None
        self._failure: BaseException | None = None
        self._stopped = asyncio.Event()
        self._stopping = False
        self.draining = False
        """Whether the node has been told to stop. It is not ready, but serves until it is `stopping`."""
        self._turn_due = False
        self._follow_us = 0
        self._timer = TurnTimer(self._loop, clock=self._now_us, due=self._wake_after_io)
        self._connections: dict[int, ClientPort] = {}
        # IDs start at random, so that a late answer for a connection of an earlier process matches none of ours.
        self._next_conn_id = self._rng.randrange(1, 1 << 50)
        room = clients_max(files=file_limit(), tls=bool(config.tls_cert))
        self.clients_max = min(room, config.connection_limits(memory_limit()).clients)
        self.client_count = 0
        """Connections of clients, and links other than that of this node's gateway."""
        self.log_throttle = LogThrottle()
        self._peers = Peers(self, store, jitter=self._rng.random)
        self._peer_listener = PeerListener(self, store, self._peers)
        self._self_bootstrap = SelfBootstrap(self, store, self._peer_listener.bootstrap)
        self._shards: ShardExchange | None = None
        self._identifier = Identifier(self.certificates.to_members, self.wake)
        self._client_listener = ClientListener(self)
        self.old_gateways = InboundLinks(self, self._peers.complain)
        self.meter = Meter()
        self._elections = Elections()
        self._membership: Membership | None = None
        self._member: Member | None = None
        """The membership, and this node's entry in it, when its addresses were last checked."""
        self.runner: TimedRunner | None = None
        self._label = (
            ShardLabel(config.data_dir / AUDIT_DIRECTORY) if config.audit == "on" else None
        )
        self.shipping: ShipperSupervisor | None = None
        if config.audit_tier:
            self.shipping = ShipperSupervisor(shipper_command(config), ShippedFile(config))
        self.gateway: GatewaySupervisor | None = None
        """The process that serves HTTP, etcd's API and the Redis port, if any is on."""

    # Lifecycle

    async def run(self) -> None:
        """Serve until `stop` or `fail` is called, and raise the error given to `fail`."""
        peer_server = await listen(
            "peer_address",
            *self._config.listeners["peer_address"],
            self._peer_listener.incoming,
            tls=self.certificates.for_members,
            refused=self._peer_listener.tls_failed,
        )
        client_server = await listen(
            "client_address",
            *self._config.listeners["client_address"],
            self._client_listener.incoming,
            tls=self.certificates.for_clients,
            refused=self._client_listener.tls_failed,
            proxies=self._config.proxies,
            bad_header=self._client_listener.bad_header,
        )
        try:
            self.reloader.start()
            if self._config.gateway_ports:
                self.gateway = GatewaySupervisor(
                    self._config,
                    incoming=self._client_listener.from_gateway,
                    report=Reports(self).of_kind,
                )
                self._tell_gateway()
                self.gateway.start()
            logs.event(
                log,
                "listening",
                client=self._config.client_address,
                peer=self._config.peer_address,
                http=self._config.http_address if self._config.http == "on" else "off",
                etcd=self._config.etcd_address or "off",
                redis=self._config.redis_address or "off",
                tls="on" if self._config.tls_cert else "off",
            )
            if ports := open_ports(self._config):
                logs.event(log, "insecure", level=logging.WARNING, ports=",".join(ports))
            if self._store.cluster_id is None:
                self._self_bootstrap.start()
            elif self._replica is None:
                # The peer port is already open, so a bootstrap may have started the replica by now.
                self.start_replica()
            await self._stopped.wait()
        finally:
            self._self_bootstrap.stop()
            if self._shards is not None:
                self._shards.stop()
            client_server.close()
            peer_server.close()
            self.reloader.stop()
            self.tokens.stop()
            self.meter.stop()
            if self.gateway is not None:
                self.gateway.close()
            if self.shipping is not None:
                self.shipping.stop()
            await self._peers.stop()
            self._peer_listener.close()
            self.old_gateways.close()
            if self._disk is not None and self._failure is None:
                self._disk.stop()
            if self.audit_threads is not None:
                self.audit_threads.stop(finish=self._failure is None)
            self._store.close()
        if self._failure is not None:
            raise self._failure

    def start_replica(self) -> None:
        """Start participating in the cluster that the data directory belongs to."""
        self._replica = self._store.make_replica(
            self._config, now_us=self._now_us(), rng=self._rng, memory_size=memory_limit()
        )
        self._replica.reaches = self._peers.can_ask
        self._replica.outbox.unread_size = self._unread_size
        self.reloader.attach(self._replica)
        self.runner = TimedRunner(self._store.store)
        self._replica.sampler.syncs = self.runner.syncs
        self._disk = DiskThread(
            self.runner, name="raftlock-disk", done=self._job_done, failed=self.fail
        )
        self._disk.start()
        self._label_audit()
        self.audit_threads = AuditThreads(self, self._replica)
        self.audit_threads.start()
        if self.shipping is not None:
            self.shipping.start()
        self._tell_gateway()
        self._peers.follow()
        self._shards = ShardExchange(self, self._replica)
        gc_policy.begin(self._loop)
        self.meter.watch(self._loop)
        self.wake()

    def fail(self, error: BaseException) -> None:
        """Stop the node because of a disk failure or a bug. After either, its state cannot be trusted."""
        if self._failure is None:
            self._failure = error
        self._stopped.set()

    async def stop(self, *, after_ms: int = 0) -> None:
        """Stop being ready, serve for `after_ms`, drain, and make `run` return."""
        if self.draining:
            return
        self.draining = True
        try:
            self._tell_gateway()
            if self._replica is not None:
                self._replica.transfers.drain()
                self.wake()
                await asyncio.sleep(after_ms / 1_000)
                await shutdown.drain(self._replica, self._stop_gateways, self.wake)
        finally:
            self.stop_now()

    async def _stop_gateways(self) -> None:
        self._stopping = True
        if self.gateway is not None:
            await self.gateway.withdraw()

    def stop_now(self) -> None:
        """Disconnect the clients, and make `run` return."""
        self.draining = self._stopping = True
        try:
            if self._replica is not None and not self._stopped.is_set():
                self._replica.stop()
                self._turn()
            for connection in list(self._connections.values()):
                connection.close()
        finally:
            # Even after a bug, since the node already refuses clients.
            self._stopped.set()

    # Turns

    def wake(self) -> None:
        """Schedule a turn for after the pending input has been read."""
        if not self._turn_due:
            self._turn_due = True
            self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        self._turn_due = False
        if self._replica is None or self._stopped.is_set():
            return
        began_us = self._now_us()
        try:
            effects = self._replica.turn(began_us, time.time_ns() // 1_000)
            self._carry_out(effects)
        except (RolledBack, Diverged) as error:
            self.fail(error)
            return
        except UnknownVersion as error:
            logs.event(log, "version_unknown", level=logging.ERROR, why=str(error))
            self.fail(error)
            return
        except Exception as error:  # noqa: BLE001 - a bug: the node cannot continue after half a turn
            logs.event(log, "failed", level=logging.ERROR, error=repr(error), exc_info=True)
            self.fail(error)
            return
        contradicting_peer = self._replica.raft.contradicted_by
        if contradicting_peer != NO_NODE:
            self._replica.raft.contradicted_by = NO_NODE
            why = "its message contradicts what this node knows about the current term"
            self.log_throttle.warn("bad_peer_frame", peer=contradicting_peer, why=why)
            self._peers.hang_up(contradicting_peer)
        if began_us >= self._follow_us or effects.notices:
            self._follow_us = began_us + FOLLOW_EVERY_US
            self._follow(self._replica)
        ended_us = self._now_us()
        self.meter.turn(began_us, ended_us, self._replica.counters)
        gc_policy.after_turn()
        if effects.wake_us <= ended_us:
            assert self._disk is not None
            # Deferred, so that this turn's frames are sent first.
            self._loop.call_soon(self._disk.yield_gil)
            self.wake()
        else:
            self._timer.set(effects.wake_us, ended_us)

    def _follow(self, replica: Replica) -> None:
        """Bring the links, the gateway and the audit's shipping in line with the replica's state."""
        self._peers.follow()
        if replica.raft.membership is not self._membership:
            self._check_advertised(replica.raft.membership)
            self._tell_gateway()
        if replica.raft.leader_id == NO_NODE and not replica.removal.known:
            self._warn_if_leaderless()
        self._label_audit()
        if self.shipping is not None:
            self.shipping.lead(leads=replica.serving)
            replica.recorder.shipped(self.shipping.spans)

    def _wake_after_io(self) -> None:
        # The event loop runs timers before it polls sockets. After a stall, read pending input first, or a leader whose
        # heartbeats are waiting in the socket would be timed out.
        self._loop.call_soon(self.wake)

    def _carry_out(self, effects: Effects) -> None:
        assert self._disk is not None
        for job in effects.jobs:
            self._disk.submit(job)
        assert self.audit_threads is not None
        if effects.audit_jobs or effects.record_jobs:
            self.audit_threads.submit(effects)
        for asked in effects.identify_jobs:
            assert self._replica is not None
            self._identifier.submit(asked, self._replica.identifications)
        for peer, payload in effects.peer_frames:
            if self._peers.send(peer, payload):
                self.meter.to_peers.add(len(payload))
        for conn_id, payload in effects.client_frames:
            connection = self._connections.get(conn_id)
            if connection is not None:
                connection.send(payload)
                self.meter.to_clients.add(len(payload))
        for conn_id in effects.client_resumes:
            if conn_id in self._connections:
                self._connections[conn_id].want_input(True)
        for (conn_id,) in effects.client_closes:
            connection = self._connections.get(conn_id)
            if connection is not None:
                connection.close()
        for event, fields in effects.notices:
            if event == "client_refused":
                self.meter.clients_refused[str(fields["reason"])] += 1
                self.log_throttle.warn(event, **fields)
                continue
            self.meter.notice(event)
            logs.notice(log, event, fields)
            if event == "snapshot_saved" and self.runner is not None:
                self.meter.snapshot_saved(int(fields["size"]), self.runner.snapshot_took_us)
            if event == "leader":
                self._count_elections(int(fields["term"]), int(fields["leader"]))

    def _check_advertised(self, membership: Membership) -> None:
        """Warn if the membership advertises other addresses for this node, as happens with a copied data directory."""
        self._membership = membership
        if self._config.peers and (unlisted := membership.voters - self._config.peer_list.keys()):
            self.log_throttle.warn("peers_outdated", unlisted=",".join(map(str, sorted(unlisted))))
        member = membership.get(NodeId(self._config.node_id))
        if member and member != self._member and member.incarnation == self._store.incarnation:
            self._member = member
            for mismatch in mismatches(self._config, member):
                logs.event(log, "address_differs", level=logging.WARNING, **mismatch._asdict())

    def _tell_gateway(self) -> None:
        if self.gateway is None or self._replica is None:
            return
        self.gateway.update(cluster_id=self.cluster_id, draining=self.draining)
        if self._config.etcd_address:
            self.gateway.list_members(self._replica.raft.membership, self._peers.etcd_addresses)

    def _count_elections(self, term: int, leader: int) -> None:
        times = self._elections.led(time.monotonic(), term=term, leader=leader)
        if times:
            logs.event(
                log,
                "elections_repeat",
                level=logging.WARNING,
                times=times,
                minutes=round(WINDOW_S / 60),
                longest_stall_ms=self.meter.longest_stall_us // 1_000,
                election_min_ms=self._config.election_min_ms,
            )

    def _warn_if_leaderless(self) -> None:
        seconds = self._elections.no_leader(time.monotonic())
        if seconds:
            unreached = [p for p in self._peers.addresses if not self._peers.connected_to(p)]
            names = ",".join(map(str, sorted(unreached))) or "none"
            logs.event(log, "no_leader", level=logging.WARNING, seconds=seconds, unreached=names)

    @staticmethod
    def _now_us() -> int:
        # Round up: a lease must never be counted from before its request was received (L4).
        return -(-time.monotonic_ns() // 1_000)

    def _job_done(self, job: Job, result: Any) -> None:
        assert self._replica is not None
        if self._replica.job_done(job, result):
            self.wake()

    # Clients

    @property
    def replica(self) -> Replica | None:
        """Return the replica, or None while the node has no cluster."""
        return self._replica

    @property
    def stopping(self) -> bool:
        """Return whether the node is shutting down and refuses new clients."""
        return self._stopping

    def attach(self, port: ClientPort, *, is_gateway: bool = False) -> str:
        """Admit a client, or the gateway of this or another node. Return the reason for refusing it, or ""."""
        _, why = self.refusal()
        if why or self._replica is None:
            return why
        port.tag = self._next_conn_id
        self._next_conn_id += 1
        self._connections[port.tag] = port
        self.client_count += _counts(port)
        self.tokens.opened(port.tag)
        self._replica.client_opened(
            port.tag,
            port.address,
            port.principal,
            gateway=is_gateway,
            may_link=self._may_link(port.address),
            proxied=isinstance(port, Connection) and bool(port.stated_address),
        )
        return ""

    def _may_link(self, address: str) -> bool:
        """Return whether a client may be a gateway because this node identifies nobody, and trusts its network."""
        config = self._config
        is_near = not config.tls_cert or is_loopback(address.rpartition(":")[0].strip("[]"))
        return is_near and not (config.access or config.tls_client_ca)

    def refusal(self) -> tuple[str, str]:
        """Return why clients are refused now, as a metric label and a message. Both are empty if they are admitted."""
        if self._replica is None:
            return "no_cluster", "this node has no cluster yet"
        if self._stopping:
            return "stopping", "this node is being stopped"
        return "", ""

    def _unread_size(self, conn_id: int) -> int:
        connection = self._connections.get(conn_id)
        return connection.unread_size if isinstance(connection, Connection) else 0

    def client_frame(self, connection: ClientPort, payload: bytes) -> None:
        """Pass a client's frame to the replica."""
        if self._replica is not None and connection.tag and self.tokens.passes(connection, payload):
            self.meter.from_clients.add(len(payload))
            # Backpressure: stop reading from a client that has too many unanswered requests.
            wanted = self._replica.client_frame(connection.tag, payload)
            if wanted != connection.wanted:
                connection.want_input(wanted)
            if not self._turn_due and self._replica.needs_turn(payload):
                self.wake()

    def complain(self, address: str, reason: str, why: str) -> None:
        """Count and log a refused or dropped client."""
        self.meter.clients_refused[reason] += 1
        self.log_throttle.warn("client_refused", address=address, reason=reason, why=why)

    def client_disconnected(self, connection: ClientPort) -> None:
        """Forget a client's connection."""
        if self._connections.pop(connection.tag, None) is not None and self._replica is not None:
            self.client_count -= _counts(connection)
            self.tokens.closed(connection.tag)
            self._replica.client_closed(connection.tag)
            self.wake()

    # Peers

    def peer_frame(self, connection: Connection, peer: NodeId, payload: bytes) -> None:
        """Pass a peer's frame to the replica."""
        assert self._replica is not None
        self.meter.from_peers.add(len(payload))
        try:
            wants_turn = self._replica.peer_frame(peer, payload)
        except BadFrame as error:
            self.meter.peers_refused["bad_frame"] += 1
            self.log_throttle.warn("bad_peer_frame", peer=peer, why=str(error))
            connection.abort()
            return
        if wants_turn:
            self.wake()

    def audit_asked(self, connection: Connection, ask: handshake.AuditRequest) -> bool:
        """Queue the read of an audit segment part for a peer. Return whether it will be answered."""
        return self.audit_threads is not None and self.audit_threads.asked(connection, ask)

    def _label_audit(self) -> None:
        if self._label is not None and self._replica is not None:
            self._label.follow(self._replica.placement, self._now_us)

    def shard_asked(self, ask: handshake.ShardAsk) -> handshake.ShardTell:
        """Answer the leader of another shard. Raise BadFrame."""
        return handshake.ShardTell(b"") if self._shards is None else self._shards.answer(ask)

    def link_asked(self, connection: Connection, hello: bytes) -> None:
        """Take over a peer connection on which the gateway of another shard's node opens a link."""
        self._client_listener.from_member(connection, hello)

    def member_tls(self) -> ssl.SSLContext | None:
        """Return the context for connecting to a peer port."""
        return self.certificates.to_members()

    def peer_lost(self, peer: NodeId) -> None:
        """Tell the replica that a connection to or from a peer was lost."""
        if self._replica is not None:
            self._replica.link_lost(peer)
            self.wake()

    @property
    def version_max(self) -> int:
        """Return the highest version of the state machine that this build knows."""
        return max(VERSIONS)

    def peer_connected(self, peer: NodeId, version_max: int) -> None:
        """Tell the replica that a peer is connected, and the highest state machine version that it supports."""
        if self._replica is not None:
            self._replica.link_made(peer, version_max)
            self._tell_gateway()
            self.wake()

    def greeted(self, peer: NodeId, *, removed: bool) -> None:
        """Tell the replica whether a peer considers this node removed."""
        if self._replica is not None:
            self._replica.removal.greeted(peer, removed=removed)
            self.wake()

    def bootstrap(self, message: handshake.BootstrapSet) -> str:
        """Accept a first membership from `raftlock bootstrap` or a peer. Return the reason for refusing, or ""."""
        if self._stopped.is_set():
            return "the node is shutting down"
        if self._store.cluster_id is not None:
            if self._store.cluster_id != message.cluster_id:
                return f"this node already belongs to cluster {self._store.cluster_id}"
            # This value is not in the log, so nodes that were given different ones would never converge.
            if self._store.audit_full != message.audit_full:
                return f"audit_full is {self._store.audit_full} on this node, as set by the first bootstrap"
            return ""
        try:
            self._store.set_cluster(message)
            self.start_replica()
        except Exception as error:  # noqa: BLE001 - propagating it would only close the caller's connection
            # A partial bootstrap would look complete. Exit, so that the next start begins from what is on disk.
            self.fail(error)
            return f"the node failed and is shutting down: {error}"
        return ""

    # Properties

    @property
    def store(self) -> DataDir:
        """Return the data directory."""
        return self._store

    @property
    def peer_addresses(self) -> dict[NodeId, str]:
        """Return the address of every peer. Thread-safe."""
        return self._peers.addresses

    def peer_is_connected(self, peer: NodeId) -> bool:
        """Return whether the outbound connection to a peer is up."""
        return self._peers.connected_to(peer)

    @property
    def config(self) -> ServerConfig:
        """Return this node's configuration."""
        return self._config

    @property
    def cluster_id(self) -> str:
        """Return the cluster's ID, or "" while the node has none."""
        return self._store.cluster_id or ""


def _counts(port: ClientPort) -> bool:
    return isinstance(port, Connection) and not isinstance(port, GatewayConnection)
