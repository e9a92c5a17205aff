"""One turn of a node: input, consensus, disk, apply, output (architecture.md, "One picture").

The replica owns raft and what joins it to the table, and no socket, thread, file or clock: input comes in by its methods,
time with `turn`, and everything it wants done goes out as Effects. The wiring runs it under uvloop, the simulator in
simulated time.

The order within a turn is a rule: the clock is read after the last input; then what the disk has done, peers, timers,
clients; then due leases, the proposal, the effects of consensus, apply, and the answers. The replica keeps that order and
hands each thing to the part that owns it: `Front` the clients, `Writing` the disk, `Proposals` what a leader asks of
raft, `Applying` the table, `Leading` the leases and answers, `Ticks` the time of the next turn.
"""

from collections.abc import Callable
from typing import Any

from raftlock.locks import LockTable
from raftlock.raft import AppendEntries, Message, Raft, Ready, Role
from raftlock.replica import peer_messages
from raftlock.replica.admission.admission import Admission
from raftlock.replica.admission.authorization import Access
from raftlock.replica.admission.connections import UNKNOWN_KEY, Clients
from raftlock.replica.admission.outbox import Outbox
from raftlock.replica.apply import Applier
from raftlock.replica.audit.jobs import AuditJob
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.audit.refusal_counts import RefusalCounts
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.disk.commit_notes import CommitNotes
from raftlock.replica.disk.completions import Completions
from raftlock.replica.disk.jobs import Job, NoteCommitJob, ReadChunkJob, StoreChunkJob, WriteJob
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.membership import Members
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leader.slow_disk import DiskGuard, hand_over
from raftlock.replica.leader.table_limit import TableLimit
from raftlock.replica.leader.upgrade import MemberVersions
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.maintenance import Maintenance
from raftlock.replica.removal import Removal
from raftlock.replica.stalls import Stalls
from raftlock.replica.status import ReplicaStatus
from raftlock.replica.ticks import Ticks
from raftlock.telemetry.counters import Counters
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import NO_NODE, Index, NodeId
from raftlock_wire.membership import Membership
from raftlock_wire.messages import Op

CLOSED_AT_ONCE = 1_000
"""Connections that a new access file ends in one turn: ten thousand take a third of a second, and a leader could be lost."""


