"""Leadership transfer (thesis 3.10): stop proposing, let the successor catch up, then ask it to campaign at once."""

from raftlock.raft import election
from raftlock.raft.messages import TimeoutNow
from raftlock.raft.state import Progress, RaftState
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.invariant import check


def begin(state: RaftState, target: NodeId, now_us: int) -> None:
    """Begin to hand leadership to another voter. It is given up after an election timeout."""
    check(
        target in state.voters and target != state.config.node_id,
        "leadership goes to another voter",
    )
    state.transfer_to = target
    state.transfer_deadline_us = now_us + state.config.election_max_us
    state.transfer_sent = False


def advance(state: RaftState, now_us: int) -> None:
    """Send TimeoutNow once the target has the whole log; give up when it takes too long."""
    if state.transfer_to == NO_NODE:
        return
    progress = state.progress.get(state.transfer_to)
    if progress is None or now_us >= state.transfer_deadline_us:
        state.transfer_to = NO_NODE
    elif not state.transfer_sent and progress.match_index == state.log.last_index:
        # A laggard would only raise the term and lose.
        state.transfer_sent = True
        state.send(state.transfer_to, TimeoutNow(term=state.current_term), after_write=0)


def leave(state: RaftState, now_us: int) -> None:
    """End the leadership of who is no voter any more, handing it over first where somebody can take it.

    The others would notice by their election timeouts alone: the links of a leader that steps down stay open.
    """
    target = best_target(state, now_us)
    if state.transfer_to == NO_NODE and not state.leaving and target != NO_NODE:
        state.leaving = True
        begin(state, target, now_us)
    advance(state, now_us)
    if state.transfer_sent or state.transfer_to == NO_NODE:
        state.become_follower(state.current_term, NO_NODE, now_us)


def give_way(state: RaftState, now_us: int) -> None:
    """Hand over a leadership that would serve late, now that a majority has the whole log.

    The last leader died between its sends to two followers. The one with the longer log had to win, however much of it was
    left to apply. Only to one that is ahead by more than the election costs: two that are both late would take turns.
    """
    state.gave_way = False
    target = best_target(state, now_us)
    if target == NO_NODE:
        return
    applied_there = min(state.progress[target].applied_index, state.log.last_index)
    if election.takes_long_to_apply(state, applied_there):
        begin(state, target, now_us)


def on_timeout_now(state: RaftState, now_us: int) -> None:
    """Campaign at once, without asking first whether votes would be given."""
    if state.is_voter:
        election.campaign(state, now_us, pre_vote=False, transfer=True)


def best_target(state: RaftState, now_us: int) -> NodeId:
    """Return the voter that was heard of late and would serve soonest, or NO_NODE.

    That is who has applied most. One that was started again has the whole log at once, and its table seconds later.
    """
    fresh = [(p.applied_index, p.match_index, -peer) for peer, p in _fresh(state, now_us)]
    return NodeId(-max(fresh)[2]) if fresh else NO_NODE


def disk_lags(state: RaftState) -> bool:
    """Return whether the others have committed a leader's whole log without its own disk (thesis 10.2.1)."""
    return state.durable_index < state.commit_index == state.log.last_index


def _fresh(state: RaftState, now_us: int) -> list[tuple[NodeId, Progress]]:
    since = now_us - state.config.election_min_us
    return [
        (peer, progress)
        for peer, progress in state.progress.items()
        if peer in state.voters and progress.heard_us >= since
    ]
