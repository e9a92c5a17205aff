"""Turns between two ticks do less, and nothing is forgotten for it."""

import pytest

from raftlock.replica.leases.timers import TICK_US
from raftlock_wire.limits import EXPIRIES_PER_ENTRY_MAX
from tests.unit.instructions import counted
from tests.unit.replica.kit import ACQUIRE, MS, RELEASE, Nodes, held, with_lock

SOON_US = 10


def tick(nodes: Nodes) -> int:
    """Let one node come to rest, and have a tick. Return the interval of ticks."""
    tick_us = nodes.replicas[1].config.tick_us
    nodes.until(lambda: not nodes.replicas[1].leadership.wants_turn)
    nodes.run(50)
    nodes.step(40 * MS)
    return tick_us


def test_a_turn_between_ticks_does_far_less() -> None:
    """Counted in instructions, on a leader with nothing to do."""
    nodes, *_ = with_lock(count=1)
    tick_us = tick(nodes)

    with counted() as between:
        nodes.step(SOON_US)
    with counted() as at_tick:
        nodes.step(tick_us)

    assert between.count < 0.6 * at_tick.count


def test_node_ticks_once_after_activity_and_then_sleeps() -> None:
    """That turn may have added a timer. An idle node does not tick for nothing."""
    nodes, *_ = with_lock(count=1)
    tick_us, ticked_us = tick(nodes), nodes.now_us

    nodes.step(SOON_US)
    wake_us = nodes.wakes[1]
    nodes.step(wake_us - nodes.now_us)

    assert wake_us == ticked_us + 2 * tick_us
    assert nodes.wakes[1] > nodes.now_us + 2 * tick_us


@pytest.mark.parametrize("count", [1, 3 * EXPIRIES_PER_ENTRY_MAX])
@pytest.mark.parametrize("step_us", [70, 110, 130])
def test_leases_end_on_time_among_many_turns(step_us: int, count: int) -> None:
    """A deadline that a tick has found does not wait for the next interval, nor does what one entry has no room for."""
    nodes = Nodes(1)
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn)
    tick(nodes)
    nodes.send(
        conn, *[(ACQUIRE, 9 + n, session, n, 1, str(n), "ann", 100, 0, None) for n in range(count)]
    )
    nodes.until(lambda: nodes.table().lock_count)
    due_us = ((nodes.table().stamp_us + 100 * MS) // TICK_US + 1) * TICK_US

    while nodes.replicas[1].clock.stamp_us < due_us + MS:
        nodes.step(step_us)

    assert nodes.table().lock_count == 0


def test_expiries_due_during_a_write_join_the_next_entry() -> None:
    """The tick could not propose. Under load none might ever come while no write is under way."""
    nodes, _, conn, _ = with_lock(count=1, ttl_ms=100)
    nodes.slow_disks = {1}
    nodes.send(conn, (RELEASE, 9, "other", 1))
    nodes.run(50)
    tick(nodes)

    nodes.disk_goes_on(1)
    nodes.step(SOON_US)
    nodes.step(SOON_US)

    assert not held(nodes)
