"""What a node says to another leader than the one it heard last, and how one that comes back catches up."""

from collections.abc import Iterable

import pytest

from raftlock.raft import InstallSnapshot, InstallSnapshotResult, Raft
from raftlock.raft.state import Mode
from raftlock_wire.entry import EntryKind, SnapshotMeta
from raftlock_wire.ids import Index, NodeId, Term
from tests.unit.raft.kit import (
    ELECTION_US,
    answer,
    append,
    elect,
    entry,
    log_of,
    members,
    node,
    settle,
)

T = ELECTION_US
OLD_ROUND = 1_000


def meta(index: int, term: int = 1) -> SnapshotMeta:
    """Return a snapshot of four bytes."""
    of = members(1, 2, 3).encode()
    return SnapshotMeta(Index(index), Term(term), 0, 0, of, 4, b"s" * 32)


def part(done: bool) -> InstallSnapshot:
    """Return the first part of a snapshot, from leader 2, whose rounds are far on."""
    return InstallSnapshot(
        term=Term(1), leader_id=NodeId(2), meta=meta(100), offset=0, data=b"ab", done=done, round=OLD_ROUND
    )  # fmt: skip


@pytest.mark.parametrize("ends", ["stored", "installed", "rejected"])
def test_a_new_leader_is_not_told_the_round_of_the_last_one(ends: str) -> None:
    """A follower does not echo the previous leader's ReadIndex round to a new leader (thesis 6.4).

    This can happen when the leader changes while the follower stores a snapshot chunk. Each leader numbers its own
    rounds, so it would take the high number as an acknowledgement of all future ones, and confirm renewals while
    partitioned: two holders.
    """
    raft = node(3)
    raft.step(NodeId(2), part(done=ends != "stored"), 0)
    settle(raft)
    raft.step(NodeId(1), append(term=2, round_=3), 0)
    settle(raft)
    if ends == "stored":
        raft.chunk_stored()
    elif ends == "installed":
        raft.snapshot_installed(meta(100))
    else:
        raft.snapshot_rejected(meta(100))
    told = [m.message for m in settle(raft).messages]

    assert [(type(message), message.term, message.round) for message in told] == [
        (InstallSnapshotResult, 2, 0)
    ]


def exchange(leader: Raft, follower: Raft, *, heartbeats: int) -> None:
    """Let a leader and one follower talk for so many heartbeats; node 3 has everything at once."""
    for beat in range(heartbeats):
        now_us = T + beat * 30_000
        leader.tick(now_us)
        for _ in range(4):
            for to, message, _ in settle(leader).messages:
                if to == 2:
                    follower.step(NodeId(1), message, now_us)
            for to, message, _ in settle(follower).messages:
                if to == 1:
                    leader.step(NodeId(2), message, now_us)
            answer(leader, 3, leader.last_index, now_us=now_us)


def lead(terms: Iterable[int], *, term: int, base: int) -> Raft:
    """Return node 1 as the leader of `term`, whose log is compacted up to `base`."""
    log = [e for e in log_of(*terms) if e.index > base]
    raft = node(1, term=term - 1, snapshot=meta(base, 5), log=log)
    elect(raft)
    raft.ready()
    raft.begin_term(stamp_us=0, wall_us=0)
    settle(raft)
    return raft


def test_former_leader_rejoining_during_a_read_index_round_catches_up() -> None:
    """A former leader that rejoins during a ReadIndex round catches up without another election.

    Its rejections point to the start of its own term, which is before the index that a heartbeat has already matched.
    """
    leader = lead([5] * 30 + [6], term=7, base=20)
    own = [entry(i, 5) for i in range(31, 34)]
    follower = node(2, term=5, snapshot=meta(10, 5), log=[*log_of(*[5] * 30)[10:], *own])
    leader.start_round()

    exchange(leader, follower, heartbeats=5)
    leader.propose(EntryKind.BATCH, b"new", stamp_us=0, wall_us=0)
    exchange(leader, follower, heartbeats=1)

    assert leader.state.progress[NodeId(2)].mode is Mode.REPLICATE
    assert follower.last_index == leader.last_index


def test_a_silent_peer_with_a_good_log_needs_no_snapshot() -> None:
    """Its link was closed before it answered the new leader once: that says nothing of its log."""
    leader = lead([5] * 30, term=6, base=20)
    follower = node(2, term=5, snapshot=meta(10, 5), log=log_of(*[5] * 30)[10:])
    leader.link_lost(NodeId(2), T)
    wanted = settle(leader).snapshot_wanted

    exchange(leader, follower, heartbeats=2)

    assert (wanted, leader.state.progress[NodeId(2)].mode) == ([], Mode.REPLICATE)


def test_a_peer_that_refuses_everything_is_not_asked_again_at_once() -> None:
    """It installs a snapshot for seconds, and each question carries up to a megabyte of entries."""
    leader = lead([5] * 30, term=6, base=20)
    busy = node(2, term=5, log=log_of(*[5] * 30))
    last = InstallSnapshot(
        term=Term(5), leader_id=NodeId(3), meta=meta(40, 5), offset=0, data=b"abcd", done=True, round=0
    )  # fmt: skip
    busy.step(NodeId(3), last, 0)
    settle(busy)
    asked = 0
    leader.tick(T + 30_000)
    for _ in range(50):
        for to, message, _ in settle(leader).messages:
            if to == 2:
                asked += 1
                busy.step(NodeId(1), message, T)
        for to, message, _ in settle(busy).messages:
            if to == 1:
                leader.step(NodeId(2), message, T)

    assert asked == 1


def test_the_only_voter_tells_its_learner_nothing_before_its_term_is_durable() -> None:
    """After a crash it would take the same term again, with another first entry."""
    raft = node(1, of=members(1, learners=[2]), term=0)
    raft.tick(T)
    ready = raft.ready()
    assert ready.elected
    raft.begin_term(stamp_us=0, wall_us=0)
    ready_after = raft.ready()
    first = [m.after_write for m in (*ready.messages, *ready_after.messages)]

    assert first
    assert min(first) >= 1
