"""A node that has the log and not yet the table lets others lead, once."""

import pytest

from raftlock.raft import AppendEntriesResult, Raft, RequestVote, TimeoutNow
from raftlock.raft.election import LATE_ENTRIES
from raftlock_wire.ids import Index, NodeId
from tests.unit.raft.kit import ELECTION_US, append, elect, entry, node, sent, settle

ENTRIES = 5
HALF_A_MIB = b"x" * (512 << 10)


def follower(*, applied: int) -> Raft:
    """Return a follower that heard its leader, with five entries of half a MiB."""
    raft = node(log=[entry(i, 1, HALF_A_MIB) for i in range(1, ENTRIES + 1)])
    raft.step(NodeId(2), append(prev=(ENTRIES, 1), commit=ENTRIES), 0)
    settle(raft)
    raft.applied(Index(applied))
    return raft


def asks(raft: Raft, now_us: int) -> bool:
    """Let timers run. Return whether the node asks for votes."""
    raft.tick(now_us)
    return any(isinstance(message, RequestVote) for message in sent(raft))


@pytest.mark.parametrize(
    ("applied", "at_once"), [(0, False), (2, False), (3, True), (ENTRIES, True)]
)
@pytest.mark.parametrize("closed", [True, False])
def test_node_with_an_apply_backlog_delays_its_candidacy(
    *, applied: int, at_once: bool, closed: bool
) -> None:
    """A node with much of its log still to apply delays its candidacy.

    If a freshly restarted node wins the election, the cluster serves nothing until it has replayed its log, which can
    take seconds.
    """
    raft = follower(applied=applied)
    if closed:
        raft.link_lost(NodeId(2), 0)
    first_us = raft.next_deadline_us
    first = asks(raft, first_us)
    second = asks(raft, first_us + ELECTION_US)

    assert (first, second) == (at_once, True)


@pytest.mark.parametrize(("count", "at_once"), [(LATE_ENTRIES, True), (LATE_ENTRIES + 1, False)])
def test_many_small_entries_count_as_an_apply_backlog(count: int, at_once: bool) -> None:
    """1,800 of them, less than a MiB, kept a new leader from serving for 220 ms."""
    raft = node(log=[entry(i, 1) for i in range(1, count + 1)])
    raft.step(NodeId(2), append(prev=(count, 1), commit=count), 0)

    assert asks(raft, raft.next_deadline_us) == at_once


@pytest.mark.parametrize("closed", [True, False])
def test_after_a_lost_link_the_others_have_only_a_short_head_start(closed: bool) -> None:
    """They may all be late. After silence each has a timeout of its own to wait for, and needs more."""
    raft = follower(applied=0)
    if closed:
        raft.link_lost(NodeId(2), 0)
    first_us = raft.next_deadline_us
    raft.tick(first_us)

    assert asks(raft, first_us + raft.state.config.election_min_us // 2) == closed


def test_a_cluster_that_was_started_again_does_not_wait() -> None:
    """There is no leader whose place another could take sooner."""
    raft = node(log=[entry(i, 1, HALF_A_MIB) for i in range(1, ENTRIES + 1)])

    assert asks(raft, ELECTION_US)


def says(raft: Raft, peer: int, *, applied: int, now_us: int) -> None:
    """Let a follower say that it has the whole log, and how much of it is applied."""
    answer = AppendEntriesResult(
        term=raft.term, success=True, match_index=raft.last_index, applied_index=Index(applied)
    )
    raft.step(NodeId(peer), answer, now_us)


@pytest.mark.parametrize(
    ("had_leader", "applied", "applied_there", "handed_over"),
    [
        (True, 0, ENTRIES, [1, 0]),
        (True, 0, 3, [1, 0]),
        (True, 0, 2, [0, 0]),
        (True, 2, 0, [0, 0]),
        (True, ENTRIES, ENTRIES, [0, 0]),
        (False, 0, ENTRIES, [0, 0]),
    ],
    ids=[
        "late",
        "the other is less late",
        "the other is nearly as late",
        "the other is later",
        "caught up meanwhile",
        "all nodes start together",
    ],
)
def test_leader_with_an_apply_backlog_transfers_leadership_once(
    had_leader: bool, applied: int, applied_there: int, handed_over: list[int]
) -> None:
    """Clients would wait seconds for its table. Only where they then wait less, or two late nodes would take turns."""
    raft = node(log=[entry(i, 1, HALF_A_MIB) for i in range(1, ENTRIES + 1)])
    if had_leader:
        raft.step(NodeId(2), append(prev=(ENTRIES, 1)), 0)
        raft.tick(raft.next_deadline_us)
    elected_us = raft.next_deadline_us
    elect(raft, now_us=elected_us, voters=[3])
    raft.begin_term(stamp_us=0, wall_us=0)
    settle(raft)
    raft.applied(Index(applied))
    counts = []

    for now_us in (elected_us, elected_us + 1_000_000):
        says(raft, 3, applied=applied_there, now_us=now_us)
        raft.tick(now_us)
        raft.tick(now_us)
        counts.append(sent(raft, to=3).count(TimeoutNow(term=raft.term)))

    assert counts == handed_over


@pytest.mark.parametrize(("restarted", "successor"), [(2, 3), (3, 2)])
def test_a_node_that_was_started_again_is_not_the_successor(restarted: int, successor: int) -> None:
    """In an upgrade the leader is stopped next. Both have its whole log, and that one had applied all before its end."""
    raft = node(log=[entry(i, 1) for i in range(1, ENTRIES + 1)])
    elect(raft, now_us=ELECTION_US, voters=[3])
    index = raft.begin_term(stamp_us=0, wall_us=0)
    settle(raft)
    says(raft, restarted, applied=index, now_us=ELECTION_US)
    says(raft, successor, applied=index - 1, now_us=ELECTION_US)
    says(raft, restarted, applied=1, now_us=ELECTION_US)

    assert raft.transfer_target() == successor


@pytest.mark.parametrize(("applied", "matches", "said"), [(2, ENTRIES, 2), (ENTRIES, 3, 3)])
def test_follower_reports_its_applied_index(applied: int, matches: int, said: int) -> None:
    """No more: one whose disk stands still applies what the others commit, and could not take over."""
    raft = follower(applied=applied)
    raft.step(NodeId(2), append(prev=(matches, 1), commit=ENTRIES), 0)

    (answer,) = sent(raft)

    assert isinstance(answer, AppendEntriesResult)
    assert answer.applied_index == said
