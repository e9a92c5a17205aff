"""The wiring of one node: sockets, the disk thread and the clock around a Driver.

It owns what is impure, and decides nothing: everything that matters happens in `Driver.turn`.
"""

import asyncio
import logging
import random
import time
from typing import Any, Protocol

from raftlock.gateways.http.server import HttpServer
from raftlock.locks import VERSIONS, UnknownVersion
from raftlock.raft import Diverged, RolledBack
from raftlock.replica import handshake
from raftlock.replica.disk.jobs import Job
from raftlock.replica.effects import Effects
from raftlock.replica.replica import Replica
from raftlock.server.audit.shipped_file import ShippedFile
from raftlock.server.audit.shipper_process import Shipping, shipper_command
from raftlock.server.audit.threads import AuditThreads
from raftlock.server.config.exposure import mismatches, open_ports
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.reload import Reloader
from raftlock.server.data_dir import DataDir
from raftlock.server.election_log import WINDOW_S, Elections
from raftlock.server.log_throttle import LogThrottle
from raftlock.server.meter import Meter, TimedRunner
from raftlock.server.net.client_listener import ClientListener
from raftlock.server.net.listening import listen
from raftlock.server.net.peer_listener import PeerListener
from raftlock.server.net.peers import Peers
from raftlock.server.runtime import gc_policy
from raftlock.server.runtime.disk_thread import DiskThread
from raftlock.server.runtime.memory import memory_limit
from raftlock.server.runtime.rlimit import Descriptors, file_limit
from raftlock.server.runtime.timer import Alarm
from raftlock.telemetry import logs
from raftlock.transport.connections import Connection
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.membership import Member, Membership

log = logging.getLogger("raftlock.node")

HAND_OVER_S = 1.0
"""A node that stops waits so long for another one to lead."""


class ClientPort(Protocol):
    """What a client's conversation with this node goes through: a socket, or an HTTP request's lane."""

    tag: int
    address: str
    principal: str
    """Who the client is, by the certificate that it had to show; empty where none is asked for."""
    wanted: bool
    """Whether more requests are welcome, as it was told last."""

    def send(self, payload: bytes) -> None:
        """Take one payload for the client."""

    def close(self) -> None:
        """End the conversation after what was sent."""

    def want_input(self, wanted: bool) -> None:
        """Learn whether more requests are welcome."""


