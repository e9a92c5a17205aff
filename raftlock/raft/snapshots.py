"""Resumable snapshot transfer to lagging peers (Raft figure 13), and log compaction."""

from raftlock.raft import rollback
from raftlock.raft.log import Position
from raftlock.raft.messages import InstallSnapshot, InstallSnapshotResult
from raftlock.raft.ready import SnapshotChunk, SnapshotWanted
from raftlock.raft.state import Incoming, Mode, Progress, RaftState
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import Index, NodeId
from raftlock_wire.membership import decode_membership

# The leader's side


def want_chunks(state: RaftState, now_us: int) -> None:
    """Request the next chunk for each peer that needs one, or the same one after a timeout."""
    for peer, progress in state.progress.items():
        if progress.mode is not Mode.SNAPSHOT or state.snapshot is None or progress.rolled_back:
            continue
        if progress.snapshot is None:
            progress.snapshot, progress.snapshot_offset, progress.snapshot_asked_us = (
                state.snapshot,
                0,
                0,
            )
        waited = now_us - progress.snapshot_asked_us
        if progress.snapshot_asked_us and waited < state.config.election_max_us:
            continue
        progress.snapshot_asked_us = now_us
        wanted = SnapshotWanted(
            peer, progress.snapshot, progress.snapshot_offset, state.config.snapshot_chunk_size
        )
        state.snapshot_wanted.append(wanted)


def send_chunk(
    state: RaftState, peer: NodeId, meta: SnapshotMeta, offset: int, data: bytes, *, done: bool
) -> None:
    """Send a chunk that has been read, if the peer still needs it."""
    progress = state.progress.get(peer)
    if progress is None or progress.mode is not Mode.SNAPSHOT or progress.snapshot != meta:
        return
    message = InstallSnapshot(
        term=state.current_term,
        leader_id=state.config.node_id,
        meta=meta,
        offset=offset,
        data=data,
        done=done,
        round=state.round,
    )
    state.send(peer, message, after_write=0)


def restart(state: RaftState, peer: NodeId) -> None:
    """Restart with the current snapshot, because the file being sent is gone."""
    progress = state.progress.get(peer)
    if progress is not None:
        progress.snapshot = None
        progress.snapshot_asked_us = 0


def on_install_result(
    state: RaftState, sender: NodeId, message: InstallSnapshotResult, now_us: int
) -> None:
    """Continue with the next chunk, or with the log once the peer has the whole snapshot."""
    progress = state.progress.get(sender)
    if progress is None or progress.rolled_back:
        return
    progress.heard_us = now_us
    progress.round = max(progress.round, message.round)
    meta = progress.snapshot
    if progress.mode is not Mode.SNAPSHOT or meta is None or message.meta_sha256 != meta.sha256:
        return
    if message.next_offset >= meta.size:
        _has_all(progress, meta)
        progress.match_round = state.round + 1
    elif message.next_offset != progress.snapshot_offset:
        # Ignore the response to a duplicate. Otherwise every later chunk would be sent twice, and
        # once more per timeout, until log writes queue behind the reads (the Sorcerer's Apprentice
        # Syndrome, RFC 1123 4.2.3.1).
        progress.snapshot_offset = message.next_offset
        progress.snapshot_asked_us = 0


def _has_all(progress: Progress, meta: SnapshotMeta) -> None:
    progress.match_index = Index(max(progress.match_index, meta.index))
    progress.snapshot = None
    progress.snapshot_asked_us = 0
    progress.probe_from(progress.match_index + 1)


# The follower's side


def on_install(state: RaftState, sender: NodeId, message: InstallSnapshot, now_us: int) -> None:
    """Handle a snapshot chunk of the current term."""
    state.leader_id = message.leader_id
    state.leader_heard_us = now_us
    state.reset_election_timer(now_us)
    meta = message.meta
    incoming = state.incoming
    if incoming is not None and incoming.installing:
        return
    rollback.check_leader(state, sender, Position(meta.index, meta.term, meta.wall_us))
    if meta.index <= state.commit_index:
        _answer(state, sender, meta, meta.size, message.round)
        return
    if incoming is not None and incoming.storing and incoming.meta != meta:
        # Store one chunk at a time, or each new snapshot of the leader would add one to a slow
        # disk's queue.
        return
    if incoming is None or incoming.meta != meta:
        incoming = state.incoming = Incoming(meta=meta)
    incoming.heard = (message.term, message.round)
    if incoming.storing:
        return
    if message.offset != incoming.next_offset:
        _answer(state, sender, meta, incoming.next_offset, message.round)
        return
    incoming.storing = True
    incoming.installing = message.done
    incoming.next_offset = message.offset + len(message.data)
    state.snapshot_chunks.append(SnapshotChunk(meta, message.offset, message.data, message.done))


def chunk_stored(state: RaftState) -> None:
    """Acknowledge a stored chunk with the next offset."""
    incoming = state.incoming
    assert incoming is not None
    incoming.storing = False
    round_ = incoming.round_in(state.current_term)
    _answer(state, state.leader_id, incoming.meta, incoming.next_offset, round_)


def chunk_not_stored(state: RaftState) -> None:
    """Forget the incoming snapshot. Send no response, so that the leader waits before retrying."""
    state.incoming = None


def installed(state: RaftState, meta: SnapshotMeta) -> None:
    """Continue from an installed snapshot, keeping the log only if it has the snapshot's entry."""
    log = state.log
    if log.term_at(meta.index) != meta.term:
        log.reset(meta)
        state.base_membership = decode_membership(meta.membership)
        state.memberships = []
        state.update_membership()
        state.placed.clear()
        state.unsaved_from = None
        state.durable_index = meta.index
    state.snapshot = meta
    state.commit_to(meta.index)
    state.handed_index = Index(max(state.handed_index, meta.index))
    round_ = state.incoming.round_in(state.current_term) if state.incoming is not None else 0
    state.incoming = None
    _answer(state, state.leader_id, meta, meta.size, round_)


def rejected(state: RaftState, meta: SnapshotMeta) -> None:
    """Ask for the snapshot again from the start, because it failed verification."""
    round_ = state.incoming.round_in(state.current_term) if state.incoming is not None else 0
    state.incoming = None
    _answer(state, state.leader_id, meta, 0, round_)


def _answer(
    state: RaftState, to: NodeId, meta: SnapshotMeta, next_offset: int, round_: int
) -> None:
    if not to or to == state.config.node_id:
        return
    result = InstallSnapshotResult(
        term=state.current_term,
        meta_index=meta.index,
        meta_sha256=meta.sha256,
        next_offset=next_offset,
        round=round_,
    )
    state.send(to, result, after_write=state.fence())


def compact(state: RaftState, meta: SnapshotMeta) -> None:
    """Drop the log that a durable local snapshot covers, except a tail for slightly slow peers."""
    if state.snapshot is not None and meta.index <= state.snapshot.index:
        return
    state.snapshot = meta
    keep_from = state.log.tail_from(meta.index, state.config.compact_keep_bytes)
    covered = [(index, m) for index, m in state.memberships if index < keep_from]
    if covered:
        state.base_membership = covered[-1][1]
        state.memberships = state.memberships[len(covered) :]
    state.log.compact(meta, keep_from)
