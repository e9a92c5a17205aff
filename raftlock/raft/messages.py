"""The messages of consensus (Raft figure 2 and figure 13; thesis 3.10, 4.2.3, 6.4, 9.6). The sender comes beside.

They are msgspec's structs: a frozen dataclass takes several times as long to make, and each entry needs some.
"""

from msgspec import Struct

from raftlock_wire.entry import Entry, SnapshotMeta
from raftlock_wire.ids import NO_INDEX, NO_TERM, Index, NodeId, Term


class RequestVote(Struct, frozen=True, kw_only=True):
    """A candidate asks for a vote (Raft 5.2). `pre_vote` asks without raising the term (thesis 9.6)."""

    term: Term
    last_log_index: Index
    last_log_term: Term
    pre_vote: bool = False
    transfer: bool = False
    """The leader asked for this election (thesis 3.10): voters do not refuse because they hear a leader."""


class RequestVoteResult(Struct, frozen=True, kw_only=True):
    """A voter's answer. A refusal carries the voter's own term, so that nobody is stuck behind (decision 18)."""

    term: Term
    granted: bool
    pre_vote: bool = False
    asked_term: Term = NO_TERM
    """The term of the request that this answers: an answer to an earlier campaign counts in no later one."""


class AppendEntries(Struct, frozen=True, kw_only=True):
    """The leader replicates (Raft 5.3); without entries it is a heartbeat. `round` is the newest quorum round."""

    term: Term
    leader_id: NodeId
    prev_log_index: Index
    prev_log_term: Term
    entries: tuple[Entry, ...]
    leader_commit: Index
    round: int
    prev_log_wall_us: int | None = None
    """The wall time of the previous entry, while the leader probes for where the logs agree."""


class AppendEntriesResult(Struct, frozen=True, kw_only=True):
    """A follower's answer. On success its log matches the leader's, durably, up to `match_index`."""

    term: Term
    success: bool
    match_index: Index
    conflict_term: Term = NO_TERM
    """On a refusal: the term of the follower's entry at prev_log_index; 0 if it has none there."""
    conflict_index: Index = NO_INDEX
    """On a refusal: the first index of that term, or the one after the follower's last entry (Raft 5.3)."""
    round: int = 0
    applied_index: Index = NO_INDEX
    """On success: how much of what matches it has applied. No safety rests on it: it is for choosing a successor."""


class InstallSnapshot(Struct, frozen=True, kw_only=True):
    """A chunk of a snapshot (Raft figure 13). `meta` names it whole: chunks of two snapshots are never mixed."""

    term: Term
    leader_id: NodeId
    meta: SnapshotMeta
    offset: int
    data: bytes
    done: bool
    round: int


class InstallSnapshotResult(Struct, frozen=True, kw_only=True):
    """The follower has stored what lies before `next_offset` of the snapshot that `meta_sha256` names."""

    term: Term
    meta_index: Index
    meta_sha256: bytes
    next_offset: int
    round: int


class TimeoutNow(Struct, frozen=True, kw_only=True):
    """The leader asks its chosen successor to campaign at once (thesis 3.10)."""

    term: Term


class LogLost(Struct, frozen=True, kw_only=True):
    """The leader tells a follower that it no longer has an entry that it acknowledged in this term."""

    term: Term
    index: Index
    index_term: Term
    """The term of that entry; 0 if the leader has compacted it."""


type Message = (
    RequestVote
    | RequestVoteResult
    | AppendEntries
    | AppendEntriesResult
    | InstallSnapshot
    | InstallSnapshotResult
    | TimeoutNow
    | LogLost
)
