"""Log replication, flow control, commitment and ReadIndex rounds (Raft 5.3, 5.4; thesis 6.4)."""

from raftlock.raft import rollback
from raftlock.raft.log import Position
from raftlock.raft.messages import AppendEntries, AppendEntriesResult
from raftlock.raft.quorum import quorum_value
from raftlock.raft.state import Mode, Progress, RaftState, Role
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, NodeId, Term

# The leader's side


def replicate(state: RaftState, now_us: int) -> None:
    """Send new entries to every peer, and any heartbeats and rounds that are due."""
    heartbeat = now_us >= state.heartbeat_due_us
    if heartbeat:
        state.heartbeat_due_us = now_us + state.config.heartbeat_us
    made: dict[Index, AppendEntries] = {}
    for peer, progress in state.progress.items():
        if progress.inflight and now_us - progress.acked_us > state.config.election_min_us:
            # A message or its response was lost.
            progress.probe_from(progress.match_index + 1)
            progress.acked_us = now_us
        if progress.rolled_back:
            # It still gets heartbeats, whose responses show if it restarts on the right directory.
            sent = False
            if heartbeat:
                rollback.tell_follower(state, peer, progress)
        elif progress.mode is Mode.REPLICATE:
            behind = progress.next_index <= state.log.last_index
            sent = behind and _send_window(state, peer, progress, now_us, made)
        elif progress.mode is Mode.PROBE:
            sent = _send_probe(state, peer, progress, again=heartbeat)
        else:
            sent = False
        # A peer that was just sent entries, and has acknowledged them, needs no heartbeat.
        is_current = not progress.inflight and now_us < progress.current_until_us
        wants_round = state.round_wanted and progress.round_sent < state.round
        if not sent and (wants_round or (heartbeat and not is_current)):
            _send_heartbeat(state, peer, progress)
    state.round_wanted = False


def _send_window(
    state: RaftState,
    peer: NodeId,
    progress: Progress,
    now_us: int,
    made: dict[Index, AppendEntries],
) -> bool:
    """Fill a peer's window. Peers at the same index share a message, which is encoded once."""
    config, last = state.config, state.log.last_index
    sent = False
    while (
        progress.next_index <= last
        and len(progress.inflight) < config.inflight_messages_max
        and progress.inflight_bytes < config.inflight_bytes_max
    ):
        message = made.get(progress.next_index) or _append(state, progress, with_entries=True)
        if message is None:
            progress.mode = Mode.SNAPSHOT
            return sent
        made[progress.next_index] = message
        size = sum([len(entry.data) for entry in message.entries])
        if not progress.inflight:
            progress.acked_us = now_us
        progress.inflight.append((message.entries[-1].index, size))
        progress.inflight_bytes += size
        progress.next_index = Index(message.entries[-1].index + 1)
        progress.round_sent = state.round
        progress.current_until_us = now_us + config.heartbeat_us // 4
        # No fence: the leader's own write runs in parallel with replication.
        state.send(peer, message, after_write=0)
        sent = True
    return sent


def _send_probe(state: RaftState, peer: NodeId, progress: Progress, *, again: bool) -> bool:
    if progress.probe_sent and not again:
        return False
    # Only the first probe has entries, so that a hung peer is not sent the same megabyte
    # repeatedly.
    message = _append(state, progress, with_entries=not progress.probe_sent)
    if message is None:
        progress.mode = Mode.SNAPSHOT
        return False
    progress.probe_sent = True
    progress.round_sent = state.round
    state.send(peer, message, after_write=0)
    return True


def _send_heartbeat(state: RaftState, peer: NodeId, progress: Progress) -> None:
    # Use the known match as the previous entry, so that the response says nothing about entries in
    # flight. A peer that needs a snapshot refuses it, but has still heard its leader.
    log = state.log
    prev = max(progress.match_index, log.base_index)
    progress.round_sent = state.round
    message = AppendEntries(
        term=state.current_term,
        leader_id=state.config.node_id,
        prev_log_index=Index(prev),
        prev_log_term=log.term_at(prev) or Term(0),
        entries=(),
        leader_commit=state.commit_index,
        round=state.round,
    )
    state.send(peer, message, after_write=0)


