"""All mutable state of the Raft core, and the operations that the other modules share."""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Protocol

from msgspec import Struct

from raftlock.raft.log import Log
from raftlock.raft.messages import Message, RequestVote
from raftlock.raft.ready import Outgoing, SnapshotChunk, SnapshotWanted
from raftlock_wire.entry import Entry, EntryKind, HardState, SnapshotMeta, Write
from raftlock_wire.ids import NO_INDEX, NO_NODE, Index, NodeId, Term
from raftlock_wire.invariant import check
from raftlock_wire.membership import Membership, decode_membership

ELECTION_BACKOFF_MAX = 3
"""The most times that the election timeout doubles."""
LINK_LOST_PAUSE_US = 10_000
"""A follower that loses its connection to the leader campaigns after a random delay up to this."""


class Rng(Protocol):
    """The source of randomness."""

    def randrange(self, start: int, stop: int) -> int:
        """Return an integer in [start, stop)."""


class Role(Enum):
    """A node's role in its current term."""

    FOLLOWER = auto()
    PRE_CANDIDATE = auto()
    CANDIDATE = auto()
    LEADER = auto()


class Mode(Enum):
    """How a leader sends to a peer."""

    PROBE = auto()
    """One message at a time, until the point where the logs agree is found."""
    REPLICATE = auto()
    """Pipelined within the window."""
    SNAPSHOT = auto()
    """The peer needs entries that have been compacted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """Times in microseconds, sizes in bytes. The defaults are for one local network."""

    node_id: NodeId
    heartbeat_us: int = 30_000
    election_min_us: int = 150_000
    election_max_us: int = 300_000
    inflight_messages_max: int = 64
    inflight_bytes_max: int = 4 << 20
    append_entries_max: int = 256
    append_bytes_max: int = 1 << 20
    snapshot_chunk_size: int = 256 << 10
    incarnation: str = ""
    """The ID of this node's data directory, or empty to skip the check.

    The same node ID with another incarnation is a different member.
    """
    compact_keep_bytes: int = 64 << 20
    """The log to keep before a snapshot, so that a slightly slow follower needs no snapshot."""


@dataclass(slots=True)
class Progress:
    """What a leader knows of one peer."""

    next_index: Index
    match_index: Index = NO_INDEX
    match_round: int = 0
    """The first round that begins after `match_index` was acknowledged."""
    rolled_back: bool = False
    """Whether it has lost entries up to `match_index`. It then counts in no quorum."""
    applied_index: Index = NO_INDEX
    """From its latest response."""
    mode: Mode = Mode.PROBE
    probe_sent: bool = False
    inflight: deque[tuple[Index, int]] = field(default_factory=deque)
    """The last index and size of each message in flight."""
    inflight_bytes: int = 0
    heard_us: int = 0
    acked_us: int = 0
    """When the window last advanced. After an election timeout, its messages count as lost."""
    current_until_us: int = 0
    """Until when the last entries that it was sent stand in for a heartbeat."""
    round: int = 0
    round_sent: int = 0
    snapshot: SnapshotMeta | None = None
    snapshot_offset: int = 0
    snapshot_asked_us: int = 0

    def probe_from(self, index: int) -> None:
        """Send one message at a time from `index` on."""
        self.mode = Mode.PROBE
        self.next_index = Index(max(index, self.match_index + 1))
        self.probe_sent = False
        self.inflight.clear()
        self.inflight_bytes = 0


@dataclass(slots=True)
class Incoming:
    """A snapshot that this node is receiving."""

    meta: SnapshotMeta
    next_offset: int = 0
    storing: bool = False
    installing: bool = False
    heard: tuple[Term, int] = (Term(0), 0)
    """The term and round of its latest message."""

    def round_in(self, term: Term) -> int:
        """Return the round to echo in `term`, or 0: another leader's round must confirm nothing."""
        return self.heard[1] if self.heard[0] == term else 0


class PendingWrite(Struct, gc=False):
    """A write that is not yet durable, and the entries that it contains."""

    number: int
    first: Index
    last: Index


