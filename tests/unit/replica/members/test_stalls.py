"""A node's own stalls are neither its peers' silence nor a slow disk, and yet a stalling node comes to its timeouts."""

from hypothesis import given
from hypothesis import strategies as st

from raftlock.raft import Role
from tests.unit.replica.kit import MS, RELEASE, Nodes, with_lock

TIMEOUT_MAX_MS = 300
LONG_US = 1_000 * MS
pauses_ms = st.integers(100, 400) | st.just(10_000)
"""Around the election timeouts, of 150 to 300 ms, and far beyond."""


def leaders_and_terms(nodes: Nodes) -> set[tuple[int, int]]:
    """Return whom the nodes take for the leader, and of which term."""
    return {(replica.raft.leader_id, replica.raft.term) for replica in nodes.replicas.values()}


@given(idle_ms=st.integers(1, 40), pause_ms=pauses_ms, late=st.sets(st.integers(1, 3), max_size=2))
def test_machine_stall_causes_no_election(idle_ms: int, pause_ms: int, late: set[int]) -> None:
    """A node does not take its own pause for the silence of its peers, which would depose a healthy leader.

    This holds whenever and for however long the machine pauses, and whichever nodes resume 40 ms after the others.
    """
    nodes = Nodes()
    nodes.lead()
    nodes.run(100 + idle_ms)
    before = leaders_and_terms(nodes)

    nodes.frozen = late
    nodes.step(pause_ms * MS)
    nodes.run(40)
    nodes.frozen = set()
    nodes.run(TIMEOUT_MAX_MS)

    assert leaders_and_terms(nodes) == before


@given(pauses=st.lists(pauses_ms, min_size=1, max_size=3))
def test_write_delayed_by_a_machine_stall_is_not_a_slow_disk(pauses: list[int]) -> None:
    """The followers have theirs done, and the leader's disk thread is the last to run again."""
    nodes, leader, conn, token = with_lock(ttl_ms=60_000)
    before = leaders_and_terms(nodes)
    nodes.slow_disks = {leader}
    nodes.send(conn, (RELEASE, 6, "r", token))
    nodes.until(lambda: nodes.replicas[leader].raft.disk_lags)

    for pause_ms in pauses:
        nodes.step(pause_ms * MS)
        nodes.run(5)
    nodes.disk_goes_on(leader)
    nodes.run(TIMEOUT_MAX_MS)

    assert leaders_and_terms(nodes) == before


def test_a_leader_whose_every_turn_stalls_still_hands_over_for_its_disk() -> None:
    """Each turn counts a quarter of a timeout: five until the write is stuck, three for the trial, and two after it."""
    nodes, leader, conn, token = with_lock(ttl_ms=60_000)
    raft = nodes.replicas[leader].raft
    nodes.slow_disks = {leader}
    nodes.send(conn, (RELEASE, 6, "r", token))
    nodes.step()
    handing_over = []

    for _ in range(10):
        nodes.step(LONG_US)
        handing_over.append(raft.transferring)

    assert handing_over == [False] * 9 + [True]


def test_nodes_whose_every_turn_stalls_still_come_to_their_timeouts() -> None:
    """A leader without its majority is gone after four quarters of a timeout, and the others campaign after eight at most."""
    nodes = Nodes()
    leader = nodes.lead()
    nodes.isolate(leader)
    nodes.run(5)
    seen = []

    for _ in range(8):
        nodes.step(LONG_US)
        roles = [d.raft.role for i, d in nodes.replicas.items() if i != leader]
        seen.append((nodes.replicas[leader].is_leader, set(roles) != {Role.FOLLOWER}))

    assert seen[:3] == [(True, False)] * 3
    assert (seen[4][0], any(campaign for _, campaign in seen)) == (False, True)


def test_silence_is_no_stall() -> None:
    """A follower that hears nothing takes turns all the same: else its sleep would put off its timeout."""
    nodes = Nodes()
    leader = nodes.lead()
    nodes.frozen = {leader}
    nodes.run(5)
    rafts = [replica.raft for i, replica in nodes.replicas.items() if i != leader]
    first = min(rafts, key=lambda raft: raft.next_deadline_us)

    nodes.run((first.next_deadline_us - nodes.now_us) // MS + 1)

    assert first.role is Role.PRE_CANDIDATE


def test_a_stall_does_not_put_off_the_election_for_a_lost_link() -> None:
    """That leader is not on its way back."""
    nodes = Nodes()
    leader = nodes.lead()
    follower = nodes.follower()
    nodes.frozen = {leader}
    nodes.run(5)
    nodes.link_lost(follower, leader)
    nodes.step()
    raft = nodes.replicas[follower].raft
    due_us = raft.next_deadline_us

    raft.stalled(LONG_US)

    assert (raft.role, raft.next_deadline_us) == (Role.FOLLOWER, due_us)
