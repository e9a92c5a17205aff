"""A member that has lost durable state is found out, and an intact one never follows a history that lacks its own."""

import random

import pytest

from raftlock.raft import (
    AppendEntries,
    Diverged,
    InstallSnapshot,
    LogLost,
    Raft,
    RaftConfig,
    RolledBack,
)
from raftlock_wire.entry import Entry, EntryKind, HardState, SnapshotMeta
from tests.unit.raft.kit import ELECTION_US, elect, leader, log_of, members, node, sent, settle

HEARTBEAT_US = 30_000


def exchange(lead: Raft, followers: dict[int, Raft], *, times: int = 6) -> None:
    """Deliver messages both ways, for some heartbeats."""
    for _ in range(times):
        now_us = lead.next_deadline_us
        lead.tick(now_us)
        for to, message, _ in settle(lead).messages:
            if to in followers:
                followers[to].step(1, message, now_us)
                for answer in sent(followers[to]):
                    lead.step(to, answer, now_us)


def replicated() -> tuple[Raft, dict[int, Raft]]:
    """Return the leader of term 3 and two followers, all with five entries."""
    lead = leader(term=3, log=log_of(1, 1, 2, 2))
    followers = {i: node(i, term=2, log=log_of(1, 1, 2, 2)) for i in (2, 3)}
    exchange(lead, followers)
    return lead, followers


@pytest.mark.parametrize("copy", [(), (1, 1), (1, 1, 2, 2), (1, 1, 1, 1, 1, 1, 1)], ids=str)
def test_a_follower_on_an_older_copy_halts(copy: tuple[int, ...]) -> None:
    """Whether the copy is empty, shorter, or has a longer tail that was never committed."""
    lead, followers = replicated()
    followers[2] = node(2, term=2, log=log_of(*copy))

    with pytest.raises(RolledBack, match="lacks entry 5, which it had acknowledged to node 1"):
        exchange(lead, followers)

    assert lead.rolled_back == {2}
    assert [view.keeps_up for view in lead.peer_views()] == [False, True]


def test_a_follower_on_an_older_copy_confirms_no_read() -> None:
    """It may have forgotten a vote for a newer leader too."""
    lead, _ = replicated()
    copy = node(2, term=2, log=log_of(1, 1))
    with pytest.raises(RolledBack):
        exchange(lead, {2: copy})

    lead.start_round()
    for message in sent(lead, to=2):
        if isinstance(message, AppendEntries):
            copy.step(1, message, ELECTION_US)
    answers = sent(copy)
    for answer in answers:
        lead.step(2, answer, ELECTION_US)

    assert (len(answers), lead.ready().round_confirmed) == (1, 0)


def test_follower_counts_again_once_its_directory_is_restored() -> None:
    """The wrong volume was mounted, and then the right one."""
    lead, followers = replicated()
    with pytest.raises(RolledBack):
        exchange(lead, {2: node(2, term=2, log=log_of(1, 1)), 3: followers[3]})

    exchange(lead, followers)
    index = lead.propose(EntryKind.BATCH, b"next", stamp_us=0, wall_us=0)
    exchange(lead, {2: followers[2]}, times=2)

    assert (lead.rolled_back, lead.commit_index) == (set(), index)


def test_delayed_rejection_is_not_taken_for_a_rollback() -> None:
    """The follower was behind when it refused, and has caught up since."""
    lead = leader(term=3, log=log_of(1, 1, 2, 2))
    late = node(2, term=2, log=log_of(1))
    lead.tick(ELECTION_US + HEARTBEAT_US)
    late.step(1, sent(lead, to=2)[0], ELECTION_US)
    (refusal,) = sent(late)
    exchange(lead, {2: late})

    for _ in range(3):
        lead.step(2, refusal, lead.next_deadline_us)
        assert (refusal.success, lead.rolled_back) == (False, set())
        exchange(lead, {2: late}, times=1)


def test_follower_that_has_the_entry_ignores_log_lost() -> None:
    """It was meant for the process before this one."""
    follower = node(2, term=3, log=log_of(1, 1, 2))

    follower.step(1, LogLost(term=3, index=3, index_term=2), 0)

    assert follower.last_index == 3


def history(*entries: tuple[int, int]) -> list[Entry]:
    """Return a log of (term, wall time) pairs."""
    return [Entry(i, t, EntryKind.BATCH, 0, us, b"") for i, (t, us) in enumerate(entries, 1)]


OURS = history((1, 10), (2, 20), (2, 21), (2, 22))


def intact(*, compacted: bool) -> Raft:
    """Return a node that was restarted with OURS, all of it committed."""
    meta = SnapshotMeta(4, 2, 0, 22, members(1, 2, 3).encode(), 1, b"") if compacted else None
    return Raft(
        config=RaftConfig(node_id=3),
        hard_state=HardState(2, 0),
        membership=members(1, 2, 3),
        snapshot=meta,
        entries=OURS,
        rng=random.Random(0),
        now_us=0,
        recovered_commit_index=4,
    )


def leader_with(log: list[Entry], *, term: int) -> Raft:
    """Return node 1, just elected."""
    lead = node(term=term - 1, log=log)
    elect(lead)
    lead.ready()
    lead.begin_term(stamp_us=0, wall_us=100)
    return lead


@pytest.mark.parametrize("compacted", [False, True])
@pytest.mark.parametrize(
    ("theirs", "term"),
    [
        pytest.param(history((1, 10)), 3, id="shorter"),
        pytest.param(history((1, 10)), 2, id="shorter, in a reused term"),
        pytest.param(history((1, 10), *[(3, 50)] * 6), 4, id="longer"),
        pytest.param(history((1, 10), *[(2, 50)] * 6), 3, id="longer, in a reused term"),
    ],
)
def test_an_intact_node_halts_under_a_leader_that_lacks_committed_entries(
    theirs: list[Entry], term: int, compacted: bool
) -> None:
    """Also after a restart, where its entries are in a snapshot, and where indexes and terms agree."""
    follower = intact(compacted=compacted)

    with pytest.raises(Diverged, match="node 1 leads"):
        exchange(leader_with(theirs, term=term), {3: follower})

    assert follower.state.log.all_entries() == ([] if compacted else OURS)


@pytest.mark.parametrize("compacted", [False, True])
def test_intact_node_follows_a_leader_with_the_committed_entries(compacted: bool) -> None:
    """The same node, and a leader of its own history."""
    follower = intact(compacted=compacted)

    exchange(leader_with(OURS, term=3), {3: follower})

    assert follower.commit_index == 5


def test_a_snapshot_of_another_history_is_not_installed() -> None:
    """It would replace the whole log."""
    follower = intact(compacted=False)
    meta = SnapshotMeta(3, 3, 0, 50, members(1, 2, 3).encode(), 1, b"")
    message = InstallSnapshot(
        term=3, leader_id=1, meta=meta, offset=0, data=b"x", done=True, round=0
    )

    with pytest.raises(Diverged):
        follower.step(1, message, 0)


def test_a_commit_is_not_recorded_before_its_term_is_durable() -> None:
    """After a crash the node would be back in the old term, and take that term's leader for a diverged one."""
    follower = node(3, term=2, log=OURS)
    heartbeat = AppendEntries(
        term=4, leader_id=1, prev_log_index=4, prev_log_term=2, entries=(), leader_commit=4, round=0
    )

    follower.step(1, heartbeat, 0)
    write = follower.ready().write
    before = follower.durable_commit_index
    follower.durable(write.number)

    assert (before, follower.durable_commit_index) == (0, 4)
