"""The first election of a cluster: there is no leader that a timeout could wait for."""

import pytest

from raftlock.raft import RequestVote, Role
from raftlock_wire.ids import NodeId
from tests.unit.raft.kit import members, node, sent


def test_first_voter_campaigns_once_a_link_is_up() -> None:
    """It asks at once, and again with each link: the one before may not have been enough for an answer."""
    raft = node(term=0)
    asked = []
    for now_us in (1_000, 2_000):
        raft.link_made(now_us)
        raft.tick(now_us)
        asked += [type(message) for message in sent(raft, 2)]

    assert (asked, raft.role) == ([RequestVote, RequestVote], Role.PRE_CANDIDATE)


@pytest.mark.parametrize(("node_id", "term"), [(2, 0), (1, 1)])
def test_other_voters_wait_for_their_timeout(node_id: int, term: int) -> None:
    """Two that ask at once would split the votes; and where a leader was, it may still be there."""
    raft = node(node_id, term=term, of=members(1, 2, 3))
    before = raft.next_deadline_us
    raft.link_made(1_000)

    assert raft.next_deadline_us == before


def test_a_learner_is_no_first_voter() -> None:
    """Node 1 has no vote: node 2 begins."""
    raft = node(2, term=0, of=members(2, 3, learners=[1]))
    raft.link_made(1_000)
    raft.tick(1_000)

    assert [type(message) for message in sent(raft, NodeId(3))] == [RequestVote]