def _append(state: RaftState, progress: Progress, *, with_entries: bool) -> AppendEntries | None:
    """Return a peer's next message, or None if the previous entry has been compacted."""
    config, log = state.config, state.log
    prev = Index(progress.next_index - 1)
    prev_term = log.term_at(prev)
    if prev_term is None:
        return None
    entries: tuple[Entry, ...] = ()
    if with_entries:
        entries = log.slice(progress.next_index, config.append_entries_max, config.append_bytes_max)
    return AppendEntries(
        term=state.current_term,
        leader_id=config.node_id,
        prev_log_index=prev,
        prev_log_term=prev_term,
        entries=entries,
        leader_commit=state.commit_index,
        round=state.round,
        prev_log_wall_us=log.position(prev).wall_us if progress.mode is Mode.PROBE else None,
    )


def on_append_entries_result(
    state: RaftState, sender: NodeId, message: AppendEntriesResult, now_us: int
) -> None:
    """Advance a peer's progress, or move it back to where the logs agree."""
    progress = state.progress.get(sender)
    if progress is None:
        return
    if progress.rolled_back or not message.success:
        rollback.check_follower(state, progress, message)
        if progress.rolled_back:
            return
    progress.heard_us = now_us
    progress.round = max(progress.round, message.round)
    if not message.success:
        _refused(state, progress, message)
        return
    # The latest value, not the highest: a restarted peer applies its log again.
    progress.applied_index = message.applied_index
    if message.match_index > progress.match_index:
        progress.match_index = message.match_index
        progress.match_round = state.round + 1
        progress.acked_us = now_us
    while progress.inflight and progress.inflight[0][0] <= message.match_index:
        progress.inflight_bytes -= progress.inflight.popleft()[1]
    progress.next_index = Index(max(progress.next_index, progress.match_index + 1))
    if progress.mode is Mode.PROBE and progress.match_index + 1 >= progress.next_index:
        progress.mode = Mode.REPLICATE
        progress.probe_sent = False
    advance_commit(state)


def _refused(state: RaftState, progress: Progress, message: AppendEntriesResult) -> None:
    # In SNAPSHOT mode, heartbeats are expected to be refused.
    if progress.mode is Mode.SNAPSHOT or not message.conflict_index:
        return
    next_index = message.conflict_index
    if next_index <= progress.match_index:
        if progress.mode is Mode.REPLICATE:
            # A stale refusal.
            return
        # While probing, the conflict may lie after `match_index`, in a term that began before it.
        next_index = Index(progress.match_index + 1)
    elif message.conflict_term:
        # Skip the follower's whole run of that term, unless this log has entries of it (Raft 5.3).
        ours = state.log.last_index_of_term(message.conflict_term, progress.next_index - 1)
        if state.log.term_at(ours) == message.conflict_term:
            next_index = Index(ours + 1)
    next_index = Index(min(next_index, state.log.last_index + 1))
    # If nothing changed, wait for the next heartbeat: a peer that is installing a snapshot refuses
    # everything.
    if progress.mode is Mode.REPLICATE or next_index != progress.next_index:
        progress.probe_from(next_index)


def advance_commit(state: RaftState) -> None:
    """Commit what a quorum has durably, if it is of the current term (Raft 5.4.2, figure 8)."""
    if state.role is not Role.LEADER or state.commit_index == state.log.last_index:
        return
    if not is_peer_ahead(state) and len(state.voters) > 1:
        return
    matched: dict[NodeId, int] = {
        peer: p.match_index for peer, p in state.progress.items() if not p.rolled_back
    }
    matched[state.config.node_id] = state.durable_index
    index = Index(min(quorum_value(state.voters, matched), state.log.last_index))
    if index > state.commit_index and state.log.term_at(index) == state.current_term:
        state.commit_to(index)


def is_peer_ahead(state: RaftState) -> bool:
    """Return whether a peer has uncommitted entries. If none has, only a sole voter can commit."""
    for progress in state.progress.values():  # noqa: SIM110 - a generator is slower
        if progress.match_index > state.commit_index:
            return True
    return False


