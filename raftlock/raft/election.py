"""Elections: timeouts, pre-vote, voting and check-quorum (Raft 5.2, 5.4.1; thesis 6.2, 9.6)."""

from raftlock.raft.messages import RequestVote, RequestVoteResult
from raftlock.raft.quorum import VoteResult, majority, vote_result
from raftlock.raft.state import LINK_LOST_PAUSE_US, Mode, Progress, RaftState, Role
from raftlock_wire.ids import NO_NODE, Index, NodeId, Term

LATE_BYTES = 1 << 20
"""The bytes of log that take about as long to apply as an election: 25,000 short commands."""
LATE_ENTRIES = 512
"""The number of entries that take that long, however small they are."""


def tick(state: RaftState, now_us: int) -> None:
    """Campaign after an election timeout, or step down after one without contact with a quorum."""
    if state.role is Role.LEADER:
        if not has_quorum_contact(state, now_us):
            state.become_follower(state.current_term, NO_NODE, now_us)
    elif now_us >= state.election_deadline_us:
        defers = state.leader_id != NO_NODE and has_apply_backlog(state)
        state.deferred_campaign |= defers
        state.reset_election_timer(now_us)
        if defers and state.leader_heard_us is None:
            # The other nodes have lost their connections too, and campaign at once. Wait only
            # briefly, since they may be just as far behind.
            state.election_deadline_us = now_us + _head_start_us(state)
        state.leader_id = NO_NODE
        state.leader_heard_us = None
        if state.is_voter and not defers:
            campaign(state, now_us, pre_vote=True)


def _head_start_us(state: RaftState) -> int:
    """Return the time to leave another node for winning an election that it is about to start."""
    return state.config.election_min_us // 3


def discount_stall(state: RaftState, missed_us: int) -> None:
    """Do not count time in which this node was not running as silence of its peers.

    A stalled leader sent nothing for them to answer. A follower's leader may have stalled with it,
    and its heartbeat is then on the way. A node without a leader has nothing to wait for.
    """
    if state.role is Role.LEADER:
        for progress in state.progress.values():
            progress.heard_us += missed_us
    elif state.leader_id != NO_NODE and state.leader_heard_us is not None:
        state.election_deadline_us += missed_us


def has_apply_backlog(state: RaftState) -> bool:
    """Return whether this node has so much to apply that others should campaign first, once."""
    return takes_long_to_apply(state, state.log.last_index)


def takes_long_to_apply(state: RaftState, last: Index) -> bool:
    """Return whether applying the log up to `last` would take longer than an election."""
    size = 0
    first = max(state.applied_index, state.log.base_index) + 1
    if last - first >= LATE_ENTRIES:
        return True
    for entry in state.log.between(first, last):
        size += len(entry.data)
        if size > LATE_BYTES:
            return True
    return False


def has_quorum_contact(state: RaftState, now_us: int) -> bool:
    """Return whether a quorum, including this node, was heard within an election timeout."""
    since = now_us - state.timeout_multiplier * state.config.election_min_us
    heard = int(state.is_voter)
    for voter in state.voters:
        progress = state.progress.get(voter)
        heard += progress is not None and progress.heard_us >= since
    return heard >= majority(state.voters)


def campaign(state: RaftState, now_us: int, *, pre_vote: bool, transfer: bool = False) -> None:
    """Start a pre-vote or an election."""
    own = state.config.node_id
    state.votes = {own: True}
    state.leader_id = NO_NODE
    if pre_vote:
        state.role = Role.PRE_CANDIDATE
        term = Term(state.current_term + 1)
    else:
        state.role = Role.CANDIDATE
        state.current_term = term = Term(state.current_term + 1)
        state.voted_for = own
        state.hard_state_unsaved = True
        state.elections += 1
        state.reset_election_timer(now_us)
    request = RequestVote(
        term=term,
        last_log_index=state.log.last_index,
        last_log_term=state.log.last_term,
        pre_vote=pre_vote,
        transfer=transfer,
    )
    # Persist the candidate's own vote first, or after a crash it could vote again in this term.
    fence = 0 if pre_vote else state.fence()
    for voter in sorted(state.voters):
        if voter != own:
            state.send(voter, request, after_write=fence)
    _count(state, now_us)


def on_request_vote(state: RaftState, sender: NodeId, message: RequestVote, now_us: int) -> None:
    """Grant or refuse a vote or pre-vote."""
    if message.term < state.current_term or (_hears_leader(state, now_us) and not message.transfer):
        # A voter that hears a leader stays with it (thesis 4.2.3). The refusal carries its term, so
        # that a candidate in an older one catches up.
        _answer(state, sender, message, granted=False)
        if message.pre_vote:
            state.rejected_pre_vote = (sender, message)
        return
    up_to_date = (message.last_log_term, message.last_log_index) >= (
        state.log.last_term,
        state.log.last_index,
    )
    if message.pre_vote:
        _answer(state, sender, message, granted=up_to_date and message.term > state.current_term)
        if state.is_voter and message.term > state.current_term:
            _break_pre_vote_tie(state, sender, now_us, up_to_date=up_to_date)
        return
    if message.term > state.current_term:
        state.become_follower(message.term, NO_NODE, now_us)
    granted = up_to_date and state.voted_for in (NO_NODE, sender) and state.role is Role.FOLLOWER
    if granted:
        if state.voted_for != sender:
            state.voted_for = sender
            state.hard_state_unsaved = True
            state.elections += 1
        state.reset_election_timer(now_us)
    _answer(state, sender, message, granted=granted)


