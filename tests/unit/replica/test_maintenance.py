"""While a table fills, apply and the chores that it leaves take turns (decision 17)."""

from itertools import pairwise
from unittest.mock import Mock

import pytest

from raftlock.locks.store import nursery
from raftlock.replica import apply as applier
from raftlock.replica import maintenance as maintenance
from raftlock.replica.leader import batcher
from tests.unit.replica.kit import ACQUIRE, Nodes, replaces_a_method

ENTRY = 10
ENTRIES = 6


@pytest.fixture
def filling(monkeypatch: pytest.MonkeyPatch) -> Nodes:
    """Return one node that has been sent some entries' worth of acquires, each entry a long turn."""
    monkeypatch.setattr(batcher, "BATCH_COMMANDS_MAX", ENTRY)
    monkeypatch.setattr(applier, "APPLY_COMMANDS_MAX", ENTRY)
    monkeypatch.setattr(maintenance, "LONG_TURN_COMMANDS", ENTRY)
    nodes = Nodes(1)
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn, ttl_ms=60_000)
    # A new leader empties the nursery while it looks for leases.
    nodes.until(lambda: not nodes.drivers[1].leadership.wants_turn)
    for first in range(0, ENTRY * ENTRIES, ENTRY):
        slots = range(first, first + ENTRY)
        nodes.send(
            conn, *[(ACQUIRE, 9 + n, session, n, 1, str(n), "ann", 9_000, 0, None) for n in slots]
        )
    return nodes


def turns_of(nodes: Nodes) -> str:
    """Return a letter a turn, from the first to the last in which locks were applied (a), packed (p) or both (b)."""
    table, counts = nodes.table(), [(0, 0)]
    for _ in range(50):
        nodes.step()
        counts.append((table.lock_count, table.lock_count - len(table.nursery)))
    did = [(new[0] > old[0]) + 2 * (new[1] > old[1]) for old, new in pairwise(counts)]
    return "".join(".apb"[one] for one in did).strip(".")


@pytest.mark.parametrize("bounds", [{"NURSERY_MAX": 0}, {"NURSERY_FEW": 0, "NURSERY_US": -1}])
def test_a_long_turn_packs_nothing_and_packing_keeps_up(
    filling: Nodes, monkeypatch: pytest.MonkeyPatch, bounds: dict[str, int]
) -> None:
    """The next entry waits for it: else the nursery would have no bound. In a slow fill grants leave it by their age."""
    for name, bound in bounds.items():
        monkeypatch.setattr(nursery, name, bound)

    assert turns_of(filling).replace(".", "") == "ap" * ENTRIES


def test_what_is_put_off_has_the_next_turn_at_once(
    filling: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing else would wake the node before its next heartbeat."""
    monkeypatch.setattr(nursery, "NURSERY_MAX", 0)

    filling.until(lambda: filling.table().lock_count == ENTRY * ENTRIES)

    assert filling.wakes[1] <= filling.now_us


def test_apply_waits_for_no_chore_that_has_nothing_to_do(filling: Nodes) -> None:
    """That is every turn of a table that does not grow."""
    assert turns_of(filling) == "a" * ENTRIES


@replaces_a_method
@pytest.mark.parametrize(("part_us", "shares_the_turn"), [(100, False), (101, True)])
def test_a_part_of_a_snapshot_that_is_due_shares_no_long_turn(
    part_us: int, shares_the_turn: bool
) -> None:
    """Apply goes on when it has been made. It does not wait for one that is still in its pause."""
    applied = Mock(
        commands_in_turn=maintenance.LONG_TURN_COMMANDS, table=Mock(tenuring=nursery.Tenuring({}))
    )
    snapshots = Mock(wake_us=part_us)
    slices = maintenance.Maintenance(
        applier=applied, leadership=Mock(), snapshots=snapshots, clock=Mock(), effects=Mock()
    )

    slices.turn(100)
    at_once = snapshots.next_part.called
    while applied.paused:
        slices.turn(100)

    assert (at_once, snapshots.next_part.call_count) == (shares_the_turn, 1)


@replaces_a_method
def test_packing_and_a_part_of_a_snapshot_share_no_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also where nothing was applied."""
    monkeypatch.setattr(nursery, "NURSERY_MAX", 0)
    applied, snapshots = (
        Mock(commands_in_turn=0, table=Mock(tenuring=nursery.Tenuring({"r": ()}))),
        Mock(wake_us=0),
    )
    slices = maintenance.Maintenance(
        applier=applied, leadership=Mock(), snapshots=snapshots, clock=Mock(), effects=Mock()
    )

    counts = set()
    for _ in range(4):
        slices.turn(100)
        counts.add((applied.settle.call_count, snapshots.next_part.call_count))

    assert counts == {(0, 0), (1, 0), (1, 1)}
