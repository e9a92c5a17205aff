"""Detects members that have lost durable state, such as a VM restored from an older disk image.

Raft assumes that this never happens, so a node with proof of it halts. Catching it up would be
unsafe: it may also have forgotten a vote, and could help one leader commit while another, elected
with that vote, is still leading.
"""

from raftlock.raft.log import Position
from raftlock.raft.messages import AppendEntriesResult, LogLost
from raftlock.raft.state import Progress, RaftState
from raftlock_wire.ids import Index, NodeId, Term


class RolledBack(Exception):
    """This node's log lacks an entry that it has acknowledged."""

    def __init__(self, *, leader: NodeId, index: Index) -> None:
        super().__init__(f"its log lacks entry {index}, which it had acknowledged to node {leader}")


class Diverged(Exception):
    """The leader's log contradicts this node's committed history: a majority has lost entries."""

    def __init__(self, *, leader: NodeId, index: Index) -> None:
        super().__init__(
            f"node {leader} leads with a log that contradicts this node's committed history, at or before entry {index}"
        )


# The leader's side


def check_follower(state: RaftState, progress: Progress, answer: AppendEntriesResult) -> None:
    """Decide from a response whether a follower has lost entries that it acknowledged this term.

    A delayed or duplicated refusal looks the same as one after a loss, so only the response to a
    round that began after the acknowledgement counts.
    """
    term = state.log.term_at(progress.match_index)
    denies = (
        not answer.success
        and 0 < answer.conflict_index <= progress.match_index
        and (not answer.conflict_term or term not in (None, answer.conflict_term))
    )
    if answer.round >= progress.match_round:
        progress.rolled_back = denies
    elif denies and state.round < progress.match_round:
        state.round += 1
        state.round_wanted = True


def tell_follower(state: RaftState, peer: NodeId, progress: Progress) -> None:
    """Tell a follower which acknowledged entry it lacks."""
    index = progress.match_index
    lost = LogLost(
        term=state.current_term, index=index, index_term=state.log.term_at(index) or Term(0)
    )
    state.send(peer, lost, after_write=0)


# The follower's side


def on_log_lost(state: RaftState, leader: NodeId, message: LogLost) -> None:
    """Raise RolledBack if the entry is really missing. The message may predate a restart."""
    term = state.log.term_at(message.index)
    differs = bool(term and message.index_term and term != message.index_term)
    if message.index > state.log.last_index or differs:
        raise RolledBack(leader=leader, index=message.index)


def check_leader(state: RaftState, leader: NodeId, theirs: Position) -> None:
    """Raise Diverged unless an entry of the leader's log is consistent with this node's history."""
    log = state.log
    if theirs.wall_us is not None and log.term_at(theirs.index) == theirs.term:
        # A rolled-back majority reuses terms, so index and term alone do not identify an entry.
        if log.position(theirs.index).wall_us != theirs.wall_us:
            raise Diverged(leader=leader, index=theirs.index)
        return
    committed = max(state.commit_index, state.recovered_commit_index)
    ours = log.position(min(max(theirs.index, log.base_index), committed))
    # Terms and wall-clock times never decrease along a log, and every leader has all committed
    # entries.
    if (theirs.index <= ours.index and _is_newer(theirs, ours)) or (
        theirs.index >= ours.index and _is_newer(ours, theirs)
    ):
        raise Diverged(leader=leader, index=ours.index)


def _is_newer(one: Position, other: Position) -> bool:
    if one.wall_us is not None and other.wall_us is not None and one.wall_us > other.wall_us:
        return True
    return one.term > other.term
