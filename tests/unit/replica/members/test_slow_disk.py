"""A leader hands over for a disk that is stuck, but not for one that all nodes are waiting for."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftlock_wire.status import Status
from tests.unit.replica.kit import RELEASE, Nodes, with_lock

STUCK_MS = 150
"""The shortest election timeout of these nodes."""


def hand_overs(nodes: Nodes) -> int:
    """Return how many were begun."""
    return sum(notice.event == "handing_over" for _, notice in nodes.notices)


def write_slowly(nodes: Nodes, every_ms: dict[int, int], *, ms: int) -> None:
    """Let time pass in which each of these nodes ends a write only so often."""
    for now_ms in range(1, ms):
        nodes.step()
        for node, period_ms in every_ms.items():
            if now_ms % period_ms == 0:
                nodes.disk_goes_on(node)
                nodes.slow_disks.add(node)


@given(
    done=st.integers(0, 2), stall_ms=st.integers(100, 500), late_ms=st.integers(0, STUCK_MS // 2)
)
@example(done=2, stall_ms=400, late_ms=60)
@example(done=0, stall_ms=400, late_ms=60)
@pytest.mark.slow
def test_stall_of_all_disks_causes_no_leadership_transfer(
    done: int, stall_ms: int, late_ms: int
) -> None:
    """However many followers were done just before it, and if the leader is the last after it; and the next time again."""
    nodes, leader, conn, token = with_lock(ttl_ms=60_000)
    followers = [node for node in nodes.replicas if node != leader]
    for _ in range(2):
        nodes.slow_disks = {leader, *followers[done:]}
        nodes.send(conn, (RELEASE, 6, "r", token))
        nodes.run(5)
        nodes.slow_disks = set(nodes.replicas)
        nodes.run(stall_ms)
        for node in followers:
            nodes.disk_goes_on(node)
        nodes.run(late_ms)
        nodes.disk_goes_on(leader)
        nodes.run(10)

    assert (hand_overs(nodes), nodes.leader()) == (0, leader)
    assert [answer[1] for answer in nodes.took(conn)] == [Status.OK, Status.NOT_HELD]


@given(write_ms=st.integers(1, 400))
@pytest.mark.slow
def test_leader_with_a_dead_disk_transfers_however_slow_the_others_are(write_ms: int) -> None:
    """After two writes of theirs, and one and a half timeouts."""
    nodes, leader, conn, token = with_lock(ttl_ms=60_000)
    nodes.slow_disks = set(nodes.replicas)
    nodes.send(conn, (RELEASE, 6, "r", token))
    others = {node: write_ms for node in nodes.replicas if node != leader}

    write_slowly(nodes, others, ms=2 * write_ms + STUCK_MS * 3 // 2 + 10)

    assert hand_overs(nodes) == 1


def test_no_transfer_if_the_quorum_needs_this_disk() -> None:
    """The other node could not be elected without it, and until then leases can be renewed here."""
    nodes, leader, conn, token = with_lock(ttl_ms=60_000)
    nodes.frozen, nodes.slow_disks = {nodes.follower()}, {leader}
    nodes.send(conn, (RELEASE, 6, "r", token))

    nodes.run(4 * STUCK_MS)

    assert (hand_overs(nodes), nodes.leader()) == (0, leader)


def test_slow_disk_gets_one_trial_batch_then_requests_are_refused() -> None:
    """Those clients are served by the others' disks. What comes later is for the next leader: queued writes have a bound."""
    nodes, leader, conn, token = with_lock(ttl_ms=60_000)
    nodes.slow_disks = {leader}
    nodes.ask(conn, (RELEASE, 6, "r", token))

    statuses = [nodes.ask(conn, (RELEASE, request_id, "r", token))[1] for request_id in (7, 8)]

    assert statuses == [Status.NOT_HELD, Status.NO_QUORUM]
