"""Drives Raft: it runs the timers, carries out each `Ready`, and begins and ends a leadership."""

from collections.abc import Callable, Sequence

from raftlock.raft import AppendEntries, Message, Raft, Ready
from raftlock.replica import peer_messages
from raftlock.replica.admission.admission import Admission
from raftlock.replica.apply.applier import Applier
from raftlock.replica.apply.completions import Completions
from raftlock.replica.clients.connections import Clients
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.jobs.disk import ReadChunkJob, StoreChunkJob
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.members.membership import Members
from raftlock.replica.members.upgrades import Upgrades
from raftlock.replica.members.versions import MemberVersions
from raftlock.replica.peer_messages import COMPRESS_SIZE_MIN, COMPRESSED_SINCE
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire.ids import NO_NODE, Index, NodeId
from raftlock_wire.requests import Genesis, ShardGenesis

REPORT_EVERY_US = 100_000


class Consensus:
    """Connects Raft's output to the components that act on it."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        config: ReplicaConfig,
        raft: Raft,
        clock: LeaseClock,
        log_writer: LogWriter,
        completions: Completions,
        applier: Applier,
        leadership: Leadership,
        proposer: Proposer,
        members: Members,
        upgrades: Upgrades,
        versions: MemberVersions,
        clients: Clients,
        admission: Admission,
        on_new_leader: Sequence[Callable[[], None]],
        effects: Effects,
    ) -> None:
        self._config = config
        self._raft = raft
        self._clock = clock
        self._log_writer = log_writer
        self._completions = completions
        self._applier = applier
        self._leadership = leadership
        self._proposer = proposer
        self._members = members
        self._upgrades = upgrades
        self._versions = versions
        self._clients = clients
        self._on_new_leader = on_new_leader
        self._admission = admission
        self._effects = effects
        self._leader_seen = (raft.term, NO_NODE)
        self._rolled_back: set[NodeId] = set()
        self._round_confirmed = 0
        self._read_index = Index(0)
        """The commit index when that ReadIndex round was confirmed.

        Its reads wait until this index is applied (Raft thesis, section 6.4).
        """
        self._task = scheduler.task(self._run, Stage.RAFT, Stage.REPLICATE)
        self._reads = scheduler.task(self._answer_reads, Stage.READS, Stage.REPLICATE)
        scheduler.task(self._report_rollbacks, Stage.BACKGROUND, every_us=REPORT_EVERY_US)
        raft.wake = self._task.wake

    def _run(self, now_us: int) -> None:
        raft = self._raft
        if raft.tick(now_us):
            self._proposer.heartbeat_is_due()
        self._carry_out(raft.ready(), now_us)
        self._task.wake_at(raft.next_deadline_us)

    def _carry_out(self, ready: Ready, now_us: int) -> None:
        if ready.stepped_down:
            self._stepped_down()
        if ready.elected:
            self._elected()
        if ready.write is not None:
            self._log_writer.write(ready.write, now_us)
        encoded: Message | None = None
        plain = small = b""
        for outgoing in ready.messages:
            if outgoing.message is not encoded:
                encoded = outgoing.message
                plain = small = peer_messages.encode(encoded)
                if len(plain) >= COMPRESS_SIZE_MIN and self._may_compress(encoded):
                    small = peer_messages.compress(plain)
            is_small = small is not plain and self._versions.supports(outgoing.to, COMPRESSED_SINCE)
            payload = small if is_small else plain
            self._log_writer.send(PeerFrame(outgoing.to, payload), outgoing.after_write)
        if ready.committed:
            self._applier.committed(ready.committed)
        if ready.round_confirmed:
            self._round_confirmed = max(self._round_confirmed, ready.round_confirmed)
            self._read_index = self._raft.commit_index
            self._reads.wake()
        for peer, meta, offset, size in ready.snapshot_wanted:
            self._completions.read(ReadChunkJob(peer, meta, offset, size))
        for meta, offset, data, done in ready.snapshot_chunks:
            self._effects.jobs.append(StoreChunkJob(meta, offset, data, done))
        if (ready.term, ready.leader_id) != self._leader_seen:
            self._leader_seen = (ready.term, ready.leader_id)
            self._leader_changed()

    def _may_compress(self, message: Message) -> bool:
        """Return whether a message has only new entries, whose compressed size tells no client a secret.

        A client that shares entries with another can guess at the other's names, metadata and values,
        and see in the metrics which guess compresses best. A holder can also plant its guess in a
        lock's name, which the leader logs at the expiry. So all of them must be allowed to read everything.
        """
        if not isinstance(message, AppendEntries):
            return False
        principals, access = self._proposer.principals_in(message.entries), self._clients.access
        return principals is not None and (access is None or access.hides_nothing_from(principals))

    def _answer_reads(self, _now_us: int) -> None:
        if not self._round_confirmed:
            return
        if self._applier.applied_index >= self._read_index and self._leadership.serving:
            number, self._round_confirmed = self._round_confirmed, 0
            self._leadership.confirmed(self._applier.table, number, self._clock.stamp_us)
        else:
            self._reads.retry()

    def _elected(self) -> None:
        # The lease clock continues from the highest stamp in the log, applied or not (L7). Leases
        # are counted from this moment, at which the new leader has its majority (L5).
        stamp_us = self._clock.continue_from(self._raft.last_stamp_us)
        wall_us, config = self._clock.wall_us, self._config
        self._admission.elected(stamp_us)
        self._leadership.begin(stamp_us)
        self._proposer.begin()
        self._upgrades.begin()
        self._leadership.serves_from = self._raft.begin_term(
            stamp_us=stamp_us, wall_us=max(wall_us, self._raft.last_wall_us)
        )
        if not self._applier.table.initialised:
            first, place = (0, wall_us, config.logged_renewal_ttl_ms), config.placement
            self._leadership.batcher.command(
                Genesis(*first) if place is None else ShardGenesis(*first, place.shard, place.count)
            )
            if config.first_version > self._applier.table.version:
                self._upgrades.propose_version(config.first_version)
        self._effects.notice("elected", term=self._raft.term)

    def _stepped_down(self) -> None:
        leadership, deferred_free = self._leadership, self._applier.deferred_free
        self._members.end()
        deferred_free.add([*leadership.leases.parts(), *leadership.routes.parts()])
        leadership.end(self._proposer.end())
        deferred_free.add([self._admission.stepped_down()])
        self._round_confirmed = 0
        self._effects.notice("stepped_down", term=self._raft.term)

    def _leader_changed(self) -> None:
        # Needed even if the same node is re-elected: it dropped all routes and requests when it
        # stepped down.
        self._admission.leader_lost()
        if self._raft.leader_id != NO_NODE:
            for tell in self._on_new_leader:
                tell()
            self._effects.notice("leader", term=self._raft.term, leader=self._raft.leader_id)

    def _report_rollbacks(self, _now_us: int) -> None:
        """Log each member that this leader has newly found to be rolled back."""
        found = self._raft.rolled_back
        for member in found - self._rolled_back:
            self._effects.notice("member_rolled_back", member=member)
        self._rolled_back = found