class Node:
    """One running node. Create it in a running loop; `run` returns when it has stopped."""

    def __init__(self, config: ServerConfig, store: DataDir) -> None:
        self._config = config
        self._store = store
        self.reloader = Reloader(config, wake=self.wake)
        self.certificates = self.reloader.certificates
        self._loop = asyncio.get_running_loop()
        self._rng = random.Random()
        self._replica: Replica | None = None
        self._disk: DiskThread[Job] | None = None
        self.audit_threads: AuditThreads | None = None
        self._failure: BaseException | None = None
        self._stopped = asyncio.Event()
        self._stopping = False
        self._turn_due = False
        self._alarm = Alarm(self._loop, clock=self._now_us, due=self._read_first)
        self._connections: dict[int, ClientPort] = {}
        # A result meant for a connection of an earlier life of this process finds none: ids start anywhere.
        self._next_conn_id = self._rng.randrange(1, 1 << 50)
        self.descriptors = Descriptors(files=file_limit(), tls=bool(config.tls_cert))
        self.log_throttle = LogThrottle()
        self._peers = Peers(self, store, jitter=self._rng.random)
        self._peer_listener = PeerListener(self, store, self._peers)
        self._client_listener = ClientListener(self)
        self.meter = Meter()
        self._elections = Elections()
        self._membership: Membership | None = None
        self._member: Member | None = None
        """The membership, and this node's entry in it, when its addresses were last checked."""
        self.runner: TimedRunner | None = None
        self._http = HttpServer(self) if config.http == "on" else None
        self.shipping: Shipping | None = None
        if config.audit_tier:
            self.shipping = Shipping(shipper_command(config), ShippedFile(config))

    # life

    async def run(self) -> None:
        """Serve until `stop` is called or the disk fails. Raise what ended it, if that was an error."""
        peer_server = await listen(
            "peer_address",
            *self._config.listeners["peer_address"],
            self._peer_listener.incoming,
            tls=self.certificates.for_members,
            refused=self._peer_listener.without_tls,
        )
        client_server = await listen(
            "client_address",
            *self._config.listeners["client_address"],
            self._client_listener.incoming,
            tls=self.certificates.for_clients,
            refused=self._client_listener.without_tls,
        )
        try:
            self.reloader.start()
            if self._http is not None:
                await self._http.start()
            logs.event(
                log,
                "listening",
                client=self._config.client_address,
                peer=self._config.peer_address,
                http=self._config.http_address if self._http is not None else "off",
                tls="on" if self._config.tls_cert else "off",
            )
            if ports := open_ports(self._config):
                logs.event(log, "insecure", level=logging.WARNING, ports=",".join(ports))
            if self._store.cluster_id is None:
                logs.event(log, "waiting", why="no_cluster", incarnation=self._store.incarnation)
            elif self._replica is None:
                # A bootstrap may have come since the peers' port is open, and has started the replica then.
                self.start_driver()
            await self._stopped.wait()
        finally:
            client_server.close()
            peer_server.close()
            self.reloader.stop()
            self.meter.stop()
            if self.shipping is not None:
                self.shipping.stop()
            if self._http is not None:
                await self._http.stop()
            await self._peers.stop()
            self._peer_listener.close()
            if self._disk is not None and self._failure is None:
                self._disk.stop()
            if self.audit_threads is not None:
                self.audit_threads.stop(finish=self._failure is None)
            self._store.close()
        if self._failure is not None:
            raise self._failure

    def start_driver(self) -> None:
        """Begin to take part in the cluster that the store knows."""
        self._replica = self._store.make_driver(
            self._config, now_us=self._now_us(), rng=self._rng, memory_size=memory_limit()
        )
        self._replica.reaches = self._peers.can_ask
        self.reloader.attach(self._replica)
        self.runner = TimedRunner(self._store.store)
        self._disk = DiskThread(
            self.runner, name="raftlock-disk", done=self._job_done, failed=self.fail
        )
        self._disk.start()
        self.audit_threads = AuditThreads(self, self._replica)
        self.audit_threads.start()
        if self.shipping is not None:
            self.shipping.start()
        self._peers.follow()
        gc_policy.begin(self._loop)
        self.meter.watch(self._loop)
        self.wake()

    def fail(self, error: BaseException) -> None:
        """End the process for an error that nothing may follow (decision 12, style: a bug)."""
        if self._failure is None:
            self._failure = error
        self._stopped.set()

    async def stop(self) -> None:
        """Hand leadership over, say goodbye, and let `run` return."""
        if self._stopping:
            return
        self._stopping = True
        try:
            await self._leave()
        finally:
            # Also after a bug: the next signal would change nothing, and the node lets nobody in any more.
            self._stopped.set()

    async def _leave(self) -> None:
        replica = self._replica
        if replica is not None:
            until = self._loop.time() + HAND_OVER_S
            if replica.hand_over(self._now_us()):
                self.wake()
                # Leadership ends in a turn of the replica, which tells nobody: it is looked at now and then.
                while replica.is_leader and self._loop.time() < until:  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            if self._http is not None:
                await self._http.withdraw()
            replica.stop()
            self._turn()
        for connection in list(self._connections.values()):
            connection.close()

    # turns

    def wake(self) -> None:
        """Take a turn when the input that is ready has been read."""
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
        except Exception as error:  # noqa: BLE001 - a bug: the process ends, and does not go on without half of a turn
            logs.event(log, "failed", level=logging.ERROR, error=repr(error), exc_info=True)
            self.fail(error)
            return
        liar = self._replica.raft.contradicted_by
        if liar != NO_NODE:
            self._replica.raft.contradicted_by = NO_NODE
            why = "its message contradicts what this node knows about the current term"
            self.log_throttle.say("bad_peer_frame", peer=liar, why=why)
            self._peers.hang_up(liar)
        self._peers.follow()
        if self._replica.raft.membership is not self._membership:
            self._check_advertised(self._replica.raft.membership)
        if self._replica.raft.leader_id == NO_NODE and not self._replica.removal.known:
            self._say_none_leads()
        if self.shipping is not None:
            self.shipping.lead(leads=self._replica.serving)
            self._replica.recorder.shipped(self.shipping.spans)
        ended_us = self._now_us()
        self.meter.turn(began_us, ended_us, self._replica.counters)
        gc_policy.after_turn()
        if effects.wake_us <= ended_us:
            assert self._disk is not None
            # Not here and now: this turn's frames leave first.
            self._loop.call_soon(self._disk.give_way)
            self.wake()
        else:
            self._alarm.set(effects.wake_us, ended_us)

    def _read_first(self) -> None:
        # The loop runs timers before it looks at the sockets. After a stall, what has come meanwhile is read first: a
        # leader that was heard must not be taken for a lost one (decision 17).
        self._loop.call_soon(self.wake)

    def _carry_out(self, effects: Effects) -> None:
        assert self._disk is not None
        for job in effects.jobs:
            self._disk.submit(job)
        assert self.audit_threads is not None
        self.audit_threads.submit(effects)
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
                self.log_throttle.say(event, **fields)
                continue
            self.meter.notice(event)
            logs.notice(log, event, fields)
            if event == "snapshot_saved" and self.runner is not None:
                self.meter.snapshot_saved(int(fields["size"]), self.runner.snapshot_took_us)
            if event == "leader":
                self._count_elections(int(fields["term"]), int(fields["leader"]))

    def _check_advertised(self, membership: Membership) -> None:
        """Warn if the cluster sends clients or members elsewhere, as a copy of a data directory does."""
        self._membership = membership
        member = membership.get(NodeId(self._config.node_id))
        if member and member != self._member and member.incarnation == self._store.incarnation:
            self._member = member
            for mismatch in mismatches(self._config, member):
                logs.event(log, "address_differs", level=logging.WARNING, **mismatch._asdict())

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

    def _say_none_leads(self) -> None:
        seconds = self._elections.none_leads(time.monotonic())
        if seconds:
            unreached = [p for p in self._peers.addresses if not self._peers.connected_to(p)]
            names = ",".join(map(str, sorted(unreached))) or "none"
            logs.event(log, "no_leader", level=logging.WARNING, seconds=seconds, unreached=names)

    @staticmethod
    def _now_us() -> int:
        # Rounded up: a receipt may never be before the clock's own reading (L4).
        return -(-time.monotonic_ns() // 1_000)

    def _job_done(self, job: Job, result: Any) -> None:
        assert self._replica is not None
        if self._replica.job_done(job, result):
            self.wake()

    # clients

    @property
    def replica(self) -> Replica | None:
        """Return the replica, or None while the node has no cluster."""
        return self._replica

    @property
    def stopping(self) -> bool:
        """Return whether the node lets nobody in any more, because it is being stopped."""
        return self._stopping

    def attach(self, port: ClientPort) -> str:
        """Let a client in. Return why not, or empty text."""
        _, why = self.unwelcome()
        if why or self._replica is None:
            return why
        port.tag = self._next_conn_id
        self._next_conn_id += 1
        self._connections[port.tag] = port
        self._count(port, 1)
        self._replica.client_opened(port.tag, port.address, port.principal)
        return ""

    def _count(self, port: ClientPort, change: int) -> None:
        if isinstance(port, Connection):
            self.descriptors.clients += change
        else:
            self.descriptors.http_requests += change

    def unwelcome(self) -> tuple[str, str]:
        """Return why no client is let in now: the reason that is counted, and the same in words. Empty if one is."""
        if self._replica is None:
            return "no_cluster", "this node has no cluster yet"
        if self._stopping:
            return "stopping", "this node is being stopped"
        return "", ""

    def make_room_for_client(self) -> bool:
        """Return whether the client port may have one more connection. Close an idle one of HTTP if that is needed."""
        if self.descriptors.clients >= self.descriptors.clients_max:
            return False
        return not self.descriptors.all_in_use or (self._http is not None and self._http.evict())

    def client_frame(self, connection: ClientPort, payload: bytes) -> None:
        """Take a client's frame."""
        if self._replica is not None and connection.tag:
            self.meter.from_clients.add(len(payload))
            # Nothing more is read from one with too much without an answer (decision 16).
            wanted = self._replica.client_frame(connection.tag, payload)
            if wanted != connection.wanted:
                connection.want_input(wanted)
            if not self._turn_due and self._replica.ticks.is_worth_turn(payload):
                self.wake()

    def complain(self, address: str, reason: str, why: str) -> None:
        """Count and log that a client is turned away or given up."""
        self.meter.clients_refused[reason] += 1
        self.log_throttle.say("client_refused", address=address, reason=reason, why=why)

    def client_disconnected(self, connection: ClientPort) -> None:
        """Forget a client's connection."""
        if self._connections.pop(connection.tag, None) is not None and self._replica is not None:
            self._count(connection, -1)
            self._replica.client_closed(connection.tag)
            self.wake()

    # peers

    def peer_frame(self, connection: Connection, peer: NodeId, payload: bytes) -> None:
        """Take a member's frame."""
        assert self._replica is not None
        self.meter.from_peers.add(len(payload))
        try:
            wants_turn = self._replica.peer_frame(peer, payload)
        except BadFrame as error:
            self.meter.peers_refused["bad_frame"] += 1
            self.log_throttle.say("bad_peer_frame", peer=peer, why=str(error))
            connection.abort()
            return
        if wants_turn:
            self.wake()

    def audit_asked(self, connection: Connection, ask: handshake.AuditAsk) -> bool:
        """Have a part of the audit read for a member. Return whether it will be answered."""
        return self.audit_threads is not None and self.audit_threads.asked(connection, ask)

    def peer_lost(self, peer: NodeId) -> None:
        """Learn that a link with a member is gone."""
        if self._replica is not None:
            self._replica.link_lost(peer)
            self.wake()

    @property
    def version_max(self) -> int:
        """Return the highest version of the state machine that this build knows."""
        return max(VERSIONS)

    def peer_said(self, peer: NodeId, version_max: int) -> None:
        """Learn by a member's hello that a link with it stands, and which version of the state machine it knows."""
        if self._replica is not None:
            self._replica.link_made(peer, version_max)
            self.wake()

    def greeted(self, peer: NodeId, *, removed: bool) -> None:
        """Learn how a member answered our call."""
        if self._replica is not None:
            self._replica.removal.greeted(peer, removed=removed)
            self.wake()

    def bootstrap(self, message: handshake.BootstrapSet) -> str:
        """Take a first membership, from the command or from a member. Return why not, or empty text."""
        if self._stopped.is_set():
            return "the node is shutting down"
        if self._store.cluster_id is not None:
            if self._store.cluster_id != message.cluster_id:
                return f"this node already belongs to cluster {self._store.cluster_id}"
            # No log settles it: nodes that were told differently would stay so.
            if self._store.audit_full != message.audit_full:
                return f"audit_full is {self._store.audit_full} on this node, as set by the first bootstrap"
            return ""
        try:
            self._store.set_cluster(message)
            self.start_driver()
        except Exception as error:  # noqa: BLE001 - raised on, it would only close the caller's connection
            # Half of a bootstrap would look like a whole one: the node ends, and begins anew with what the disk has.
            self.fail(error)
            return f"the node failed and is shutting down: {error}"
        return ""

    # for HTTP and metrics

    @property
    def store(self) -> DataDir:
        """Return who this node is."""
        return self._store

    @property
    def connection_count(self) -> int:
        """Return how many clients are attached."""
        return len(self._connections)

    @property
    def peer_addresses(self) -> dict[NodeId, str]:
        """Return the other members and where they listen. Any thread may ask."""
        return self._peers.addresses

    def peer_is_connected(self, peer: NodeId) -> bool:
        """Return whether our link to a member is up."""
        return self._peers.connected_to(peer)

    @property
    def config(self) -> ServerConfig:
        """Return this node's configuration."""
        return self._config
