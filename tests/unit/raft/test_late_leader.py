"""A node with much left to apply may be the only one that can be elected. It brings another up to date, and hands over."""

import pytest

from raftlock.raft import AppendEntriesResult, TimeoutNow
from raftlock.raft.election import LATE_BYTES
from raftlock_wire.ids import Index, NodeId
from tests.unit.raft.kit import append, elect, entry, node, sent, settle


@pytest.mark.parametrize(
    ("had_leader", "applied", "handed_over"),
    [(True, 0, [1, 0]), (True, 1, [0, 0]), (False, 0, [0, 0])],
    ids=["late", "caught up meanwhile", "all nodes start together"],
)
def test_a_leader_that_would_serve_late_hands_over_once(
    had_leader: bool, applied: int, handed_over: list[int]
) -> None:
    """Clients would wait seconds for its table. Only once: the others may be as late."""
    raft = node(log=[entry(1, 1, bytes(LATE_BYTES + 1))])
    if had_leader:
        raft.step(NodeId(2), append(prev=(1, 1)), 0)
        raft.tick(raft.next_deadline_us)
    elected_us = raft.next_deadline_us
    elect(raft, now_us=elected_us, voters=[3])
    index = raft.begin_term(stamp_us=0, wall_us=0)
    settle(raft)
    raft.applied(Index(applied))
    answer = AppendEntriesResult(term=raft.term, success=True, match_index=index)
    counts = []

    for now_us in (elected_us, elected_us + 1_000_000):
        raft.step(NodeId(3), answer, now_us)
        raft.tick(now_us)
        raft.tick(now_us)
        counts.append(sent(raft, to=3).count(TimeoutNow(term=raft.term)))

    assert counts == handed_over