def _break_pre_vote_tie(state: RaftState, rival: NodeId, now_us: int, *, up_to_date: bool) -> None:
    """Decide whether this node or a rival pre-candidate proceeds.

    If both did, or neither, it would cost another election timeout.
    """
    if state.role is Role.PRE_CANDIDATE:
        if up_to_date and rival < state.config.node_id:
            state.become_follower(state.current_term, NO_NODE, now_us)
    elif state.role is Role.FOLLOWER and up_to_date:
        # The response may wait for the disk. This node's own request could overtake it, and both
        # would be granted.
        after_rival_us = now_us + _head_start_us(state)
        state.election_deadline_us = max(state.election_deadline_us, after_rival_us)
    elif state.role is Role.FOLLOWER:
        defers = state.deferred_campaign or state.leader_id != NO_NODE
        if defers and has_apply_backlog(state):
            # This node held back, but the rival lacks entries and cannot win. Get elected,
            # replicate them, then transfer leadership (`transfer.yield_leadership`).
            state.deferred_campaign = True
            state.reset_election_timer(now_us)
            campaign(state, now_us, pre_vote=True)


def _hears_leader(state: RaftState, now_us: int) -> bool:
    if state.role is Role.LEADER:
        return has_quorum_contact(state, now_us)
    heard = state.leader_heard_us
    return heard is not None and now_us - heard < state.config.election_min_us


def _answer(state: RaftState, sender: NodeId, message: RequestVote, *, granted: bool) -> None:
    result = RequestVoteResult(
        term=state.current_term, granted=granted, pre_vote=message.pre_vote, asked_term=message.term
    )
    # The term and vote must be durable before the response is sent (Raft figure 2).
    state.send(sender, result, after_write=state.fence())


def on_request_vote_result(
    state: RaftState, sender: NodeId, message: RequestVoteResult, now_us: int
) -> None:
    """Count a vote, if it belongs to the current campaign."""
    if message.term > state.current_term and not message.granted:
        state.become_follower(message.term, NO_NODE, now_us)
        return
    if message.pre_vote:
        current = state.role is Role.PRE_CANDIDATE and message.asked_term == state.current_term + 1
    else:
        current = state.role is Role.CANDIDATE and message.asked_term == state.current_term
    if current:
        # Votes are kept by voter, not counted: a duplicated response must not elect a second leader
        # in this term.
        state.votes[sender] = message.granted
        _count(state, now_us)


def _count(state: RaftState, now_us: int) -> None:
    match vote_result(state.voters, state.votes):
        case VoteResult.WON if state.role is Role.PRE_CANDIDATE:
            campaign(state, now_us, pre_vote=False)
        case VoteResult.WON if state.role is Role.CANDIDATE:
            _lead(state, now_us)
        case VoteResult.LOST:
            state.become_follower(state.current_term, NO_NODE, now_us)
        case _:
            pass


def _lead(state: RaftState, now_us: int) -> None:
    state.role = Role.LEADER
    state.leader_id = state.config.node_id
    state.elected = True
    state.term_begun = False
    state.own_first_index = Index(0)
    state.heartbeat_due_us = now_us
    state.progress = {peer: new_progress(state, now_us) for peer in state.peers()}


def new_progress(state: RaftState, now_us: int) -> Progress:
    """Return a peer's initial progress, which assumes that it is up to date and was just heard."""
    return Progress(next_index=Index(state.log.last_index + 1), heard_us=now_us, acked_us=now_us)


def on_link_made(state: RaftState, now_us: int) -> None:
    """In a new cluster, let the voter with the lowest ID campaign at once.

    There is no leader to wait for. Only one node does this, to avoid a split vote.
    """
    if state.current_term == 0 and state.config.node_id == min(state.voters, default=NO_NODE):
        state.election_deadline_us = now_us


def on_link_lost(state: RaftState, peer: NodeId, now_us: int) -> None:
    """Handle a lost connection. A follower that loses its leader campaigns without a timeout.

    This is safe because reads are confirmed by a quorum, never by a leader lease.
    """
    if state.role is Role.LEADER:
        progress = state.progress.get(peer)
        if progress is not None:
            if progress.mode is Mode.PROBE:
                # `match_index` may still be 0, and probing from there would send a snapshot to a
                # peer whose log is fine.
                progress.probe_sent = False
            else:
                progress.probe_from(progress.match_index + 1)
            progress.snapshot_asked_us = 0
    elif peer == state.leader_id and state.leader_heard_us is not None:
        # Only for the first of the leader's two connections: the second must not end a rival's head
        # start.
        state.leader_heard_us = None
        state.election_deadline_us = min(
            state.election_deadline_us, now_us + state.rng.randrange(0, LINK_LOST_PAUSE_US)
        )
        asked, state.rejected_pre_vote = state.rejected_pre_vote, None
        if asked is not None:
            # That candidate noticed the loss first. Reconsidering its pre-vote is as safe as
            # receiving a duplicate.
            on_request_vote(state, *asked, now_us)
