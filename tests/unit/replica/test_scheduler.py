"""A turn runs only the tasks that were announced, and no deadline is forgotten for it."""

import pytest

from raftlock.replica.leases.timers import TICK_US
from raftlock.replica.scheduler import NEVER_US, SLACK_US, Scheduler, Stage, Task
from raftlock_wire.limits import EXPIRIES_PER_ENTRY_MAX
from tests.unit.instructions import counted
from tests.unit.replica.kit import ACQUIRE, MS, RELEASE, Nodes, held, with_lock

SOON_US = 10


def tick(nodes: Nodes) -> int:
    """Let one node come to rest, and have a tick. Return the interval of ticks."""
    tick_us = nodes.replicas[1].config.check_every_us
    nodes.until(lambda: not nodes.replicas[1].leadership.leases.wants_turn)
    nodes.run(50)
    nodes.step(40 * MS)
    return tick_us


def recording(scheduler: Scheduler, ran: list[str], name: str, *stages: Stage, **options) -> Task:
    return scheduler.task(lambda _: ran.append(name), *stages, **options)


def test_tasks_run_in_the_order_of_their_stages_and_only_when_woken() -> None:
    scheduler, ran = Scheduler(), []
    late = recording(scheduler, ran, "late", Stage.OUTPUT)
    recording(scheduler, ran, "early", Stage.DISK)

    scheduler.run(0)
    late.wake()
    scheduler.run(1)

    assert (ran, scheduler.run(2)) == (["early", "late", "late"], NEVER_US)


def test_task_woken_after_its_last_stage_gets_the_next_turn_at_once() -> None:
    scheduler, ran = Scheduler(), []
    once = recording(scheduler, ran, "once", Stage.RAFT)
    twice = recording(scheduler, ran, "twice", Stage.RAFT, Stage.REPLICATE)
    scheduler.task(lambda _: (once.wake(), twice.wake()), Stage.PROPOSE)

    assert (scheduler.run(7), ran) == (7, ["once", "twice", "twice"])


def test_slack_and_retries_cause_no_early_turn() -> None:
    scheduler, ran = Scheduler(), []
    timed = recording(scheduler, ran, "timed", Stage.DISK)
    blocked = scheduler.task(lambda _: blocked.retry(), Stage.DISK)
    scheduler.run(0)
    timed.wake_at(100, slack_us=50)

    assert [(scheduler.run(now_us), len(ran)) for now_us in (99, 100)] == [(150, 1), (NEVER_US, 2)]


def test_periodic_task_shares_the_turns_that_come() -> None:
    scheduler, ran = Scheduler(), []
    recording(scheduler, ran, "periodic", Stage.BACKGROUND, every_us=100)

    wakes = [scheduler.run(now_us) - SLACK_US for now_us in (0, 99, 120)]

    assert (wakes, len(ran)) == ([100, 100, 220], 2)


def test_idle_turn_does_far_less_than_one_with_deadlines() -> None:
    """Counted in instructions, on a leader with nothing to do."""
    nodes, *_ = with_lock(count=1)
    tick(nodes)

    with counted() as between:
        nodes.step(SOON_US)
    with counted() as at_tick:
        nodes.step(30 * MS)

    assert between.count < 0.5 * at_tick.count


def test_idle_leader_sleeps_until_its_next_heartbeat() -> None:
    nodes, *_ = with_lock(count=1)
    tick(nodes)

    assert nodes.wakes[1] == nodes.now_us + 30 * MS


def test_short_wait_on_an_idle_leader_times_out_promptly() -> None:
    """Its deadline is new, and the leader would otherwise sleep until its next heartbeat."""
    nodes, _, conn, _ = with_lock(count=1)
    session = nodes.open(conn)
    tick(nodes)
    nodes.acquire(conn, session, wait_ms=1)

    assert nodes.wakes[1] <= nodes.now_us + 10 * MS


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
