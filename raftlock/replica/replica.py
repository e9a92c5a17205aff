"""The core of a node: Raft, the lock table and the components that connect them.

A replica has no socket, thread, file or clock. The caller passes input to its methods, then calls
`turn` with the current time and carries out the returned `Effects`. A *turn* is one such call: an
iteration of the server's event loop, or a step of the simulator.

The order within a turn matters. The clock is read after the last input, and input is handled before
the timers that it could reset, so that a heartbeat or renewal that has arrived wins against its
timeout:

1. completed disk jobs, then peer messages, then Raft's timers;
2. client requests (`Admission`);
3. expired leases (`Leadership`) and the next proposal (`Proposer`);
4. Raft's output: log writes (`LogWriter`), messages and committed entries (`Applier`);
5. background work, if the turn is a tick (`Ticks`), the events of watches (`Watches`,
   `KeyWatches`), and the answers to clients.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from raftlock.locks import LockTable, Placement
from raftlock.raft import AppendEntries, Message, Raft, Ready, Role
from raftlock.replica import peer_messages
from raftlock.replica.access.authorization import Access
from raftlock.replica.admission.admission import Admission
from raftlock.replica.admission.refusal_counts import RefusalCounts
from raftlock.replica.apply.applier import Applier
from raftlock.replica.apply.completions import Completions
from raftlock.replica.apply.maintenance import Maintenance
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.clients.connections import UNKNOWN_KEY, Clients
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.disk.commit_notes import CommitNotes
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.jobs.audit import AuditJob
from raftlock.replica.jobs.disk import Job, NoteCommitJob, ReadChunkJob, StoreChunkJob, WriteJob
from raftlock.replica.leader.due_commands import has_sweeps
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.members.audit_copies import AuditCopies
from raftlock.replica.members.confirmation import Confirmation
from raftlock.replica.members.membership import Members
from raftlock.replica.members.removal import Removal
from raftlock.replica.members.slow_disk import DiskGuard
from raftlock.replica.members.table_limit import TableLimit
from raftlock.replica.members.transfers import Transfers
from raftlock.replica.members.versions import MemberVersions
from raftlock.replica.shards import placement_of
from raftlock.replica.stalls import Stalls
from raftlock.replica.status import ReplicaStatus
from raftlock.replica.ticks import Ticks
from raftlock.replica.watches.cut_off import CutOff
from raftlock.replica.watches.journal import Journal
from raftlock.replica.watches.keys.prompt_commits import PromptCommits
from raftlock.replica.watches.keys.watches import KeyWatches
from raftlock.replica.watches.watches import Watches
from raftlock.telemetry.counters import Counters
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import NO_NODE, Index, NodeId
from raftlock_wire.membership import Membership
from raftlock_wire.requests import Genesis, SetSettings, SetVersion, ShardGenesis

CLOSED_AT_ONCE = 1_000
"""Connections closed per turn after an access file revokes their keys.

