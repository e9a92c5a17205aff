"""What a failover and a stall do to leases, over whole nodes in hand-made time: L5 to L7, L10."""

import pytest

from raftlock.raft.state import LINK_LOST_PAUSE_US
from raftlock.replica.apply import applier
from raftlock.replica.replica import Replica
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import LATE_MS, MS, RELEASE, Nodes, fail_over, held, renew, with_lock

# failovers (L5, L6)


def test_last_leader_messages_do_not_mask_the_lost_link() -> None:
    """A busy follower reads both in one turn, and must not wait an election timeout for more."""
    nodes, _, _, _ = with_lock(ttl_ms=10_000)
    old = nodes.leader()
    nodes.frozen = set(nodes.replicas) - {old}
    nodes.run(60)
    for follower in nodes.frozen:
        nodes.link_lost(follower, old)
    nodes.frozen = {old}

    assert nodes.until(nodes.leader) <= LINK_LOST_PAUSE_US // MS + 20


def test_lagging_follower_pauses_apply_during_an_election(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its vote must not wait for long turns. Afterwards it goes on."""
    nodes, _, _, _ = with_lock(ttl_ms=10_000, logged_renewal_ttl_ms=1_000)
    leader, follower = nodes.leader(), nodes.follower()
    behind = nodes.replicas[follower].applier
    monkeypatch.setattr(applier, "FAR_BEHIND", 2)
    with monkeypatch.context() as stuck:
        stuck.setattr(applier, "APPLY_COMMANDS_MAX", 0)
        nodes.until(lambda: len(behind) > 2)

    nodes.link_lost(follower, leader)

    assert nodes.until(lambda: not behind.entries) == 1 + applier.REST_US // MS


def far_behind(monkeypatch: pytest.MonkeyPatch) -> tuple[Nodes, int]:
    """Return nodes, and a connection to the leader. The first follower has a thousand small entries to apply."""
    nodes, _, conn, _ = with_lock(ttl_ms=60_000)
    with monkeypatch.context() as stuck:
        stuck.setattr(nodes.replicas[nodes.follower()].applier, "_election_pause_until_us", 1 << 60)
        for _ in range(1_000):
            nodes.ask(conn, (RELEASE, 4, "other", 1))
    return nodes, conn


def test_a_turn_applies_few_entries_however_small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turns of 200 took 30 ms, and every commit of a bare majority waited for several."""
    nodes, _ = far_behind(monkeypatch)
    follower = nodes.replicas[nodes.follower()]
    before = follower.applied_index

    nodes.step()

    assert follower.applied_index - before == applier.APPLY_ENTRIES_MAX


@pytest.mark.parametrize("awaited", [True, False])
def test_catching_up_follower_yields_to_writes_that_the_quorum_needs(
    monkeypatch: pytest.MonkeyPatch, awaited: bool
) -> None:
    """Even then a disk that hangs only halves its speed. Where the others commit without it, it loses no turn."""
    monkeypatch.setattr(applier, "APPLY_ENTRIES_MAX", 1)
    nodes, conn = far_behind(monkeypatch)
    follower = nodes.replicas[nodes.follower()]
    nodes.slow_disks = {nodes.follower()}
    if awaited:
        nodes.frozen = set(nodes.replicas) - {nodes.leader(), nodes.follower()}
    for _ in range(10):
        nodes.send(conn, (RELEASE, 4, "other", 1))
        nodes.step()
    before = follower.applied_index

    nodes.run(20)

    assert follower.applied_index - before == (10 if awaited else 20)


def test_after_a_failover_a_lease_has_its_full_ttl_from_the_election() -> None:
    """Its holder may have renewed it just before: the new leader gives it all of it, and no more (L5)."""
    nodes, _, _, _ = with_lock(ttl_ms=1_000)
    nodes.run(900)
    fail_over(nodes)

    passed = nodes.until(lambda: not held(nodes))

    # It serves a few turns after the election.
    assert 980 <= passed <= 1_000 + LATE_MS


def test_a_lease_of_the_logged_class_ends_at_its_stamp_whatever_happens() -> None:
    """The new leader goes on where the log says that it is: only the time without a leader is added (L6)."""
    nodes, _, _, _ = with_lock(ttl_ms=2_000, logged_renewal_ttl_ms=1_000)
    nodes.run(1_500)
    fail_over(nodes)

    passed = nodes.until(lambda: not held(nodes))

    # The lease clock goes on from the highest stamp in the log, which is at most half a second old.
    assert 400 <= passed <= 500 + 500 + LATE_MS


def test_a_renewal_of_the_logged_class_goes_through_the_log() -> None:
    """It sets the lease's rev, and its end counts from its stamp (L6)."""
    nodes, _, conn, token = with_lock(ttl_ms=2_000, logged_renewal_ttl_ms=1_000)
    before = nodes.table().lookup("r")
    nodes.run(1_500)
    answer = nodes.ask(conn, renew(5, ("r", token)))
    after = nodes.table().lookup("r")
    assert before is not None
    assert after is not None

    passed = nodes.until(lambda: not held(nodes), ms=3_000)

    assert (answer[3][0][0], after.rev > before.rev, after.stamp_us > before.stamp_us) == (
        Status.OK,
        True,
        True,
    )
    assert 1_990 <= passed <= 2_000 + LATE_MS


def test_a_new_leader_answers_nothing_before_it_has_applied_an_entry_of_its_own() -> None:
    """What comes meanwhile is held, and answered by the state after that entry (L5)."""
    nodes, old, _, token = with_lock(ttl_ms=10_000)
    nodes.slow_disks = {i for i in nodes.replicas if i != old}
    nodes.frozen.add(old)
    for peer in nodes.slow_disks:
        nodes.link_lost(peer, old)
    conns = {i: nodes.connect(i) for i in sorted(nodes.slow_disks)}
    for _ in range(300):
        # A vote is durable before it is given: the disks go on until one is elected, and not one write further.
        if any(d.is_leader for i, d in nodes.replicas.items() if i != old):
            break
        for i in list(nodes.slow_disks):
            nodes.disk_goes_on(i)
            nodes.slow_disks.add(i)
        nodes.step()
    new = next(i for i, d in nodes.replicas.items() if i != old and d.is_leader)
    nodes.send(conns[new], (int(Op.CHECK), 6, "r", token))
    nodes.run(50)
    silent = (nodes.replicas[new].serving, nodes.took(conns[new]))
    for i in list(nodes.slow_disks):
        nodes.disk_goes_on(i)
    nodes.run(20)

    assert (silent, nodes.took(conns[new])[0][:3]) == ((False, []), (6, Status.OK, True))


@pytest.mark.parametrize(("slow", "hands_over"), [("its own", True), ("all", False)])
def test_a_leader_hands_over_for_its_disk_only_to_a_faster_one(slow: str, hands_over: bool) -> None:
    """If every disk is slow, each leader would hand over to the next: one election per second, forever."""
    nodes, old, conn, token = with_lock(ttl_ms=60_000)
    slow_ones = {old} if slow == "its own" else set(nodes.replicas)
    for _ in range(8):
        # Each write takes a quarter of a second, and there is always one.
        nodes.slow_disks = set(slow_ones)
        for _ in range(250):
            nodes.send(conn, (int(Op.RELEASE), 6, "r", token))
            nodes.step()
        for node in slow_ones:
            nodes.disk_goes_on(node)
        nodes.run(3)

    assert (nodes.leader() != old) == hands_over


@pytest.mark.parametrize(("fails_over", "expected_ms"), [(False, 3_500), (True, 5_000)])
def test_a_grant_after_a_short_wait_has_its_whole_ttl_without_a_renewal(fails_over, expected_ms):
    """It counts from its entry, or from the election of a leader that inherits it (L5, L10)."""
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    waiter = nodes.connect(leader)
    nodes.acquire(waiter, nodes.open(waiter, ttl_ms=60_000), ttl_ms=5_000, wait_ms=60_000)
    nodes.run(1_000)
    nodes.ask(conn, (RELEASE, 4, "r", token))
    nodes.run(1_500)
    if fails_over:
        fail_over(nodes)

    passed = nodes.until(lambda: not held(nodes), ms=6_000)

    assert expected_ms - 20 <= passed <= expected_ms + LATE_MS


def test_offer_deadline_restarts_after_a_failover() -> None:
    """Nobody may have heard of it: the new leader gives it min(ttl, 2 s) from the election (L5, L10)."""
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    waiter = nodes.connect(leader)
    other = nodes.open(waiter, ttl_ms=60_000)
    nodes.acquire(waiter, other, ttl_ms=60_000, wait_ms=60_000)
    nodes.run(2_100)
    nodes.ask(conn, (RELEASE, 4, "r", token))
    nodes.run(1_500)
    fail_over(nodes)

    passed = nodes.until(lambda: not held(nodes), ms=3_000)

    assert 1_980 <= passed <= 2_000 + LATE_MS


@pytest.mark.parametrize(("ttl_ms", "expected_ms"), [(500, 500), (60_000, 2_000), (0, 2_000)])
def test_unaccepted_offer_passes_to_the_next_waiter(ttl_ms: int, expected_ms: int) -> None:
    """After min(ttl, 2 s); in a session, of the session's ttl (L10)."""
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    waiter = nodes.connect(leader)
    session = nodes.open(waiter, ttl_ms=60_000)
    nodes.acquire(waiter, session, ttl_ms=ttl_ms, wait_ms=60_000)
    nodes.run(2_100)
    nodes.ask(conn, (RELEASE, 4, "r", token))

    passed = nodes.until(lambda: not held(nodes), ms=3_000)
    nodes.run(2)

    assert expected_ms - 10 <= passed <= expected_ms + LATE_MS
    assert [m[1] for m in nodes.took(waiter) if m[0] == 0] == [Event.OFFERED, Event.LOST]


@pytest.mark.parametrize("ttl_ms", [0, 5_000])
def test_accepted_offer_becomes_a_lock(ttl_ms: int) -> None:
    """Its first renewal goes through the log, and its time as an offer is over (L10)."""
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    waiter = nodes.connect(leader)
    session = nodes.open(waiter, ttl_ms=60_000)
    nodes.acquire(waiter, session, ttl_ms=ttl_ms, wait_ms=60_000)
    nodes.run(2_100)
    nodes.ask(conn, (RELEASE, 4, "r", token))
    index = nodes.replicas[leader].raft.last_index
    answer = nodes.ask(waiter, renew(5, ("r", token + 1)))
    logged = nodes.replicas[leader].raft.last_index - index
    nodes.run(2_500)

    assert (answer[3][0][0], logged, held(nodes)) == (Status.OK, 1, True)


def test_a_session_lives_for_its_ttl_again_after_a_failover() -> None:
    """Sessions are never of the logged class: they count from the election (L5, L6)."""
    nodes = Nodes(logged_renewal_ttl_ms=0)
    conn = nodes.connect(nodes.lead())
    nodes.open(conn, ttl_ms=1_000)
    nodes.run(900)
    fail_over(nodes)

    passed = nodes.until(lambda: nodes.leader() and nodes.table().session_count == 0)

    assert 980 <= passed <= 1_000 + LATE_MS


# the lease clock (L7)


def test_a_stall_of_the_leader_ends_no_lease() -> None:
    """A turn that comes 900 ms late is not counted: renewals may lie unread in the sockets (L7)."""
    nodes, leader, _, token = with_lock(ttl_ms=1_000, count=1)
    nodes.run(500)
    nodes.step(900 * MS)
    after = held(nodes)

    passed = nodes.until(lambda: not held(nodes))

    assert (after, 480 <= passed <= 500 + LATE_MS, leader, token > 0) == (True, True, 1, True)


def last_stamp(replica: Replica) -> int:
    """Return the highest stamp in a node's log."""
    return replica.raft.last_stamp_us


def test_stamps_go_on_while_a_logged_lease_exists() -> None:
    """At least every 500 ms one is appended, so that a new leader knows how far the clock is; else none is (L7)."""
    nodes, leader, conn, token = with_lock(ttl_ms=5_000, logged_renewal_ttl_ms=1_000)
    replica = nodes.replicas[leader]
    gaps = []
    for _ in range(1_500):
        nodes.step()
        gaps.append(replica.clock.stamp_us - last_stamp(replica))
    nodes.ask(conn, (RELEASE, 4, "r", token))
    index = replica.raft.last_index
    nodes.run(1_500)

    assert (max(gaps) <= 500 * MS, replica.raft.last_index) == (True, index)


def test_a_new_leader_continues_the_clock_of_its_log() -> None:
    """A node that leads for a second time resumes cluster time from its log, not from its own clock (L7).

    Its own clock keeps running while the cluster has no leader. Using it would expire leases early by that much, which
    can give a lock two holders.
    """
    nodes, old, _, _ = with_lock(ttl_ms=5_000, logged_renewal_ttl_ms=1_000)
    nodes.run(700)
    new = fail_over(nodes)
    elected = [n for i, n in nodes.notices if i == new and n.event == "elected"]
    log_stamp = last_stamp(nodes.replicas[old])
    first = nodes.replicas[new].raft.entry(nodes.replicas[new].raft.state.own_first_index).stamp_us

    assert (len(elected), first) == (1, log_stamp)


def test_raft_tracks_each_nodes_applied_index() -> None:
    """By this a node that would serve late lets others lead."""
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    nodes.ask(conn, (RELEASE, 4, "r", token))
    nodes.run(500)

    applied = {replica.applied_index for replica in nodes.replicas.values()}
    assert {d.raft.state.applied_index for d in nodes.replicas.values()} == applied
    assert applied == {nodes.replicas[leader].raft.last_index}