class RaftState:
    """The state of one Raft member."""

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
        self.config = config
        self.rng = rng
        self.current_term = hard_state.term
        self.voted_for = hard_state.voted_for
        self.log = Log(snapshot, entries)
        self.snapshot = snapshot
        self.base_membership = membership
        self.membership = membership
        """The membership in force: the last one in the log, committed or not (thesis 4.1)."""
        self.voters = membership.voters
        """The members that count towards a quorum."""
        self.memberships: list[tuple[Index, Membership]] = []
        for entry in self.log.all_entries():
            self.note_membership(entry)
        self.commit_index = self.log.base_index
        self.recovered_commit_index = recovered_commit_index
        """The commit index persisted before the restart. It is used only to detect divergence."""
        self.handed_index = self.log.base_index
        """The last entry handed out to be applied."""
        self.applied_index = self.log.base_index
        """The last entry that the state machine has reported as applied."""
        self.role = Role.FOLLOWER
        self.leader_id = NO_NODE
        self.leader_heard_us: int | None = None
        self.votes: dict[NodeId, bool] = {}
        self.elections = 0
        """The elections that this node has taken part in since the last commit."""
        self.progress: dict[NodeId, Progress] = {}
        self.election_deadline_us = 0
        self.rejected_pre_vote: tuple[NodeId, RequestVote] | None = None
        """The last pre-vote that was refused in favour of the current leader, and its sender."""
        self.deferred_campaign = False
        """Whether it let others campaign first because of its apply backlog, and has not led since.
        """
        self.heartbeat_due_us = 0
        self.term_begun = False
        self.own_first_index = Index(0)
        self.round = 0
        self.round_wanted = False
        self.round_confirmed = 0
        """The latest confirmed round that a Ready has reported."""
        self.transfer_to = NO_NODE
        self.transfer_deadline_us = 0
        self.transfer_sent = False
        self.leaving = False
        """Whether this leader has made its one attempt to transfer after being removed."""
        self.incoming: Incoming | None = None
        self.elected = False
        self.stepped_down = False
        self.messages: list[Outgoing] = []
        self.snapshot_wanted: list[SnapshotWanted] = []
        self.snapshot_chunks: list[SnapshotChunk] = []
        # The disk. Everything that was recovered is durable.
        self.write_number = 0
        self.durable_number = 0
        self.durable_index = self.log.last_index
        self.unsaved_from: Index | None = None
        self.hard_state_unsaved = False
        self.hard_state_number = 0
        """The number of the last write that contains the term and vote."""
        self.placed: deque[PendingWrite] = deque()
        self.reset_election_timer(now_us)

    # Membership

    def update_membership(self) -> None:
        """Put the last membership in force. Call it after a change of `memberships`."""
        self.membership = self.memberships[-1][1] if self.memberships else self.base_membership
        self.voters = self.membership.voters

    @property
    def committed_membership(self) -> Membership:
        """The last membership known to be committed, which no truncation can undo."""
        for index, members in reversed(self.memberships):
            if index <= self.commit_index:
                return members
        return self.base_membership

    def note_membership(self, entry: Entry) -> None:
        """Put a membership in force when its entry is appended."""
        if entry.kind is EntryKind.MEMBERSHIP:
            self.memberships.append((entry.index, decode_membership(entry.data)))
            self.update_membership()

    @property
    def is_voter(self) -> bool:
        """Whether this node may campaign."""
        config = self.config
        if config.node_id not in self.voters:
            return False
        # A node with a replaced disk replays memberships that list its ID as a voter, but those
        # meant its previous directory.
        return not config.incarnation or self.membership.lists(config.node_id, config.incarnation)

    # Time

    def reset_election_timer(self, now_us: int) -> None:
        """Draw a new election timeout (Raft 5.2)."""
        config = self.config
        timeout_us = self.rng.randrange(config.election_min_us, config.election_max_us)
        self.election_deadline_us = now_us + self.timeout_multiplier * timeout_us

    @property
    def timeout_multiplier(self) -> int:
        """The factor by which election and check-quorum timeouts are currently stretched.

        If busy disks or CPUs make a vote take longer than the timeout, each candidate is superseded
        before its votes arrive, and no term gets a leader. So from the second election without a
        commit, each one doubles the timeouts of the nodes that take part.
        """
        return 1 << min(max(self.elections - 1, 0), ELECTION_BACKOFF_MAX)

    # The disk

    def fence(self) -> int:
        """Return the number of the write that makes everything decided so far durable."""
        if self.hard_state_unsaved or self.unsaved_from is not None:
            return self.write_number + 1
        return self.write_number

    def fence_for(self, match_index: Index) -> int:
        """Return the write that an acknowledgement up to `match_index` must wait for.

        A heartbeat refers to entries that are already durable, and must not wait for a disk that is
        busy with others. The leader would mistake a slow disk for a lost quorum.
        """
        if (
            self.hard_state_unsaved
            or self.unsaved_from is not None
            or match_index > self.durable_index
        ):
            return self.fence()
        return self.hard_state_number

    def take_write(self) -> Write | None:
        """Return what must be persisted since the last call."""
        if not self.hard_state_unsaved and self.unsaved_from is None:
            return None
        self.write_number += 1
        entries: tuple[Entry, ...] = ()
        if self.unsaved_from is not None:
            entries = tuple(self.log.between(self.unsaved_from, self.log.last_index))
            self.placed.append(
                PendingWrite(self.write_number, self.unsaved_from, self.log.last_index)
            )
        hard_state = None
        if self.hard_state_unsaved:
            hard_state = HardState(self.current_term, self.voted_for)
            # Even an acknowledgement of old entries carries the term, so it waits for this write.
            self.hard_state_number = self.write_number
        self.hard_state_unsaved = False
        self.unsaved_from = None
        return Write(self.write_number, hard_state, entries)

    def note_durable(self, number: int) -> None:
        """Record that all writes up to `number` are durable.

        An entry is durable once the write that last placed it is. If a later write replaces some of
        a write's entries, the earlier write makes only those before them durable.
        """
        check(number <= self.write_number, "only writes that were handed out become durable")
        self.durable_number = max(self.durable_number, number)
        while self.placed and self.placed[0].number <= number:
            done = self.placed.popleft()
            last = done.last
            for later in self.placed:
                last = min(last, Index(later.first - 1))
            if self.unsaved_from is not None:
                last = min(last, Index(self.unsaved_from - 1))
            self.durable_index = Index(max(self.durable_index, last))

    # The log

    def append(self, entry: Entry) -> None:
        """Append one entry at the end."""
        log = self.log
        check(entry.index == log.last_index + 1, "entries are appended without a gap")
        check(
            entry.stamp_us >= log.last_stamp_us and entry.wall_us >= log.last_wall_us,
            "stamps and wall times in the log never go back (L7, decision 10)",
        )
        log.append(entry)
        if self.unsaved_from is None:
            self.unsaved_from = entry.index
        self.note_membership(entry)

    def truncate(self, from_index: Index) -> None:
        """Remove entries that conflict with the leader's. Committed entries are never removed."""
        check(
            from_index > self.commit_index,
            "a committed entry is never removed (leader completeness)",
        )
        self.log.truncate(from_index)
        self.durable_index = Index(min(self.durable_index, from_index - 1))
        self.unsaved_from = (
            from_index if self.unsaved_from is None else min(self.unsaved_from, from_index)
        )
        while self.memberships and self.memberships[-1][0] >= from_index:
            self.memberships.pop()
            self.update_membership()

    def commit_to(self, index: Index) -> None:
        """Advance the commit index, which never decreases."""
        if index > self.commit_index:
            check(index <= self.log.last_index, "only entries that the log holds are committed")
            self.commit_index = index
            self.elections = 0

    # Messages and roles

    def send(self, to: NodeId, message: Message, *, after_write: int) -> None:
        """Queue a message. It waits until the term is durable, or a crash could reuse that term."""
        if self.hard_state_unsaved:
            after_write = self.write_number + 1
        elif self.hard_state_number > self.durable_number:
            after_write = max(after_write, self.hard_state_number)
        self.messages.append(Outgoing(to, message, after_write))

    def become_follower(self, term: Term, leader_id: NodeId, now_us: int) -> None:
        """Become a follower in `term`, which must not be below the current one."""
        if term > self.current_term:
            self.current_term = term
            self.voted_for = NO_NODE
            self.hard_state_unsaved = True
        if self.role is Role.LEADER:
            self.stepped_down = True
            self.elected = False
            self.term_begun = False
            self.round_wanted = False
            self.progress.clear()
            self.transfer_to = NO_NODE
            self.transfer_sent = self.leaving = False
        if self.role is not Role.FOLLOWER:
            self.reset_election_timer(now_us)
            self.leader_heard_us = None
        self.role = Role.FOLLOWER
        self.leader_id = leader_id
        self.votes = {}

    def peers(self) -> list[NodeId]:
        """Return the other members, including learners, ordered by ID."""
        return [m.node_id for m in self.membership.members if m.node_id != self.config.node_id]
