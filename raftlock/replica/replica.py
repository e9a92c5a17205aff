"""The core of a node: Raft, the lock table and the components that connect them.

A replica has no socket, thread, file or clock. The caller passes input to its methods, then calls
`turn` with the current time and carries out the returned `Effects`. A *turn* is one such call: an
iteration of the server's event loop, or a step of the simulator.

Input wakes the task that handles it, and that task wakes others. `Stage` gives their order.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from raftlock.locks import LockTable, Placement
from raftlock.raft import Raft, Role
from raftlock.replica import peer_messages
from raftlock.replica.access.authorization import Access
from raftlock.replica.admission.admission import Admission
from raftlock.replica.admission.budget import Budget
from raftlock.replica.admission.checks import Checks
from raftlock.replica.admission.enforcement import Enforcement
from raftlock.replica.admission.forwarding import Forwarder
from raftlock.replica.admission.identify import Identifications
from raftlock.replica.admission.local import LocalRequests
from raftlock.replica.admission.refusal_counts import RefusalCounts
from raftlock.replica.apply.applier import Applier
from raftlock.replica.apply.completions import Completions
from raftlock.replica.apply.maintenance import Maintenance
from raftlock.replica.audit.queries import AuditQueries
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.clients.connections import UNKNOWN_KEY, Clients
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.consensus import Consensus
from raftlock.replica.disk.commit_notes import CommitNotes
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.jobs.audit import AuditJob
from raftlock.replica.jobs.disk import Job, NoteCommitJob, WriteJob
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.members.audit_copies import AuditCopies
from raftlock.replica.members.confirmation import Confirmation
from raftlock.replica.members.membership import Members
from raftlock.replica.members.removal import Removal
from raftlock.replica.members.slow_disk import DiskGuard
from raftlock.replica.members.stalls import Stalls
from raftlock.replica.members.transfers import Transfers
from raftlock.replica.members.upgrades import Upgrades
from raftlock.replica.members.versions import MemberVersions
from raftlock.replica.peers import PeerInput
from raftlock.replica.scheduler import Scheduler
from raftlock.replica.shards import placement_of
from raftlock.replica.status import ReplicaStatus
from raftlock.replica.watches.cut_off import CutOff
from raftlock.replica.watches.keys.prompt_commits import PromptCommits
from raftlock.replica.watches.keys.watches import KeyWatches
from raftlock.replica.watches.watches import Watches
from raftlock.telemetry.counters import Counters
from raftlock_wire.codec import array_header, pack
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import NO_NODE, Index, NodeId
from raftlock_wire.membership import Membership
from raftlock_wire.requests import KeepAlive

CLOSED_AT_ONCE = 1_000
"""Connections closed per turn after an access file revokes their keys.

