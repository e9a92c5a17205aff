"""A long apply and a part of a snapshot do not share a turn."""

from collections.abc import Iterator

import pytest

from raftlock.replica.apply import applier as apply
from raftlock.replica.disk import snapshot_policy
from raftlock.replica.jobs.disk import SaveSnapshotJob
from raftlock.replica.leader import batcher
from tests.unit.replica.kit import ACQUIRE, MS, Nodes

ENTRY = 10
ENTRIES = 12
TICK_US = 5 * MS


@pytest.fixture(autouse=True)
def small_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Apply one entry of ENTRY commands a turn, and save a snapshot in many unpaced parts."""
    monkeypatch.setattr(batcher, "BATCH_COMMANDS_MAX", ENTRY)
    monkeypatch.setattr(apply, "APPLY_COMMANDS_MAX", ENTRY)
    monkeypatch.setattr(apply, "LONG_TURN_COMMANDS", ENTRY)
    monkeypatch.setattr(snapshot_policy, "PART_SIZE", 1)
    monkeypatch.setattr(snapshot_policy, "PAUSE_US", 0)


def turns(nodes: Nodes) -> Iterator[str]:
    """Send ENTRIES entries of acquires. Yield for each turn whether it (a)pplied and (s)aved."""
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn, ttl_ms=60_000)
    nodes.until(lambda: not nodes.replicas[1].leadership.leases.wants_turn)
    for first in range(0, ENTRY * ENTRIES, ENTRY):
        slots = range(first, first + ENTRY)
        nodes.send(
            conn, *[(ACQUIRE, 9 + n, session, n, 1, str(n), "ann", 9_000, 0, None) for n in slots]
        )
    for _ in range(10 * ENTRIES):
        locks = nodes.table().lock_count
        nodes.jobs.clear()
        nodes.step(TICK_US)
        saved = any(isinstance(job, SaveSnapshotJob) and job.first is None for job in nodes.jobs[1])
        yield "a" * (nodes.table().lock_count > locks) + "s" * saved


def test_apply_does_not_pause_without_a_snapshot() -> None:
    """The other background tasks are cheap."""
    done = "".join(turn or "." for turn in turns(Nodes(1)))

    assert done.strip(".") == "a" * ENTRIES


def test_apply_does_not_wait_for_a_part_that_is_not_due(monkeypatch: pytest.MonkeyPatch) -> None:
    """A snapshot pauses between its parts."""
    monkeypatch.setattr(snapshot_policy, "PAUSE_US", 60_000 * MS)
    nodes = Nodes(1, snapshot_log_size=32_000)

    done = "".join(turn or "." for turn in turns(nodes))

    assert done.strip(".") == "a" * ENTRIES
    assert nodes.replicas[1].snapshots.wake_us is not None


def test_long_applies_and_the_parts_of_a_snapshot_take_turns() -> None:
    """Both make progress, and the entry's answers go out before the next part is made."""
    done = list(turns(Nodes(1, snapshot_log_size=8_000)))

    assert (done.count("a"), done.count("as")) == (ENTRIES, 0)
    assert "sasas" in "".join(done)


def test_a_deferred_part_gets_the_next_turn_at_once() -> None:
    """Nothing else would wake the node before its next heartbeat."""
    nodes = Nodes(1, snapshot_log_size=8_000)

    for turn in turns(nodes):
        if turn == "a" and nodes.table().lock_count == ENTRY * ENTRIES:
            assert nodes.replicas[1].applier.paused
            assert nodes.wakes[1] <= nodes.now_us
    assert nodes.table().lock_count == ENTRY * ENTRIES
