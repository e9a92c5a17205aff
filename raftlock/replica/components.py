"""Builds the components of a replica, and connects them."""

from collections import deque
from collections.abc import Callable
from functools import partial

from raftlock.locks import LockTable, Placement
from raftlock.raft import Raft, Role, quorum_value
from raftlock.replica import peer_messages
from raftlock.replica.admission.admission import Admission
from raftlock.replica.admission.budget import Budget
from raftlock.replica.admission.checks import Checks
from raftlock.replica.admission.enforcement import Enforcement
from raftlock.replica.admission.forwarding import Forwarder
from raftlock.replica.admission.identify import Identifications
from raftlock.replica.admission.inbox import Inbox
from raftlock.replica.admission.local import LocalRequests
from raftlock.replica.admission.refusal_counts import RefusalCounts
from raftlock.replica.admission.top import TopQueries
from raftlock.replica.apply.applier import Applier
from raftlock.replica.apply.completions import Completions
from raftlock.replica.apply.maintenance import Maintenance
from raftlock.replica.audit.queries import AuditQueries
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.consensus import Consensus
from raftlock.replica.details import details
from raftlock.replica.disk.commit_notes import CommitNotes
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects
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
from raftlock.replica.sampler import Sampler
from raftlock.replica.scheduler import Scheduler
from raftlock.replica.shards import placement_of
from raftlock.replica.status import ReplicaStatus
from raftlock.replica.watches.cut_off import CutOff
from raftlock.replica.watches.keys.prompt_commits import PromptCommits
from raftlock.replica.watches.keys.watches import KeyWatches
from raftlock.replica.watches.watches import Watches
from raftlock.telemetry.counters import Counters
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import NO_NODE, Index, NodeId
from raftlock_wire.membership import Membership


class Components:
    """A replica's parts, and the state that is derived from several of them."""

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
        self._revoked: deque[ClientConnection] = deque()
        """Connections whose key the access file no longer lists, and that are yet to be closed."""
        self.status = ReplicaStatus(self)
        self._build_storage(applied, membership)
        self._build_leader()
        self._build_members(version_max=max(table.versions))
        self._build_apply(table, applied.index if applied is not None else Index(0))
        self.sampler = Sampler(self._scheduler, self)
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
        inbox = Inbox()
        self.quotas = Enforcement(scheduler, self.applier, self.clock, inbox.tenants)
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
        top = TopQueries(scheduler, self.applier, self.quotas)
        self.leadership.answer_top = top.answer
        checks = Checks(
            configured=config.placement,
            applier=self.applier,
            confirmation=self.confirmation,
            clients=self.clients,
            budget=budget,
            quotas=self.quotas,
            top=top,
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
            access=lambda: self.clients.access,
            details=partial(details, self, self.sampler.samples),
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
            versions=self.versions,
            effects=effects,
            counters=self.counters,
        )
        self.admission = Admission(
            scheduler,
            view=self,
            inbox=inbox,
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
            versions=self.versions,
            clients=self.clients,
            admission=self.admission,
            on_new_leader=(
                self.removal.leader_known,
                self.transfers.wake,
                self.key_watches.wake,
                self.audit_copies.wake,
            ),
            effects=self._effects,
        )
        self._peers = PeerInput(
            self._scheduler,
            raft=self.raft,
            applier=self.applier,
            leadership=self.leadership,
            handlers={
                peer_messages.FORWARD: self.admission.forwarded,
                peer_messages.FORWARD_LINK: partial(self.admission.forwarded, of_links=True),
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
    def led_us(self) -> int:
        """Return when a majority last answered this node as its serving leader, or 0."""
        answered_us = self._peers.answered_us
        own = {self.config.node_id: max(answered_us.values(), default=0)}
        return quorum_value(self.raft.membership.voters, answered_us | own)

    @property
    def leader_id(self) -> NodeId:
        """Return the leader as reported to clients: NO_NODE if it is unknown or unreachable."""
        return self._reachable_leader()

    def _reachable_leader(self) -> NodeId:
        leader = self.raft.leader_id
        return leader if leader == self.config.node_id or self.reaches(leader) else NO_NODE