Closing thousands at once could stall the node for longer than an election timeout.
"""
PUT_OFF_SIZE = 16 << 10
"""Once this many bytes of frames are queued, they get a turn even if all are keep-alives."""
_KEEP_ALIVE_HEAD = array_header(1) + array_header(3) + pack(KeepAlive.code)
"""The first bytes of a frame that holds nothing but one keep-alive."""


class Replica:
    """The deterministic state machine of one node."""

    def __init__(
        self,
        *,
        config: ReplicaConfig,
        raft: Raft,
        table: LockTable,
        applied: SnapshotMeta | None,
        membership: Membership,
        counters: Counters | None = None,
    ) -> None:
        self.config = config
        self.counters = counters
        """None disables metrics."""
        self.raft = raft
        self.clock = LeaseClock()
        self.reaches: Callable[[NodeId], bool] = lambda _: True
        """Whether links to a member work in both directions.

        A leader can be heard and yet be unreachable.
        """
        self._effects = Effects()
        self._scheduler = Scheduler()
        self._revoked: deque[int] = deque()
        """Connections whose key the access file no longer lists, and that are yet to be closed."""
        self.status = ReplicaStatus(self)
        self._build_storage(applied, membership)
        self._build_leader()
        self._build_members(version_max=max(table.versions))
        self._build_apply(table, applied.index if applied is not None else Index(0))
        self._build_admission()
        self._build_consensus()

    # The components, from the lowest layer up

    def _build_storage(self, applied: SnapshotMeta | None, membership: Membership) -> None:
        config, scheduler, effects = self.config, self._scheduler, self._effects
        self.log_writer = LogWriter(scheduler, effects)
        self._commit_notes = CommitNotes(scheduler, raft=self.raft, effects=effects)
        self.recorder = AuditRecorder(
            on=config.audit, ships=config.audit_ships, at_limit=config.audit_full
        )
        self.snapshots = Snapshots(
            log_size_max=config.snapshot_log_size,
            membership=membership,
            recorder=self.recorder,
            effects=effects,
            newest=applied,
            node_id=config.node_id,
            peers=self.raft.peer_views,
        )

    def _build_leader(self) -> None:
        config, scheduler, effects = self.config, self._scheduler, self._effects
        self.outbox = Outbox(scheduler, effects, leader=self._reachable_leader)
        self.clients = Clients(
            scheduler,
            node_id=config.node_id,
            cluster_id=config.cluster_id,
            outbox=self.outbox,
            effects=effects,
        )
        self.leadership = Leadership(
            scheduler,
            config=config,
            table=self._table,
            clock=self.clock,
            outbox=self.outbox,
            counters=self.counters,
        )
        self.proposer = Proposer(
            scheduler,
            raft=self.raft,
            leadership=self.leadership,
            log_writer=self.log_writer,
            table=self._table,
            clock=self.clock,
            handled_until_us=self._handled_until_us,
            check_every_us=config.check_every_us,
            counters=self.counters,
        )

    def _build_members(self, version_max: int) -> None:
        config, scheduler, raft, effects = self.config, self._scheduler, self.raft, self._effects
        self.versions = MemberVersions(node_id=config.node_id, version_max=version_max)
        self.removal = Removal(raft=raft, effects=effects, incarnation=config.incarnation)
        self.confirmation = Confirmation(
            config=config, raft=raft, versions=self.versions, effects=effects
        )
        self._upgrades = Upgrades(
            scheduler,
            config=config,
            raft=raft,
            leadership=self.leadership,
            versions=self.versions,
            table=self._table,
            effects=effects,
        )
        self.transfers = Transfers(
            scheduler,
            config=config,
            raft=raft,
            leadership=self.leadership,
            clients=self.clients,
            effects=effects,
            could_lead=self.status.could_lead,
            clock=self.clock,
        )
        self.audit_copies = AuditCopies(
            scheduler,
            node_id=config.node_id,
            raft=raft,
            recorder=self.recorder,
            versions=self.versions,
            effects=effects,
        )
        self.members = Members(
            scheduler,
            config=config,
            raft=raft,
            leadership=self.leadership,
            table=self._table,
            clock=self.clock,
            transfers=self.transfers,
            confirmation=self.confirmation,
            audit_copies=self.audit_copies,
            effects=effects,
            activity=() if self.counters is None else self.counters.activity,
        )
        self.disk_guard = DiskGuard(
            scheduler,
            raft=raft,
            log_writer=self.log_writer,
            proposer=self.proposer,
            effects=effects,
            stuck_us=config.election_min_us,
        )
        Stalls(
            scheduler, raft=raft, disk_guard=self.disk_guard, election_min_us=config.election_min_us
        )

    def _build_apply(self, table: LockTable, applied_index: Index) -> None:
        config, scheduler, raft, effects = self.config, self._scheduler, self.raft, self._effects
        self.applier = applier = Applier(
            scheduler,
            table=table,
            applied_index=applied_index,
            raft=raft,
            clock=self.clock,
            proposer=self.proposer,
            log_writer=self.log_writer,
            leadership=self.leadership,
            members=self.members,
            snapshots=self.snapshots,
            recorder=self.recorder,
            effects=effects,
            counters=self.counters,
        )
        self._maintenance = Maintenance(
            scheduler,
            raft=raft,
            applier=applier,
            leadership=self.leadership,
            snapshots=self.snapshots,
            recorder=self.recorder,
            clock=self.clock,
            effects=effects,
        )
        self._completions = Completions(
            scheduler,
            raft=raft,
            log_writer=self.log_writer,
            applier=applier,
            maintenance=self._maintenance,
            recorder=self.recorder,
            audit_copies=self.audit_copies,
            snapshots=self.snapshots,
            effects=effects,
        )
        cut_off = CutOff(
            election_min_us=config.election_min_us, applier=applier, leadership=self.leadership
        )
        self.watches = Watches(
            scheduler,
            config=config,
            applier=applier,
            cut_off=cut_off,
            clients=self.clients,
            outbox=self.outbox,
            counters=self.counters,
        )
        self._prompt_commits = PromptCommits(scheduler, raft=raft, applier=applier, effects=effects)
        self.key_watches = KeyWatches(
            scheduler,
            applier=applier,
            cut_off=cut_off,
            prompt_commits=self._prompt_commits,
            clients=self.clients,
            outbox=self.outbox,
            counters=self.counters,
        )

    def _build_admission(self) -> None:
        config, scheduler, effects = self.config, self._scheduler, self._effects
        self.refusals = RefusalCounts(
            scheduler,
            node_id=config.node_id,
            raft=self.raft,
            leadership=self.leadership,
            log_writer=self.log_writer,
            clock=self.clock,
            outbox=self.outbox,
            effects=effects,
            counters=self.counters,
        )
        self.quotas = Enforcement(scheduler, self.applier, self.clock)
        self.audit_queries = AuditQueries(
            scheduler,
            table=self._table,
            clients=self.clients,
            outbox=self.outbox,
            effects=effects,
            counters=self.counters,
        )
        self.identifications = Identifications(
            outbox=self.outbox, effects=effects, counters=self.counters
        )
        budget = Budget(
            leadership=self.leadership,
            log_writer=self.log_writer,
            recorder=self.recorder,
            applier=self.applier,
        )
        checks = Checks(
            configured=config.placement,
            applier=self.applier,
            confirmation=self.confirmation,
            clients=self.clients,
            budget=budget,
            quotas=self.quotas,
            refusals=self.refusals,
        )
        local = LocalRequests(
            applier=self.applier,
            leadership=self.leadership,
            audit_queries=self.audit_queries,
            identifications=self.identifications,
            watches=self.watches,
            key_watches=self.key_watches,
            status=self.status.report,
            outbox=self.outbox,
            refusals=self.refusals,
            counters=self.counters,
        )
        forwarder = Forwarder(
            scheduler,
            node_id=config.node_id,
            leader=self._reachable_leader,
            clients=self.clients,
            routes=self.leadership.routes,
            effects=effects,
            counters=self.counters,
        )
        self.admission = Admission(
            scheduler,
            view=self,
            clients=self.clients,
            checks=checks,
            local=local,
            forwarder=forwarder,
            refusals=self.refusals,
            outbox=self.outbox,
            effects=effects,
        )

    def _build_consensus(self) -> None:
        Consensus(
            self._scheduler,
            config=self.config,
            raft=self.raft,
            clock=self.clock,
            log_writer=self.log_writer,
            completions=self._completions,
            applier=self.applier,
            leadership=self.leadership,
            proposer=self.proposer,
            members=self.members,
            upgrades=self._upgrades,
            admission=self.admission,
            on_new_leader=(
                self.removal.leader_known,
                self.key_watches.wake,
                self.audit_copies.wake,
            ),
            effects=self._effects,
        )
        self._peers = PeerInput(
            self._scheduler,
            raft=self.raft,
            applier=self.applier,
            handlers={
                peer_messages.FORWARD: self.admission.forwarded,
                peer_messages.FORWARD_RESULT: self.clients.results,
                peer_messages.FORWARD_CLOSED: self.admission.closed_behind,
                peer_messages.REFUSALS: self.refusals.reported,
                peer_messages.MEMORY: self._upgrades.memory_reported,
                peer_messages.WATCHES_KEYS: self._prompt_commits.asked,
                peer_messages.TRANSFER_STATE: self.transfers.received,
                peer_messages.CONFIRMED: self.confirmation.received,
                peer_messages.AUDIT_NEEDS: self.audit_copies.received,
            },
            on_lost=(self.admission.peer_lost, self.transfers.forget, self.audit_copies.forget),
        )

    def _table(self) -> LockTable:
        return self.applier.table

    def _handled_until_us(self, stamp_us: int) -> int:
        """Return the time up to which leases may expire. During a pause, any node may hold a renewal (L3)."""
        return min(self.admission.handled_until_us(stamp_us), self.transfers.began_us or stamp_us)

    # The turn

    def turn(self, now_us: int, wall_us: int) -> Effects:
        """Handle the buffered input and whatever is due, and return the effects.

        `now_us` is monotonic time, and must have been read after the last input arrived (L4).
        """
        self.clock.read(now_us, wall_us)
        if self.counters is not None:
            self.counters.now_us = now_us
        wake_us = self._scheduler.run(now_us)
        return self._effects.take(wake_us)

    # Input, buffered until the next turn

    def client_opened(
        self,
        conn_id: int,
        address: str,
        principal: str = "",
        *,
        gateway: bool = False,
        proxied: bool = False,
    ) -> None:
        """Register a new client connection. Connection ids are never reused.

        Only a connection of the etcd `gateway` may send key requests.
        """
        self.clients.opened(conn_id, address, principal, gateway=gateway, proxied=proxied)

    def allow(self, access: Access) -> bool:
        """Apply a new access file, and close the connections whose key it no longer lists.

        Return True if more remain to be closed, in which case the caller must call again.
        """
        if access is not self.clients.access or not self._revoked:
            self._revoked = deque(origin.conn_id for origin in self.clients.allow(access))
            self.quotas.configure(access.quotas)
            self.watches.rights_changed()
            self.key_watches.rights_changed()
        for _ in range(min(CLOSED_AT_ONCE, len(self._revoked))):
            self.close_client(self._revoked.popleft(), "refused", UNKNOWN_KEY, "access_key")
        return bool(self._revoked)

    def close_client(self, conn_id: int, code: str, text: str, reason: str) -> None:
        """Say goodbye to a client, and drop its queued frames. `reason` is counted and logged."""
        if (origin := self.clients.local.get(conn_id)) is not None:
            self.admission.close(origin, code, text, reason)

    def client_closed(self, conn_id: int) -> None:
        """Handle the closing of a client connection."""
        self.admission.closed(conn_id)

    def client_frame(self, conn_id: int, payload: bytes) -> bool:
        """Queue a client's frame. Return False if the caller must pause reading the connection."""
        return self.admission.frame(conn_id, payload)

    def needs_turn(self, payload: bytes) -> bool:
        """Return whether a client frame that has just arrived needs a turn now.

        A keep-alive that would wait for the next heartbeat anyway does not. That cannot expire a
        lease early, because a turn handles its input before it checks deadlines (L3).
        """
        return not (
            payload.startswith(_KEEP_ALIVE_HEAD)
            and self.proposer.had_round_lately
            and self.admission.inbox.size < PUT_OFF_SIZE
        )

    def peer_frame(self, peer: NodeId, payload: bytes) -> bool:
        """Queue a peer's frame, and return whether it needs a turn now.

        Raise BadFrame if it is malformed; the caller then closes the link.
        """
        message = peer_messages.decode(payload)
        self._peers.add(peer, message)
        if isinstance(message, tuple):
            return True
        return not self.raft.is_redundant(peer, message) or peer in self._prompt_commits.untold

    def link_made(self, peer: NodeId, version_max: int) -> None:
        """Register a new peer link, and the newest state machine version that the peer supports."""
        self.versions.announced(peer, version_max)
        self._peers.link_made()
        self.confirmation.link_made(peer)
        if self.config.memory_size:
            self.log_writer.send(
                PeerFrame(peer, peer_messages.encode_memory(self.config.memory_size)), 0
            )

    def link_lost(self, peer: NodeId) -> None:
        """Handle the close or reset of a link to or from a peer.

        If the peer is the leader, this starts an election without waiting for the timeout.
        """
        self.versions.lost(peer)
        self._peers.add(peer, None)

    def job_done(self, job: Job, result: Any) -> bool:
        """Queue the result of a disk job, and return whether it needs a turn now.

        Jobs must complete in the order in which they were issued.
        """
        if isinstance(job, NoteCommitJob):
            self._commit_notes.written()
            return False
        self._completions.add(job, result)
        if not isinstance(job, WriteJob) or result.is_behind:
            return True
        # Under light load, nothing waits for a leader's write. The entry commits only when a
        # follower acknowledges it, and that message brings a turn anyway.
        return (
            self.raft.waits_for_own_disk
            or self.log_writer.is_waited_for
            or self.proposer.waits_for_log
        )

    def audit_job_done(self, job: AuditJob, result: Any) -> None:
        """Queue the result of an audit job.

        Jobs must complete in the order in which they were issued.
        """
        self._completions.add_audit(job, result)

    # State

    @property
    def table(self) -> LockTable:
        """Return the lock table, as of `applied_index`."""
        return self.applier.table

    @property
    def applied_index(self) -> Index:
        """Return the index of the last applied entry."""
        return self.applier.applied_index

    @property
    def wants_audit_jobs(self) -> bool:
        """Return whether apply or a snapshot may be waiting for the audit thread."""
        return len(self.applier) > 0 or self.recorder.awaits_checkpoint

    @property
    def is_leader(self) -> bool:
        """Return whether this node is the Raft leader."""
        return self.raft.role is Role.LEADER

    @property
    def placement(self) -> Placement | None:
        """Return the cluster's place in its set of shards, or None if it is not sharded."""
        return placement_of(self.applier.table, self.config.placement)

    @property
    def is_unconfirmed(self) -> bool:
        """Return whether this shard is in a set, but may have been replaced (S4)."""
        placement = self.placement
        return placement is not None and placement.serves and not self.confirmation.is_confirmed

    @property
    def serving(self) -> bool:
        """Return whether this node is the leader and has applied an entry of its own term (L5)."""
        return self.leadership.serving

    @property
    def ready(self) -> bool:
        """Return whether this node can serve requests, itself or by forwarding them to a leader."""
        follows = not self.is_leader and self.leader_id != NO_NODE and not self.removal.known
        return self.serving or follows

    @property
    def leader_id(self) -> NodeId:
        """Return the leader as reported to clients: NO_NODE if it is unknown or unreachable."""
        return self._reachable_leader()

    def _reachable_leader(self) -> NodeId:
        leader = self.raft.leader_id
        return leader if leader == self.config.node_id or self.reaches(leader) else NO_NODE

    # Shutdown

    def stop(self) -> None:
        """Close all client connections, and flush the audit log and the commit index."""
        self.watches.stop()
        for origin in list(self.clients.local.values()):
            self.admission.close(origin, "stopping", "this node is being stopped")
        self.recorder.show()
        self._commit_notes.write()
        self._maintenance.wake()
