"""Raft's messages (Raft figures 2 and 13; thesis 3.10, 4.2.3, 6.4, 9.6).

The sender is known from the connection. These are msgspec structs because every entry needs
several, and frozen dataclasses are much slower to create.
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
    """The leader asked for this election (thesis 3.10), so hearing a leader is no reason to refuse.
    """


class RequestVoteResult(Struct, frozen=True, kw_only=True):
    """A voter's response. It carries the voter's term, so that a stale candidate catches up."""

    term: Term
    granted: bool
    pre_vote: bool = False
    asked_term: Term = NO_TERM
    """The term of the request, so that a response to an earlier campaign is not counted."""


class AppendEntries(Struct, frozen=True, kw_only=True):
    """Replicates entries (Raft 5.3), or is a heartbeat. `round` is the leader's latest round."""

    term: Term
    leader_id: NodeId
    prev_log_index: Index
    prev_log_term: Term
    entries: tuple[Entry, ...]
    leader_commit: Index
    round: int
    prev_log_wall_us: int | None = None
    """The previous entry's wall-clock time. It is sent while probing, to detect divergence."""


class AppendEntriesResult(Struct, frozen=True, kw_only=True):
    """A follower's response. On success, its log durably matches up to `match_index`."""

    term: Term
    success: bool
    match_index: Index
    conflict_term: Term = NO_TERM
    """On refusal: the term of the follower's entry at `prev_log_index`, or 0 if it has none."""
    conflict_index: Index = NO_INDEX
    """On refusal: the first index of that term, or the follower's last index plus 1 (Raft 5.3)."""
    round: int = 0
    applied_index: Index = NO_INDEX
    """On success: the applied index. It only guides the choice of a successor, never safety."""


class InstallSnapshot(Struct, frozen=True, kw_only=True):
    """A snapshot chunk (Raft figure 13). `meta` keeps chunks of different snapshots apart."""

    term: Term
    leader_id: NodeId
    meta: SnapshotMeta
    offset: int
    data: bytes
    done: bool
    round: int


class InstallSnapshotResult(Struct, frozen=True, kw_only=True):
    """The follower has stored the snapshot `meta_sha256` up to `next_offset`."""

    term: Term
    meta_index: Index
    meta_sha256: bytes
    next_offset: int
    round: int


class TimeoutNow(Struct, frozen=True, kw_only=True):
    """The leader asks its chosen successor to campaign at once (thesis 3.10)."""

    term: Term


class LogLost(Struct, frozen=True, kw_only=True):
    """The leader tells a follower that it has lost an entry that it acknowledged in this term."""

    term: Term
    index: Index
    index_term: Term
    """The term of that entry, or 0 if the leader has compacted it."""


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
