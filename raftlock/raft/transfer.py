"""Leadership transfer (thesis 3.10): stop proposing, let the target catch up, send TimeoutNow."""

from raftlock.raft import election
from raftlock.raft.messages import TimeoutNow
from raftlock.raft.state import Progress, RaftState
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.invariant import check


def begin(state: RaftState, target: NodeId, now_us: int) -> None:
    """Start a transfer to another voter. It is abandoned after an election timeout."""
    check(
        target in state.voters and target != state.config.node_id,
        "leadership goes to another voter",
    )
    state.transfer_to = target
    state.transfer_deadline_us = now_us + state.config.election_max_us
    state.transfer_sent = False


def advance(state: RaftState, now_us: int) -> None:
    """Send TimeoutNow once the target has the whole log, or abandon the transfer at its deadline."""
    if state.transfer_to == NO_NODE:
        return
    progress = state.progress.get(state.transfer_to)
    if progress is None or now_us >= state.transfer_deadline_us:
        state.transfer_to = NO_NODE
    elif not state.transfer_sent and progress.match_index == state.log.last_index:
        # Only now: a target with a shorter log would raise the term and then lose.
        state.transfer_sent = True
        state.send(state.transfer_to, TimeoutNow(term=state.current_term), after_write=0)


def leave(state: RaftState, now_us: int) -> None:
    """Step down after being removed as a voter, transferring leadership first if possible.

    Without a transfer the others would wait for an election timeout, because this node's
    connections stay open.
    """
    target = best_target(state, now_us)
    if state.transfer_to == NO_NODE and not state.leaving and target != NO_NODE:
        state.leaving = True
        begin(state, target, now_us)
    advance(state, now_us)
    if state.transfer_sent or state.transfer_to == NO_NODE:
        state.become_follower(state.current_term, NO_NODE, now_us)


def yield_leadership(state: RaftState, now_us: int) -> None:
    """Transfer leadership away from a node with a long apply backlog, once a quorum has its log.

    If a leader dies between its sends to two followers, the one with the longer log must win,
    however much it has left to apply. The target must be ahead by more than an election costs, or
    two slow nodes would pass leadership back and forth.
    """
    state.deferred_campaign = False
    target = best_target(state, now_us)
    if target == NO_NODE:
        return
    applied_there = min(state.progress[target].applied_index, state.log.last_index)
    if election.takes_long_to_apply(state, applied_there):
        begin(state, target, now_us)


def on_timeout_now(state: RaftState, now_us: int) -> None:
    """Campaign at once, skipping the pre-vote."""
    if state.is_voter:
        election.campaign(state, now_us, pre_vote=False, transfer=True)


def best_target(state: RaftState, now_us: int) -> NodeId:
    """Return the recently heard voter that has applied the most, or NO_NODE.

    The applied index matters because a restarted node has its whole log at once, but takes seconds
    to rebuild its table.
    """
    live = live_peers(state, now_us).items()
    able = [(p.applied_index, p.match_index, -peer) for peer, p in live if peer in state.voters]
    return NodeId(-max(able)[2]) if able else NO_NODE


def disk_lags(state: RaftState) -> bool:
    """Return whether the followers committed the whole log before this leader (thesis 10.2.1)."""
    return state.durable_index < state.commit_index == state.log.last_index


def live_peers(state: RaftState, now_us: int) -> dict[NodeId, Progress]:
    """Return the peers that have not been silent for an election timeout of this leadership."""
    since_us = now_us - state.config.election_min_us
    return {peer: p for peer, p in state.progress.items() if p.heard_us >= since_us}