def confirmed_round(state: RaftState) -> int:
    """Return the latest round that a quorum has answered, or 0 if it was already reported."""
    if state.role is not Role.LEADER or state.round_confirmed == state.round:
        return 0
    rounds: dict[NodeId, int] = {peer: p.round for peer, p in state.progress.items()}
    rounds[state.config.node_id] = state.round
    newest = quorum_value(state.voters, rounds)
    if newest <= state.round_confirmed:
        return 0
    state.round_confirmed = newest
    return newest


# The follower's side


def on_append_entries(
    state: RaftState, sender: NodeId, message: AppendEntries, now_us: int
) -> None:
    """Handle AppendEntries of the current term."""
    log = state.log
    state.leader_id = message.leader_id
    state.leader_heard_us = now_us
    state.reset_election_timer(now_us)
    if state.incoming is not None and state.incoming.installing:
        # The snapshot being installed may replace the log, so append nothing. Still respond: with
        # another node down, the leader would otherwise lose its quorum during the installation.
        _refuse(state, sender, message)
        return
    prev, entries = message.prev_log_index, message.entries
    prev_term = log.term_at(prev)
    if prev_term != message.prev_log_term or message.prev_log_wall_us is not None:
        rollback.check_leader(
            state, sender, Position(prev, message.prev_log_term, message.prev_log_wall_us)
        )
    if entries and prev < log.last_index:
        for entry in entries[: log.last_index - prev]:
            rollback.check_leader(state, sender, Position(entry.index, entry.term, entry.wall_us))
    if prev < log.base_index:
        # Entries up to the base are committed, so they match.
        skip = log.base_index - prev
        entries = entries[skip:]
        prev = Index(min(prev + len(message.entries), log.base_index))
    elif prev_term != message.prev_log_term:
        _refuse(state, sender, message)
        return
    match_index = Index(prev + len(entries))
    for position, entry in enumerate(entries):
        term = log.term_at(entry.index)
        if term == entry.term:
            continue
        if term is not None:
            # Truncate only on a conflict: a delayed, shorter message must not remove later entries.
            state.truncate(entry.index)
        for new in entries[position:]:
            state.append(new)
        break
    state.commit_to(Index(min(message.leader_commit, match_index)))
    result = AppendEntriesResult(
        term=state.current_term,
        success=True,
        match_index=match_index,
        round=message.round,
        applied_index=min(state.applied_index, match_index),
    )
    # Even a duplicate is acknowledged only once the write that last placed its entries is durable.
    state.send(sender, result, after_write=state.fence_for(match_index))


def _refuse(state: RaftState, sender: NodeId, message: AppendEntries) -> None:
    log = state.log
    term = log.term_at(message.prev_log_index)
    if term is None:
        conflict_term, conflict_index = Term(0), Index(log.last_index + 1)
    else:
        # Committed entries always match. Naming one would make the leader ignore this refusal as
        # stale.
        first = log.first_index_of_term(term, message.prev_log_index)
        conflict_term, conflict_index = term, Index(max(first, state.commit_index + 1))
    result = AppendEntriesResult(
        term=state.current_term,
        success=False,
        match_index=Index(0),
        conflict_term=conflict_term,
        conflict_index=conflict_index,
        round=message.round,
    )
    state.send(sender, result, after_write=state.fence())


def stale_append(state: RaftState, sender: NodeId) -> None:
    """Tell the leader of an older term about the current one."""
    result = AppendEntriesResult(term=state.current_term, success=False, match_index=Index(0))
    state.send(sender, result, after_write=state.fence())


def take_committed(state: RaftState) -> list[Entry]:
    """Return the committed entries that have not been handed out to be applied."""
    is_installing = state.incoming is not None and state.incoming.installing
    if is_installing or state.handed_index == state.commit_index:
        return []
    entries = state.log.between(Index(state.handed_index + 1), state.commit_index)
    state.handed_index = state.commit_index
    return entries


def left_cluster(state: RaftState) -> bool:
    """Return whether a committed membership has removed this leader as a voter (thesis 4.2.2).

    The entry must also have been handed out, so that this node still answers the request.
    """
    if state.role is not Role.LEADER or not state.memberships or state.is_voter:
        return False
    index = state.memberships[-1][0]
    return index <= state.handed_index and state.log.entry(index).kind is EntryKind.MEMBERSHIP