class Replica:
    """A node's core: raft, the lock table, and what joins them."""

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
        """None: nothing is counted."""
        self.raft = raft
        self.clock = LeaseClock()
        self._effects = Effects()
        self._outbox = Outbox()
        self.leadership = Leadership(self._outbox, counters, audit_full=config.audit_full)
        self.clients = Clients(
            node_id=config.node_id, cluster_id=config.cluster_id, outbox=self._outbox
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
        self.members = Members(
            node_id=config.node_id,
            incarnation=config.incarnation,
            cluster_id=config.cluster_id,
            raft=raft,
            leadership=self.leadership,
            effects=self._effects,
        )
        self.applier = Applier(
            table=table,
            applied_index=applied.index if applied is not None else Index(0),
            proposer=self.proposer,
            log_writer=self.log_writer,
            leadership=self.leadership,
            members=self.members,
            snapshots=self.snapshots,
            recorder=self.recorder,
            effects=self._effects,
            counters=counters,
        )
        self.standing = ReplicaStatus(self)
        self.admission = Admission(
            node_id=config.node_id,
            raft=raft,
            log_writer=self.log_writer,
            leadership=self.leadership,
            clients=self.clients,
            outbox=self._outbox,
            effects=self._effects,
            counters=counters,
            refusals=self.refusals,
            recorder=self.recorder,
            status=self.standing.status,
            applier=self.applier,
            trace=config.trace,
        )
        self._peer_input: list[tuple[NodeId, Message | peer_messages.Forwarded | None]] = []
        """In the order of arrival. None is the end of a link: what came before it must not pass for a sign of life."""
        self._link_made = False
        self._jobs_done = Completions(
            raft=raft,
            log_writer=self.log_writer,
            applier=self.applier,
            recorder=self.recorder,
            snapshots=self.snapshots,
            effects=self._effects,
        )
        self._audit_jobs_done: list[tuple[AuditJob, Any]] = []
        self._recovered_index = raft.last_index
        """The end of the log at the start."""
        self._commit_notes = CommitNotes(raft=raft, effects=self._effects)
        self._rolled_back: set[NodeId] = set()
        self._table_limit = TableLimit()
        self._memory_sizes = {config.node_id: config.memory_size}
        """What each member has said last, in bytes."""
        self._round_confirmed = 0
        self._read_index = Index(0)
        """What was committed when that round was confirmed: its reads wait until this is applied (thesis 6.4)."""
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
        beside = self.log_writer, self.recorder, self.snapshots, self._maintenance
        self.ticks = Ticks(
            interval_us=config.tick_us,
            raft=raft,
            admission=self.admission,
            leadership=self.leadership,
            proposer=self.proposer,
            applier=self.applier,
            clock=self.clock,
            timed=(*beside, self.admission.leaderless, self.refusals, self.applier, self._stalls),
        )
        self._may_be_due = False
        """Whether a tick has left deadlines to a turn that can propose."""
        self.removal = Removal(raft=raft, effects=self._effects, incarnation=config.incarnation)
        self.reaches: Callable[[NodeId], bool] = lambda _: True
        """Whether a member can be asked, and answer: a leader may be heard and out of reach."""

    # input: kept until the turn

    def client_opened(self, conn_id: int, address: str, principal: str = "") -> None:
        """Learn of a new client connection. Ids are never used again."""
        self.clients.opened(conn_id, address, principal)

    def allow(self, access: Access) -> bool:
        """Let clients do what an access file says from now on, and close those who came with a key that is gone from it.

        Return whether some of these are left, for the next call.
        """
        strangers = self.clients.allow(access)
        for origin in strangers[:CLOSED_AT_ONCE]:
            self.admission.close(origin, "refused", UNKNOWN_KEY, "access_key")
        return len(strangers) > CLOSED_AT_ONCE

    def client_closed(self, conn_id: int) -> None:
        """Learn that a client connection is gone."""
        self.admission.closed(conn_id)

    def client_frame(self, conn_id: int, payload: bytes) -> bool:
        """Take a client's frame. Return whether more of the connection is welcome."""
        return self.admission.frame(conn_id, payload)

    def peer_frame(self, peer: NodeId, payload: bytes) -> bool:
        """Take a frame of a member. Return whether it wants a turn. Raise BadFrame if it is none: the link is closed."""
        message = peer_messages.decode(payload)
        self._peer_input.append((peer, message))
        return (
            isinstance(message, tuple)
            or not self.raft.is_echo(peer, message)
            or self.leadership.reads.awaits_round
        )

    def link_made(self, peer: NodeId, version_max: int) -> None:
        """Learn by a member's hello that a link with it stands, and which version of the state machine it knows."""
        self.versions.said(peer, version_max)
        self._link_made = True
        if self.config.memory_size and version_max >= peer_messages.EXTENDED_SINCE:
            self.log_writer.send(
                PeerFrame(peer, peer_messages.encode_memory(self.config.memory_size)), 0
            )

    def link_lost(self, peer: NodeId) -> None:
        """Learn that the link from a peer, or ours to it, is closed or reset (decision 18)."""
        self.versions.lost(peer)
        self._peer_input.append((peer, None))

    def job_done(self, job: Job, result: Any) -> bool:
        """Take a job back, done. Jobs come back in the order in which they were given. Return whether it wants a turn."""
        if isinstance(job, NoteCommitJob):
            self._commit_notes.written()
            return False
        self._jobs_done.add(job, result)
        if isinstance(job, WriteJob):
            return result.is_behind or self._waits_for_disk()
        self.ticks.hasten()
        return True

    def _waits_for_disk(self) -> bool:
        """Return whether anything could go on now that the log is written; else the next turn is soon enough.

        With few requests that is every other look at the disk: the members' answers come after it, and are what commits.
        """
        if self.raft.waits_for_own_disk or self.log_writer.is_waited_for or self.leadership.batcher:
            return True
        if self.table.ending or self.table.handing_on:
            # The next entry takes the Sweeps with it: somebody may wait for what they hand on.
            return True
        return self._may_be_due and self.leadership.leases.has_due(self.clock.stamp_us)

    def audit_job_done(self, job: AuditJob, result: Any) -> None:
        """Take a job of the audit back, done. They come back in the order in which they were given."""
        self._audit_jobs_done.append((job, result))
        self.ticks.hasten()

    # what others ask

    @property
    def table(self) -> LockTable:
        """Return the lock table, as of `applied_index`."""
        return self.applier.table

    @property
    def applied_index(self) -> Index:
        """Return the index of the last entry that is applied."""
        return self.applier.applied_index

    @property
    def wants_audit_jobs(self) -> bool:
        """Return whether something waits for the audit: entries to apply, or a snapshot."""
        return len(self.applier) > 0 or self.recorder.awaits_checkpoint

    @property
    def is_leader(self) -> bool:
        """Return whether this node leads."""
        return self.raft.role is Role.LEADER

    @property
    def serving(self) -> bool:
        """Return whether this node leads and has applied an entry of its own term (L5)."""
        return self.leadership.serving

    @property
    def ready(self) -> bool:
        """Return whether this node serves, or follows a leader that it can pass requests to."""
        follows = not self.is_leader and self.leader_id != NO_NODE and not self.removal.known
        return self.serving or follows

    @property
    def leader_id(self) -> NodeId:
        """Return who leads, as far as this node's clients are concerned: nobody, if it could not be asked."""
        leader = self.raft.leader_id
        return leader if leader == self.config.node_id or self.reaches(leader) else NO_NODE

    # the turn

    def turn(self, now_us: int, wall_us: int) -> Effects:
        """Handle all input, as of `now_us`: monotonic time read after the last of it. Return what is to be done."""
        stamp_us = self.clock.read(now_us)
        self._stalls.turn(now_us)
        if self.counters is not None:
            self.counters.now_us = now_us
        # Most turns are for one thing: what has no input costs nothing but a look (bench: closed_1).
        if self._audit_jobs_done:
            self._take_audit_jobs()
        came = bool(self._peer_input or self._link_made)
        if self._jobs_done.came:
            self._jobs_done.turn(now_us)
        if came:
            self._take_peers(now_us)
        raft, applier = self.raft, self.applier
        applier.tick(now_us)
        raft.applied(applier.applied_index)
        if was_due := raft.tick(now_us):
            self.proposer.heartbeat_is_due(stamp_us)
        if was_due or came or applier.entries or raft.has_ready:
            self._consensus(now_us, wall_us)
            stamp_us = self.clock.stamp_us
        self.removal.turn()
        leader_id = self.clients.leader_id = self.leader_id
        leads = self.leadership.serves_from is not None
        if leads:
            self.leadership.go_on(applier.table, stamp_us)
        self.admission.turn(applier.table, stamp_us, now_us)
        self.refusals.turn(now_us, wall_us)
        is_tick = now_us >= self.ticks.due_us
        if leads:
            self._may_be_due |= is_tick
            self._propose(applier.table, stamp_us, wall_us)
        if leads and raft.has_ready:
            # What is left to apply was too much for this turn.
            self._consensus(now_us, wall_us, applies=not applier.entries)
            leader_id = self.leader_id
        self.disk_guard.turn(now_us)
        # Chores keep up with apply, however fast the machine is.
        if self._maintenance.follow_long_apply:
            is_tick = self._may_be_due = True
        if is_tick:
            self._background(applier.table, now_us)
        self._outbox.flush(leader_id, self._effects)
        if self.clients.paused:
            self._effects.client_resumes += self.clients.resume()
        wake_us = self.ticks.after_tick(now_us) if is_tick else self.ticks.after_turn(now_us)
        return self._effects.take(wake_us)

    def _propose(self, table: LockTable, stamp_us: int, wall_us: int) -> None:
        """Add the leader's own commands to what clients asked for, and propose it."""
        has_own = self._may_be_due or bool(table.ending or table.handing_on)
        if has_own and self.leadership.serving and self.proposer.allowed:
            # Only what the next entry takes with it: what is due while the log is written stays due, and can be renewed.
            self.leadership.propose_due(table, stamp_us, self.admission.handled_until_us(stamp_us))
            self._may_be_due = self.leadership.leases.has_due(stamp_us)
            if self.versions.version_max > table.version:
                self._raise_version()
            self._limit_table(table)
        if self.leadership.of_members:
            self.members.turn(stamp_us=stamp_us, wall_us=wall_us)
        self.proposer.propose(table, stamp_us=stamp_us, wall_us=wall_us)

    def _take_audit_jobs(self) -> None:
        jobs, self._audit_jobs_done = self._audit_jobs_done, []
        for job, result in jobs:
            self._effects.notices += self.recorder.take_back(job, result)

    # peers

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
                self.raft.link_lost(peer, now_us)
            elif isinstance(message, tuple):
                if message[0] == peer_messages.MEMORY:
                    (self._memory_sizes[peer],) = message[1]
                else:
                    self.admission.forwarded(peer, message)
            else:
                if isinstance(message, AppendEntries) and peer == self.raft.leader_id:
                    durable_index = self.raft.state.durable_index
                    self.applier.heard(message.leader_commit, now_us, durable_index=durable_index)
                self.raft.step(peer, message, now_us)

    # consensus

    def _consensus(self, now_us: int, wall_us: int, *, applies: bool = True) -> None:
        """Carry out what raft is ready for, and again while that makes it ready for more."""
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
        # A new leader continues the lease clock from the highest stamp in its log, not the highest applied (L7), and
        # counts leases from this moment: it has its majority now (L5).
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
            ttl_ms = self.config.logged_renewal_ttl_ms
            self.leadership.batcher.command((int(Op.GENESIS), 0, wall_us, ttl_ms))
            if self.config.first_version > self.table.version:
                self._propose_version(self.config.first_version)
        self._effects.notice("elected", term=self.raft.term)

    def _raise_version(self) -> None:
        """Propose the state machine's next version when every member has said that it supports it (decision 7)."""
        members = (member.node_id for member in self.raft.membership.members)
        version = self.versions.to_raise(members, self.table.version)
        if version:
            self._propose_version(version)

    def _propose_version(self, version: int) -> None:
        self.versions.proposed = version
        self.leadership.batcher.command((int(Op.SET_VERSION), 0, version))
        self._effects.notice("version_proposed", version=version)

    def _limit_table(self, table: LockTable) -> None:
        """Propose the default limit on the table's size when the smallest member's memory has changed."""
        members = self.raft.membership.members
        sizes = [self._memory_sizes.get(member.node_id, 0) for member in members]
        if size := self._table_limit.to_propose(table, sizes):
            self.leadership.batcher.command(
                (int(Op.SET_SETTINGS), 0, {"table_size_max_auto": size})
            )
            self._effects.notice("table_limit_proposed", size=size)

    def _stepped_down(self) -> None:
        self.members.end()
        self.applier.deferred_free.add(self.leadership.leases.parts())
        self.leadership.end(self.proposer.end())
        self.admission.stepped_down()
        self._round_confirmed = 0
        self._effects.notice("stepped_down", term=self.raft.term)

    def _leader_changed(self) -> None:
        seen = (self.raft.term, self.raft.leader_id)
        if seen == self._leader_seen:
            return
        # Also where the same node leads again: it forgot all routes and requests when it stepped down.
        self.clients.leader_lost()
        if seen[1] != NO_NODE:
            self._effects.notice("leader", term=seen[0], leader=seen[1])
        self._leader_seen = seen

    def _carry_out(self, ready: Ready, now_us: int) -> None:
        if ready.write is not None:
            self.log_writer.write(ready.write, now_us)
        encoded: Message | None = None
        payload = b""
        for to, whole, after_write in ready.messages:
            message = peer_messages.understood(whole, self.versions.last_said(to))
            if message is None:
                continue
            if message is not encoded:
                encoded, payload = message, peer_messages.encode(message)
            self.log_writer.send(PeerFrame(to, payload), after_write)
        if ready.round_confirmed:
            self._round_confirmed = max(self._round_confirmed, ready.round_confirmed)
            self._read_index = self.raft.commit_index
        for peer, meta, offset, size in ready.snapshot_wanted:
            self._jobs_done.read(ReadChunkJob(peer, meta, offset, size))
        for meta, offset, data, done in ready.snapshot_chunks:
            self._effects.jobs.append(StoreChunkJob(meta, offset, data, done))
        self.applier.entries += ready.committed

    # background

    def _background(self, table: LockTable, now_us: int) -> None:
        applied_index = self.applier.applied_index
        # The log may hold a change that the table does not have yet: by the setting before it, a node that starts would
        # delete records that the cluster keeps.
        if applied_index >= self._recovered_index or applied_index >= self.raft.last_index:
            self.recorder.at_limit(table.settings.audit_full)
        self.log_writer.seal(now_us)
        self._commit_notes.tick(now_us)
        self._report_rollbacks()
        self._maintenance.turn(now_us)
        self._effects.audit_jobs += self.recorder.take_jobs(now_us)

    def _report_rollbacks(self) -> None:
        """Log each member that this leader has newly found to be rolled back."""
        found = self.raft.rolled_back
        for member in found - self._rolled_back:
            self._effects.notice("member_rolled_back", member=member)
        self._rolled_back = found

    # the end

    def hand_over(self, now_us: int) -> bool:
        """Begin to transfer leadership to the member that would serve soonest. Return whether there is one to try."""
        return hand_over(self.raft, now_us)

    def stop(self) -> None:
        """Tell every client that this node goes away."""
        for origin in list(self.clients.local.values()):
            self.admission.close(origin, "stopping", "this node is being stopped")
        self.recorder.show()
        self._commit_notes.write()
        self.ticks.hasten()
