"""A leader's read-only view of the other members: their lag, and when they were last heard."""

from typing import NamedTuple

from raftlock.raft.state import Mode, RaftState
from raftlock_wire.ids import NO_INDEX, Index, NodeId
from raftlock_wire.limits import PROMOTE_BEHIND_MAX


class PeerView(NamedTuple):
    """One other member, as its leader sees it."""

    node_id: NodeId
    match_index: Index
    behind: int
    """The number of the leader's entries that it is not known to have.

    While all of them may still be on their way, it is at most PROMOTE_BEHIND_MAX. Under load, a
    healthy member in another region always lacks more than that.
    """
    heard_us: int | None
    """The time since its last response, or None if there was none in this term."""
    keeps_up: bool
    """Whether replication to it is pipelined, and it was heard within an election timeout."""
    rolled_back: bool = False
    """Whether it has lost entries that it acknowledged in this term."""
    applied_index: Index = NO_INDEX


def peer_views(state: RaftState, now_us: int) -> list[PeerView]:
    """Return a view of each peer, ordered by ID. The list is empty except on a leader."""
    found = []
    for peer in sorted(state.progress):
        progress = state.progress[peer]
        # `heard_us` starts as the time that the progress was created, which is not a response.
        answered = progress.round > 0 or progress.match_index > 0
        heard_us = max(0, now_us - progress.heard_us) if answered else None
        keeps_up = (
            progress.mode is Mode.REPLICATE
            and not progress.rolled_back
            and heard_us is not None
            and heard_us <= state.config.election_min_us
        )
        behind = max(0, state.log.last_index - progress.match_index)
        if keeps_up and behind > PROMOTE_BEHIND_MAX and _is_recent(state, progress.match_index + 1):
            behind = PROMOTE_BEHIND_MAX
        found.append(
            PeerView(
                peer,
                progress.match_index,
                behind,
                heard_us,
                keeps_up,
                progress.rolled_back,
                progress.applied_index,
            )
        )
    return found


def _is_recent(state: RaftState, index: int) -> bool:
    """Return whether an entry precedes the last by less than a quarter of an election timeout."""
    log = state.log
    if index <= log.base_index:
        return False
    return log.last_stamp_us - log.entry(index).stamp_us < state.config.election_min_us // 4
