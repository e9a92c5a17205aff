"""The interface of the Raft core, which dispatches its inputs to the other modules."""

import copy
import hashlib
from collections.abc import Callable, Sequence

from raftlock.raft import election, replication, rollback, snapshots, transfer
from raftlock.raft.messages import (
    AppendEntries,
    AppendEntriesResult,
    InstallSnapshot,
    InstallSnapshotResult,
    LogLost,
    Message,
    RequestVote,
    RequestVoteResult,
    TimeoutNow,
)
from raftlock.raft.peer_view import PeerView, peer_views
from raftlock.raft.ready import Ready
from raftlock.raft.state import RaftConfig, RaftState, Rng, Role
from raftlock_wire.entry import Entry, EntryKind, HardState, SnapshotMeta
from raftlock_wire.ids import NO_INDEX, NO_NODE, Index, NodeId, Term
from raftlock_wire.invariant import check
from raftlock_wire.membership import Membership

TERM_JUMP_MAX = 1 << 32
"""How far ahead a member's term can plausibly be: a hundred elections a second for a year.

Without this bound, one message with the largest possible term would be adopted and persisted, and
the cluster could never hold another election.
"""
_OF_A_LEADER = (AppendEntries, InstallSnapshot, LogLost)


def _ignore() -> None:
    """Stand in for `Raft.wake` where the caller polls."""


class NotLeader(Exception):
    """This node is not the leader, has not begun its term, or is transferring leadership."""


class MembershipBusy(Exception):
    """A membership change must wait until the previous one and an entry of this term commit."""