Closing thousands at once could stall the node for longer than an election timeout.
"""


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
        self._effects = Effects()
        self.outbox = Outbox()
        self.leadership = Leadership(
            self.outbox, counters, cluster_id=config.cluster_id, audit_full=config.audit_full
        )
        self.clients = Clients(
            node_id=config.node_id, cluster_id=config.cluster_id, outbox=self.outbox
        )
        self.recorder = AuditRecorder(
            on=config.audit, ships=config.audit_ships, at_limit=config.audit_full
        )
        self.snapshots = Snapshots(
            log_size_max=config.snapshot_log_size,
            membership=membership,
            recorder=self.recorder,
            effects=self._effects,
            newest=applied,
            node_id=config.node_id,
            peers=raft.peer_views,
        )
        self.versions = MemberVersions(node_id=config.node_id, version_max=max(table.versions))
        self.confirmation = Confirmation(
            config=config, raft=raft, versions=self.versions, effects=self._effects
        )
        self.log_writer = LogWriter(self._effects)
        self.proposer = Proposer(
            raft=raft, leadership=self.leadership, log_writer=self.log_writer, counters=counters
        )
        self.refusals = RefusalCounts(
            node_id=config.node_id,
            raft=raft,
            leadership=self.leadership,
            log_writer=self.log_writer,
            effects=self._effects,
        )
        self.status = ReplicaStatus(self)
        self.transfers = Transfers(
            config=config,
            raft=raft,
            leadership=self.leadership,
            clients=self.clients,
            effects=self._effects,
            could_lead=self.status.could_lead,
            clock=self.clock,
        )
        self.audit_copies = AuditCopies(
            node_id=config.node_id,
            raft=raft,
            recorder=self.recorder,
            versions=self.versions,
            effects=self._effects,
        )
        self.members = Members(
            audit_copies=self.audit_copies,
            transfers=self.transfers,
            confirmation=self.confirmation,
            node_id=config.node_id,
            incarnation=config.incarnation,
            cluster_id=config.cluster_id,
            is_only_peer=config.is_only_peer,
            raft=raft,
            leadership=self.leadership,
            effects=self._effects,
            activity=() if counters is None else counters.activity,
        )
        applied_index = applied.index if applied is not None else Index(0)
        journal = Journal(applied_index)
        self.applier = Applier(
            table=table,
            applied_index=applied_index,
            proposer=self.proposer,
            log_writer=self.log_writer,
            leadership=self.leadership,
            members=self.members,
            snapshots=self.snapshots,
            recorder=self.recorder,
            journal=journal,
            effects=self._effects,
            counters=counters,
        )
        cut_off = CutOff(
            election_min_us=config.election_min_us, applier=self.applier, leadership=self.leadership
        )
        self.key_watches = KeyWatches(
            applier=self.applier,
            cut_off=cut_off,
            clients=self.clients,
            outbox=self.outbox,
            counters=counters,
        )
        self._prompt_commits = PromptCommits(raft=raft, effects=self._effects)
        self.watches = Watches(
            config=config,
            journal=journal,
            applier=self.applier,
            cut_off=cut_off,
            clients=self.clients,
            outbox=self.outbox,
            counters=counters,
        )
        self.admission = Admission(
            node_id=config.node_id,
            raft=raft,
            log_writer=self.log_writer,
            leadership=self.leadership,
            clients=self.clients,
            outbox=self.outbox,
            effects=self._effects,
            counters=counters,
            refusals=self.refusals,
            recorder=self.recorder,
            status=self.status.report,
            applier=self.applier,
            watches=self.watches,
            key_watches=self.key_watches,
            placement=config.placement,
            confirmation=self.confirmation,
            trace=config.trace,
        )
        self._peer_input: list[tuple[NodeId, Message | peer_messages.Forwarded | None]] = []
        """Peer messages in arrival order.

        None marks a closed link; it is queued too, so that earlier messages are not taken as proof
        that the peer is still alive.
        """
        self._link_made = False
        self._revoked: deque[int] = deque()
        """Connections whose key the access file no longer lists, and that are yet to be closed."""
        self._completions = Completions(
            raft=raft,
            log_writer=self.log_writer,
            applier=self.applier,
            recorder=self.recorder,
            snapshots=self.snapshots,
            effects=self._effects,
        )
        self._audit_jobs_done: list[tuple[AuditJob, Any]] = []
        self._recovered_index = raft.last_index
        """The last log index at startup."""
        self._commit_notes = CommitNotes(raft=raft, effects=self._effects)
        self._rolled_back: set[NodeId] = set()
        self._table_limit = TableLimit()
        self._memory_sizes = {config.node_id: config.memory_size}
        """The memory limit that each member last reported, in bytes."""
        self._round_confirmed = 0
        self._read_index = Index(0)
        """The commit index when that ReadIndex round was confirmed.

        Its reads wait until this index is applied (Raft thesis, section 6.4).
        """
        self._leader_seen = (raft.term, NO_NODE)
        self.disk_guard = DiskGuard(
            raft=raft,
            log_writer=self.log_writer,
            proposer=self.proposer,
            effects=self._effects,
            stuck_us=config.election_min_us,
        )
        self._stalls = Stalls(
            raft=raft, disk_guard=self.disk_guard, election_min_us=config.election_min_us
        )
        self._maintenance = Maintenance(
            applier=self.applier,
            leadership=self.leadership,
            snapshots=self.snapshots,
            clock=self.clock,
            effects=self._effects,
        )
        background = self.log_writer, self.recorder, self.snapshots, self._maintenance
        self.ticks = Ticks(
            interval_us=config.tick_us,
            raft=raft,
            admission=self.admission,
            leadership=self.leadership,
            proposer=self.proposer,
            applier=self.applier,
            clock=self.clock,
            timed=(
                *background,
                self.admission.leaderless,
                self.admission.quotas,
                self.refusals,
                self.applier,
                self._stalls,
                self.transfers,
                self.watches,
                self.key_watches,
            ),
        )
        self._may_be_due = False
        """Whether expired deadlines may be waiting for a turn in which the leader can propose."""
        self.removal = Removal(raft=raft, effects=self._effects, incarnation=config.incarnation)
        self.reaches: Callable[[NodeId], bool] = lambda _: True
        """Whether links to a member work in both directions.

        A leader can be heard and yet be unreachable.
        """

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
            self.admission.quotas.configure(access.quotas)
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

    def peer_frame(self, peer: NodeId, payload: bytes) -> bool:
        """Queue a peer's frame, and return whether it needs a turn now.

        Raise BadFrame if it is malformed; the caller then closes the link.
        """
        message = peer_messages.decode(payload)
        self._peer_input.append((peer, message))
        return (
            isinstance(message, tuple)
            or not self.raft.is_echo(peer, message)
            or self.leadership.reads.awaits_round
            or peer in self._prompt_commits.untold
        )

    def link_made(self, peer: NodeId, version_max: int) -> None:
        """Register a new peer link, and the newest state machine version that the peer supports."""
        self.versions.announced(peer, version_max)
        self._link_made = True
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
        self._peer_input.append((peer, None))

    def job_done(self, job: Job, result: Any) -> bool:
        """Queue the result of a disk job, and return whether it needs a turn now.

        Jobs must complete in the order in which they were issued.
        """
        if isinstance(job, NoteCommitJob):
            self._commit_notes.written()
            return False
        self._completions.add(job, result)
        if isinstance(job, WriteJob):
            return result.is_behind or self._waits_for_disk()
        self.ticks.hasten()
        return True

    def _waits_for_disk(self) -> bool:
        """Return whether any work is blocked on the log write that has just completed.

        Under light load there is usually none. The entry commits only when a follower acknowledges
        it, and that message triggers a turn anyway.
        """
        if self.raft.waits_for_own_disk or self.log_writer.is_waited_for or self.leadership.batcher:
            return True
        if has_sweeps(self.table):
            # Pending sweeps go into the next entry, and waiters may be blocked on them.
            return True
        return self._may_be_due and self.leadership.leases.has_due(self.clock.stamp_us)

    def audit_job_done(self, job: AuditJob, result: Any) -> None:
        """Queue the result of an audit job.

        Jobs must complete in the order in which they were issued.
        """
        self._audit_jobs_done.append((job, result))
        self.ticks.hasten()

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
        return placement is not None and placement.serves and not self.confirmation.is_given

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
        leader = self.raft.leader_id
        return leader if leader == self.config.node_id or self.reaches(leader) else NO_NODE

    # The turn

    def turn(self, now_us: int, wall_us: int) -> Effects:
        """Process all buffered input and return the effects.

        `now_us` is monotonic time, and must have been read after the last input arrived.
        """
        stamp_us = self.clock.read(now_us)
        self._stalls.turn(now_us)
        if self.counters is not None:
            self.counters.now_us = now_us
        # Most turns have a single input, so each step is guarded by a cheap test.
        if self._audit_jobs_done:
            self._take_audit_jobs()
        has_peer_input = bool(self._peer_input or self._link_made)
        if self._completions.pending:
            self._completions.turn(now_us)
        if has_peer_input:
            self._take_peers(now_us)
        raft, applier = self.raft, self.applier
        applier.tick(now_us)
        raft.applied(applier.applied_index)
        if was_due := raft.tick(now_us):
            self.proposer.heartbeat_is_due(stamp_us)
        if was_due or has_peer_input or applier.entries or raft.has_ready:
            self._consensus(now_us, wall_us)
            stamp_us = self.clock.stamp_us
        self.removal.turn()
        leader_id = self.clients.leader_id = self.leader_id
        leads = self.leadership.serves_from is not None
        if leads:
            self.leadership.begin_turn(applier.table, stamp_us)
            self.leadership.backups.begin_turn(stamp_us, wall_us)
        paused = self.admission.leaderless.paused = self.transfers.pauses
        self.admission.turn(stamp_us, now_us)
        self.refusals.turn(now_us, wall_us)
        is_tick = now_us >= self.ticks.due_us or paused
        if leads:
            self._may_be_due |= is_tick
            self._propose(applier.table, stamp_us, wall_us)
        if self._prompt_commits.askers:
            self._prompt_commits.turn(applier.table.keys.revision, now_us)
        if leads and raft.has_ready:
            # If entries are still unapplied, this turn has used up its apply budget.
            self._consensus(now_us, wall_us, applies=not applier.entries)
            leader_id = self.leader_id
        self.disk_guard.turn(now_us)
        # Force a tick after a large apply, so that maintenance keeps up on a machine of any speed.
        if self._maintenance.follow_long_apply:
            is_tick = self._may_be_due = True
        if is_tick:
            self._background(applier.table, now_us)
        if self.watches.watchers:
            self.watches.turn(now_us)
        if self.key_watches.count:
            self._serve_key_watches(now_us)
        self.outbox.flush(leader_id, self._effects)
        if self.clients.paused:
            self._effects.client_resumes += self.clients.resume()
        wake_us = self.ticks.after_tick(now_us) if is_tick else self.ticks.after_turn(now_us)
        return self._effects.take(wake_us)

    def _propose(self, table: LockTable, stamp_us: int, wall_us: int) -> None:
        """Add the leader's own commands to the clients' batch, and propose it."""
        has_own = self._may_be_due or has_sweeps(table)
        if has_own and self.leadership.serving and self.proposer.allowed:
            # Collect expiries only when they can be proposed at once. A lease that falls due during
            # a log write can then still be renewed.
            self.leadership.due.propose(table, stamp_us, self._handled_until_us(stamp_us))
            self._may_be_due = self.leadership.leases.has_due(stamp_us)
            if self.versions.version_max > table.version:
                self._raise_version()
            self._limit_table(table)
        if self.leadership.member_requests:
            self.members.turn(table, stamp_us=stamp_us, wall_us=wall_us)
        self.proposer.propose(table, stamp_us=stamp_us, wall_us=wall_us)

    def _handled_until_us(self, stamp_us: int) -> int:
        """Return the time up to which leases may expire. During a pause, any node may hold a renewal (L3)."""
        return min(self.admission.handled_until_us(stamp_us), self.transfers.began_us or stamp_us)

    def _serve_key_watches(self, now_us: int) -> None:
        self.key_watches.turn(now_us)
        self._prompt_commits.ask(now_us)
        if self.key_watches.wake_us == 0:
            self.ticks.hasten()

    def _take_audit_jobs(self) -> None:
        jobs, self._audit_jobs_done = self._audit_jobs_done, []
        for job, result in jobs:
            self._effects.notices += self.recorder.take_back(job, result)

    # Peers

    def _take_peers(self, now_us: int) -> None:
        if self._link_made:
            self._link_made = False
            self.raft.link_made(now_us)
        messages, self._peer_input = self._peer_input, []
        for peer, message in messages:
            if message is None:
                if peer == self.raft.leader_id:
                    self.applier.leader_lost(now_us)
                self.admission.peer_lost(peer)
                self.transfers.states.forget(peer)
                self.audit_copies.reported.pop(peer, None)
                self.raft.link_lost(peer, now_us)
            elif isinstance(message, tuple):
                if message[0] == peer_messages.MEMORY:
                    (self._memory_sizes[peer],) = message[1]
                elif message[0] == peer_messages.AUDIT_NEEDS:
                    self.audit_copies.reported[peer] = message[1]
                elif isinstance(message[1], peer_messages.TransferState):
                    self.transfers.states.received(peer, message[1], now_us)
                elif message[0] == peer_messages.WATCHES_KEYS:
                    self._prompt_commits.asked(peer, now_us)
                elif message[0] == peer_messages.CONFIRMED:
                    self.confirmation.give(f"node {peer}")
                else:
                    self.admission.forwarded(peer, message)
            else:
                if isinstance(message, AppendEntries) and peer == self.raft.leader_id:
                    durable_index = self.raft.state.durable_index
                    self.applier.heard(message.leader_commit, now_us, durable_index=durable_index)
                self.raft.step(peer, message, now_us)

    # Consensus

    def _consensus(self, now_us: int, wall_us: int, *, applies: bool = True) -> None:
        """Process Raft's `Ready`, and again after an election, which appends the term's first entry."""
        while True:
            ready = self.raft.ready()
            if ready.stepped_down:
                self._stepped_down()
            if ready.elected:
                self._elected(wall_us)
            self._carry_out(ready, now_us)
            self._leader_changed()
            if applies and self.applier.entries:
                self.applier.apply(self.clock.stamp_us)
            if not ready.elected:
                break
        if (
            self._round_confirmed
            and self.applied_index >= self._read_index
            and self.leadership.serving
        ):
            self.leadership.confirmed(self.table, self._round_confirmed, self.clock.stamp_us)
            self._round_confirmed, self._read_index = 0, Index(0)

    def _elected(self, wall_us: int) -> None:
        # The lease clock continues from the highest stamp in the log, applied or not (L7). Leases
        # are counted from this moment, at which the new leader has its majority (L5).
        stamp_us = self.clock.continue_from(self.raft.last_stamp_us)
        self.admission.elected(stamp_us)
        self.leadership.begin(stamp_us)
        self.versions.begin()
        self._table_limit.begin()
        self.leadership.serves_from = self.raft.begin_term(
            stamp_us=stamp_us,
            wall_us=max(wall_us, self.raft.last_wall_us),
        )
        if not self.table.initialised:
            first, place = (0, wall_us, self.config.logged_renewal_ttl_ms), self.config.placement
            self.leadership.batcher.command(
                Genesis(*first) if place is None else ShardGenesis(*first, place.shard, place.count)
            )
            if self.config.first_version > self.table.version:
                self._propose_version(self.config.first_version)
        self._effects.notice("elected", term=self.raft.term)

    def _raise_version(self) -> None:
        """Propose a newer state machine version once every member has announced support for it."""
        members = (member.node_id for member in self.raft.membership.members)
        version = self.versions.to_raise(members, self.table.version)
        if version:
            self._propose_version(version)

    def _propose_version(self, version: int) -> None:
        self.versions.proposed = version
        self.leadership.batcher.command(SetVersion(0, version))
        self._effects.notice("version_proposed", version=version)

    def _limit_table(self, table: LockTable) -> None:
        """Propose the default limit on the table's size when the smallest member's memory has changed."""
        members = self.raft.membership.members
        sizes = [self._memory_sizes.get(member.node_id, 0) for member in members]
        if size := self._table_limit.to_propose(table, sizes):
            self.leadership.batcher.command(SetSettings(0, {"table_size_max_auto": size}))
            self._effects.notice("table_limit_proposed", size=size)

    def _stepped_down(self) -> None:
        self.members.end()
        self.applier.deferred_free.add(self.leadership.leases.parts())
        self.applier.deferred_free.add(self.leadership.routes.parts())
        self.leadership.end(self.proposer.end())
        self.admission.stepped_down()
        self._round_confirmed = 0
        self._effects.notice("stepped_down", term=self.raft.term)

    def _leader_changed(self) -> None:
        seen = (self.raft.term, self.raft.leader_id)
        if seen == self._leader_seen:
            return
        # Needed even if the same node is re-elected: it dropped all routes and requests when it
        # stepped down.
        self.clients.leader_lost()
        if seen[1] != NO_NODE:
            self._effects.notice("leader", term=seen[0], leader=seen[1])
        self._leader_seen = seen

    def _carry_out(self, ready: Ready, now_us: int) -> None:
        if ready.write is not None:
            self.log_writer.write(ready.write, now_us)
        encoded: Message | None = None
        payload = b""
        for to, message, after_write in ready.messages:
            if message is not encoded:
                encoded, payload = message, peer_messages.encode(message)
            self.log_writer.send(PeerFrame(to, payload), after_write)
        if ready.round_confirmed:
            self._round_confirmed = max(self._round_confirmed, ready.round_confirmed)
            self._read_index = self.raft.commit_index
        for peer, meta, offset, size in ready.snapshot_wanted:
            self._completions.read(ReadChunkJob(peer, meta, offset, size))
        for meta, offset, data, done in ready.snapshot_chunks:
            self._effects.jobs.append(StoreChunkJob(meta, offset, data, done))
        self.applier.entries += ready.committed

    # Background work

    def _background(self, table: LockTable, now_us: int) -> None:
        applied_index = self.applier.applied_index
        # Until the recovered log is applied, the table may show an outdated `audit_full` policy.
        # Acting on it could delete audit segments that the cluster has since chosen to keep.
        if applied_index >= self._recovered_index or applied_index >= self.raft.last_index:
            self.recorder.at_limit(table.settings.audit_full)
        self.log_writer.seal(now_us)
        self._commit_notes.tick(now_us)
        self._report_rollbacks()
        self.transfers.tick(now_us)
        self._maintenance.turn(now_us)
        self.admission.tick(now_us)
        self.audit_copies.tick(now_us)
        self._effects.audit_jobs += self.recorder.take_jobs(now_us)

    def _report_rollbacks(self) -> None:
        """Log each member that this leader has newly found to be rolled back."""
        found = self.raft.rolled_back
        for member in found - self._rolled_back:
            self._effects.notice("member_rolled_back", member=member)
        self._rolled_back = found

    # Shutdown

    def stop(self) -> None:
        """Close all client connections, and flush the audit log and the commit index."""
        self.watches.stop()
        for origin in list(self.clients.local.values()):
            self.admission.close(origin, "stopping", "this node is being stopped")
        self.recorder.show()
        self._commit_notes.write()
        self.ticks.hasten()
