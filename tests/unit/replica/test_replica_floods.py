"""A flood of commands is the work of many short turns, and keeps nobody from a renewal."""

import pytest

from raftlock.replica.apply import applier, deferred_free
from raftlock.replica.leader import batcher
from raftlock_wire.status import Status
from tests.unit.replica.kit import ACQUIRE, RELEASE, Nodes, renew, with_lock


def queue_up(nodes: Nodes, leader: int, *, clients: int, each: int) -> None:
    """Let clients send acquires that wait for `r`, all before the same turn."""
    connections = [nodes.connect(leader) for _ in range(clients)]
    sessions = [nodes.open(conn, ttl_ms=60_000) for conn in connections]
    for conn, session in zip(connections, sessions, strict=True):
        wanted = ("r", "bob", 1_000, 60_000, None)
        nodes.send(conn, *((ACQUIRE, 10 + n, session, n, 1, *wanted) for n in range(each)))


def test_a_flood_of_waiters_is_written_at_once_and_applied_in_parts() -> None:
    """Each takes ten times as long as a grant: four thousand in a turn cost a slow machine its leader."""
    nodes, leader, _, _ = with_lock(ttl_ms=50_000)
    queue_up(nodes, leader, clients=32, each=128)
    steps: set[int] = set()
    last_indexes: set[int] = set()

    for _ in range(100):
        before = {node: nodes.table(node).waiter_count for node in nodes.replicas}
        nodes.step()
        steps |= {nodes.table(node).waiter_count - count for node, count in before.items()}
        last_indexes.add(nodes.replicas[leader].raft.last_index)

    assert (nodes.table().waiter_count, max(steps), len(last_indexes)) == (4_096, 1_024, 1)


def test_a_renewal_is_answered_while_apply_is_always_behind(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It waits for what was committed when its round was confirmed, not for all that follows (thesis 6.4)."""
    nodes, leader, conn, token = with_lock(ttl_ms=50_000)
    monkeypatch.setattr(batcher, "BATCH_COMMANDS_MAX", 1)
    monkeypatch.setattr(applier, "APPLY_COMMANDS_MAX", 1)
    other = nodes.connect(leader)
    for number in range(200):
        nodes.send(other, (RELEASE, 10 + number, "q", 1))
    nodes.until(lambda: len(nodes.replicas[leader].applier) > 0)

    answer = nodes.ask(conn, renew(5, ("r", token)), ms=50)

    assert (answer[3][0][0], len(nodes.replicas[leader].applier) > 0) == (Status.OK, True)


def test_deadlines_of_a_leadership_are_freed_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """Freeing a million at once would stall the node, just when the others want this node's vote."""
    monkeypatch.setattr(deferred_free, "FREE_SLICE", 10)
    nodes, leader, _, _ = with_lock(ttl_ms=50_000)
    queue_up(nodes, leader, clients=1, each=200)
    nodes.run(20)
    replica = nodes.replicas[leader]
    before = len(replica.leadership.leases.waits)

    nodes.isolate(leader)
    nodes.until(lambda: not replica.is_leader)
    at_once = len(replica.leadership.leases.waits)
    turns = nodes.until(lambda: not replica.applier.deferred_free)

    assert (before, at_once) == (200, 0)
    assert turns >= 200 // 10 - 1


def test_a_node_far_behind_applies_more_in_a_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Until it has caught up it could lead only late: the next failover would take seconds."""
    nodes, _, conn, _ = with_lock(ttl_ms=50_000)
    late = nodes.follower()
    with monkeypatch.context() as patched:
        patched.setattr(nodes.replicas[late].recorder, "_in_flight_size", 1 << 40)
        for _ in range(100):
            nodes.send(conn, *((RELEASE, 10 + n, "q", 1) for n in range(250)))
            nodes.run(5)
    counts = []

    for _ in range(20):
        before = nodes.replicas[late].applied_index
        nodes.step()
        counts.append(nodes.replicas[late].applied_index - before)

    assert (counts[1], counts[-1]) == (8, 2)