class Raft:
    """One member's Raft. Give it input, then call `tick` and `ready` if it woke the caller."""

    def __init__(
        self,
        *,
        config: RaftConfig,
        hard_state: HardState,
        membership: Membership,
        snapshot: SnapshotMeta | None,
        entries: Sequence[Entry],
        rng: Rng,
        now_us: int,
        recovered_commit_index: Index = NO_INDEX,
    ) -> None:
        """Start from recovered state, all of which must be durable.

        `membership` is the snapshot's, or the initial one. An entry in the log may replace it.
        """
        self._state = RaftState(
            config=config,
            hard_state=hard_state,
            membership=membership,
            snapshot=snapshot,
            entries=entries,
            rng=rng,
            now_us=now_us,
            recovered_commit_index=recovered_commit_index,
        )
        self._now_us = now_us
        self.contradicted_by = NO_NODE
        """The last member whose message violated the protocol. The caller resets it."""
        self.wake: Callable[[], None] = _ignore
        """Called when an input or a proposal has left work for `tick` and `ready`."""

    # Input

    def step(self, sender: NodeId, message: Message, now_us: int) -> None:
        """Handle a member's message. Raise RolledBack or Diverged if this node must halt."""
        state = self._state
        self._now_us = now_us
        if self._contradicts(sender, message):
            self.contradicted_by = sender
            return
        if not self.is_redundant(sender, message):
            self.wake()
        match message:
            case AppendEntries():
                if self._follow(message.term, sender, now_us):
                    replication.on_append_entries(state, sender, message, now_us)
                else:
                    replication.stale_append(state, sender)
            case AppendEntriesResult():
                if self._leads(message.term, now_us):
                    replication.on_append_entries_result(state, sender, message, now_us)
            case RequestVote():
                election.on_request_vote(state, sender, message, now_us)
            case RequestVoteResult():
                election.on_request_vote_result(state, sender, message, now_us)
            case InstallSnapshot():
                if self._follow(message.term, sender, now_us):
                    snapshots.on_install(state, sender, message, now_us)
                else:
                    replication.stale_append(state, sender)
            case InstallSnapshotResult():
                if self._leads(message.term, now_us):
                    snapshots.on_install_result(state, sender, message, now_us)
            case TimeoutNow():
                if message.term == state.current_term and sender == state.leader_id:
                    transfer.on_timeout_now(state, now_us)
            case LogLost():
                if message.term == state.current_term:
                    rollback.on_log_lost(state, sender, message)

    def is_redundant(self, sender: NodeId, message: Message) -> bool:
        """Return whether a message can neither commit, confirm a round, nor let this leader send more.

        Such are most responses to heartbeats, and late acknowledgements of committed entries.
        """
        state = self._state
        progress = state.progress.get(sender)
        return (
            progress is not None
            and isinstance(message, AppendEntriesResult)
            and message.success
            and message.term == state.current_term
            and message.match_index <= state.commit_index
            and message.round <= state.round_confirmed
            and progress.next_index > state.log.last_index
            and state.transfer_to == NO_NODE
        )

    @property
    def waits_for_own_disk(self) -> bool:
        """Whether the completion of a local log write could make a difference.

        A leader's disk is only one vote, so it commits nothing until another member is ahead of the
        commit index.
        """
        state = self._state
        if state.role is not Role.LEADER or len(state.voters) == 1:
            return True
        return replication.is_peer_ahead(state)

    def _contradicts(self, sender: NodeId, message: Message) -> bool:
        """Return whether a message violates the protocol, and must be ignored.

        A term has at most one leader, so a second node that claims the same term is not followed.
        """
        state = self._state
        if message.term > state.current_term + TERM_JUMP_MAX:
            return True
        if not isinstance(message, _OF_A_LEADER):
            return False
        known = state.leader_id if message.term == state.current_term else NO_NODE
        return known not in (NO_NODE, sender)

    def _follow(self, term: Term, leader_id: NodeId, now_us: int) -> bool:
        """Follow the leader of `term`, or return False if that term is stale."""
        state = self._state
        if term < state.current_term:
            return False
        if term > state.current_term or state.role is not Role.FOLLOWER:
            state.become_follower(term, leader_id, now_us)
        return True

    def _leads(self, term: Term, now_us: int) -> bool:
        """Step down for a newer term. Return whether this node leads in `term`."""
        state = self._state
        if term > state.current_term:
            state.become_follower(term, NO_NODE, now_us)
        return state.role is Role.LEADER and term == state.current_term

    def link_lost(self, peer: NodeId, now_us: int) -> None:
        """Handle a closed or reset connection with a member."""
        self._now_us = now_us
        election.on_link_lost(self._state, peer, now_us)
        self.wake()

    def link_made(self, now_us: int) -> None:
        """Handle a new connection with a member, in either direction."""
        election.on_link_made(self._state, now_us)
        self.wake()

    def applied(self, index: Index) -> None:
        """Record the applied index, which guides the choice of leader and log compression."""
        self._state.applied_index = index
        self._state.log.compress_before(index)

    def stalled(self, missed_us: int) -> None:
        """Discount time in which this process was not running. Call it before the turn's input."""
        election.discount_stall(self._state, missed_us)

    def tick(self, now_us: int) -> bool:
        """Run the timers, and return whether one was due.

        Call it after the turn's input, so that a heartbeat that has arrived beats its timeout.
        """
        self._now_us = now_us
        state = self._state
        was_due = now_us >= self.next_deadline_us
        if was_due:
            election.tick(state, now_us)
        if state.memberships and replication.left_cluster(state):
            transfer.leave(state, now_us)
        if state.deferred_campaign and self.own_term_committed:
            transfer.yield_leadership(state, now_us)
        if state.transfer_to != NO_NODE:
            transfer.advance(state, now_us)
        return was_due

    def begin_term(self, *, stamp_us: int, wall_us: int) -> Index:
        """Append the no-op that starts a leader's term (Raft 8), and return its index."""
        state = self._state
        check(
            state.role is Role.LEADER and not state.term_begun,
            "a term begins once, after the election",
        )
        state.term_begun = True
        index = self._append(EntryKind.NOOP, b"", stamp_us, wall_us)
        state.own_first_index = index
        return index

    def propose(self, kind: EntryKind, data: bytes, *, stamp_us: int, wall_us: int) -> Index:
        """Append an entry and return its index. Raise NotLeader if this node cannot."""
        state = self._state
        if state.role is not Role.LEADER or not state.term_begun or state.transfer_to != NO_NODE:
            raise NotLeader
        return self._append(kind, data, stamp_us, wall_us)

    def _append(self, kind: EntryKind, data: bytes, stamp_us: int, wall_us: int) -> Index:
        state = self._state
        index = Index(state.log.last_index + 1)
        state.append(Entry(index, state.current_term, kind, stamp_us, wall_us, data))
        self.wake()
        return index

    def start_round(self) -> int:
        """Start a round, which the next Ready sends to every member. Return its number."""
        state = self._state
        check(state.role is Role.LEADER, "only a leader asks for a quorum")
        state.round += 1
        state.round_wanted = True
        self.wake()
        return state.round

    def transfer(self, target: NodeId, now_us: int) -> None:
        """Transfer leadership to `target`. Proposals are refused until it succeeds or times out."""
        transfer.begin(self._state, target, now_us)
        self.wake()

    def transfer_target(self) -> NodeId:
        """Return the best successor, or NO_NODE."""
        return transfer.best_target(self._state, self._now_us)

    def live_peers(self) -> list[NodeId]:
        """Return the members that have not been silent for an election timeout of this leadership."""
        return list(transfer.live_peers(self._state, self._now_us))

    def change_membership(self, new: Membership, *, stamp_us: int, wall_us: int) -> Index:
        """Propose a membership that differs by one member (thesis 4.1). Raise MembershipBusy or NotLeader."""
        state = self._state
        pending = state.memberships and state.memberships[-1][0] > state.commit_index
        if pending or not self.own_term_committed:
            raise MembershipBusy
        old, coming = set(state.membership.members), set(new.members)
        check(len({m.node_id for m in old ^ coming}) == 1, "one member changes at a time")
        index = self.propose(EntryKind.MEMBERSHIP, new.encode(), stamp_us=stamp_us, wall_us=wall_us)
        progress = state.progress
        for peer in state.peers():
            if peer not in progress:
                progress[peer] = election.new_progress(state, self._now_us)
        for peer in [peer for peer in progress if new.get(peer) is None]:
            del progress[peer]
        return index

    @property
    def disk_lags(self) -> bool:
        """Whether the followers have committed this leader's whole log without its own disk."""
        return transfer.disk_lags(self._state)

    # The disk

    def durable(self, write_number: int) -> None:
        """Record that all writes up to this number are durable."""
        state = self._state
        state.note_durable(write_number)
        if state.role is Role.LEADER:
            replication.advance_commit(state)
            if state.commit_index != state.handed_index:
                self.wake()

    def compact(self, meta: SnapshotMeta) -> None:
        """Drop the log that a durable local snapshot covers."""
        snapshots.compact(self._state, meta)

    def send_snapshot_chunk(
        self, peer: NodeId, meta: SnapshotMeta, offset: int, data: bytes, done: bool
    ) -> None:
        """Send a snapshot chunk that a Ready asked for."""
        snapshots.send_chunk(self._state, peer, meta, offset, data, done=done)
        self.wake()

    def snapshot_unavailable(self, peer: NodeId) -> None:
        """Restart a peer's snapshot, because its file has been replaced."""
        snapshots.restart(self._state, peer)
        self.wake()

    def chunk_stored(self) -> None:
        """Record that the received snapshot chunk is stored."""
        snapshots.chunk_stored(self._state)
        self.wake()

    def snapshot_installed(self, meta: SnapshotMeta) -> None:
        """Record that a received snapshot is durable and loaded."""
        snapshots.installed(self._state, meta)
        self.wake()

    def chunk_not_stored(self) -> None:
        """Record that a chunk did not fit on disk. The leader restarts after an election timeout."""
        snapshots.chunk_not_stored(self._state)
        self.wake()

    def snapshot_rejected(self, meta: SnapshotMeta) -> None:
        """Record that the received snapshot failed verification."""
        snapshots.rejected(self._state, meta)
        self.wake()

    # Output

    def ready(self) -> Ready:
        """Return the work that has accumulated since the last call."""
        state = self._state
        if state.log.dropped:
            state.log.free()
        if state.role is Role.LEADER and state.term_begun:
            if state.memberships:
                # A smaller quorum may have the entries already.
                replication.advance_commit(state)
            replication.replicate(state, self._now_us)
            snapshots.want_chunks(state, self._now_us)
        ready = Ready(
            term=state.current_term,
            leader_id=state.leader_id,
            write=state.take_write(),
            messages=state.messages,
            committed=replication.take_committed(state),
            round_confirmed=replication.confirmed_round(state),
            snapshot_wanted=state.snapshot_wanted,
            snapshot_chunks=state.snapshot_chunks,
            elected=state.elected,
            stepped_down=state.stepped_down,
        )
        state.messages = []
        state.snapshot_wanted = []
        state.snapshot_chunks = []
        state.elected = state.stepped_down = False
        return ready

    @property
    def next_deadline_us(self) -> int:
        """When `tick` is next due."""
        state = self._state
        if state.role is Role.LEADER:
            return state.heartbeat_due_us
        return state.election_deadline_us

    # Status

    @property
    def role(self) -> Role:
        """This node's role."""
        return self._state.role

    @property
    def term(self) -> Term:
        """The current term."""
        return self._state.current_term

    @property
    def leader_id(self) -> NodeId:
        """The leader as far as this node knows, or NO_NODE."""
        return self._state.leader_id

    @property
    def commit_index(self) -> Index:
        """The highest index known to be committed."""
        return self._state.commit_index

    @property
    def durable_index(self) -> Index:
        """The highest index that is on this node's disk."""
        return self._state.durable_index

    @property
    def durable_commit_index(self) -> Index:
        """The highest index that may be persisted as committed, or 0 until the term is durable.

        Otherwise this node could restart in an earlier term, and take a deposed leader that lacks
        the entry for one that has diverged.
        """
        state = self._state
        if state.hard_state_unsaved or state.hard_state_number > state.durable_number:
            return NO_INDEX
        return min(state.commit_index, state.durable_index)

    @property
    def last_index(self) -> Index:
        """The index of the last entry."""
        return self._state.log.last_index

    @property
    def last_stamp_us(self) -> int:
        """The highest stamp in the log."""
        return self._state.log.last_stamp_us

    @property
    def last_wall_us(self) -> int:
        """The highest wall-clock time in the log."""
        return self._state.log.last_wall_us

    @property
    def membership(self) -> Membership:
        """The membership in force, committed or not."""
        return self._state.membership

    @property
    def committed_membership(self) -> Membership:
        """The last membership known to be committed."""
        return self._state.committed_membership

    @property
    def membership_settled(self) -> bool:
        """Whether the membership in force is committed."""
        memberships = self._state.memberships
        return not memberships or memberships[-1][0] <= self._state.commit_index

    def peer_views(self) -> list[PeerView]:
        """Return what this leader knows of each other member."""
        return peer_views(self._state, self._now_us)

    @property
    def rolled_back(self) -> set[NodeId]:
        """The members that have lost entries that they acknowledged to this leader."""
        return {peer for peer, progress in self._state.progress.items() if progress.rolled_back}

    @property
    def transferring(self) -> bool:
        """Whether a leadership transfer is in progress."""
        return self._state.transfer_to != NO_NODE

    @property
    def own_term_committed(self) -> bool:
        """Whether this leader has committed an entry of its own term."""
        state = self._state
        return state.role is Role.LEADER and 0 < state.own_first_index <= state.commit_index

    def entry(self, index: Index) -> Entry:
        """Return an entry that is still in the log."""
        return self._state.log.entry(index)

    @property
    def state(self) -> RaftState:
        """The internal state, for the invariant checkers only."""
        return self._state

    def clone(self) -> Raft:
        """Return an independent copy."""
        return copy.deepcopy(self)

    def digest(self) -> bytes:
        """Return a 16-byte hash of the term, vote, role, commit index and log."""
        state = self._state
        parts = (
            state.current_term,
            state.voted_for,
            state.role.name,
            state.commit_index,
            state.log.base_index,
            state.log.base_term,
            [(e.index, e.term, e.kind, e.data) for e in state.log.all_entries()],
        )
        return hashlib.blake2b(repr(parts).encode(), digest_size=16).digest()
