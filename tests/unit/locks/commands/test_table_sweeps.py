"""Bounded work: Sweeps in steps of 500, resources that are handed over, and what is not there to sweep."""

from typing import Any

import pytest

from raftlock.locks import open_sweeps
from raftlock_wire.limits import STEPS_PER_COMMAND_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.requests import SweepResource, SweepSession
from raftlock_wire.status import Status
from tests.unit.locks.kit import ID, Log

STEPS = STEPS_PER_COMMAND_MAX


def with_locks(log: Log, count: int) -> int:
    """Open a session and let it hold `count` locks in it, in one entry."""
    session = log.open()
    requests = [
        (int(Op.ACQUIRE), ID, session, slot, 1, f"r{slot:04}", "ann", 0, 0, None)
        for slot in range(count)
    ]
    log.entry(("", "", *requests))
    return session


def with_waiters(log: Log, count: int) -> int:
    """Open a session and let it wait for `r` in `count` slots, in one entry."""
    session = log.open()
    requests = [
        (int(Op.ACQUIRE), ID, session, slot, 1, "r", "bob", 1_000, 9_000, None)
        for slot in range(count)
    ]
    log.entry(("", "", *requests))
    return session


def test_sweep_releases_500_locks_in_token_order(log: Log) -> None:
    """One command ends at most 500; the state shows that there is more until all are gone."""
    session = with_locks(log, STEPS + 1)
    log.close(session)
    log.sweep(session)
    first, asked = log.effects["ended"], open_sweeps(log.table)

    log.sweep(session)

    assert (first, asked, log.effects["ended"]) == (
        list(range(1_001, 1_001 + STEPS)),
        [SweepSession(0, session)],
        [1_001 + STEPS],
    )
    assert (open_sweeps(log.table), log.table.session(session), log.counts) == (
        [],
        None,
        (0, 0, 0),
    )


class Counted(dict[int, str]):
    """A session's locks, counting how often somebody looks for the first of them."""

    looks = 0

    def items(self) -> Any:
        self.looks += 1
        return super().items()


def test_sweep_creates_one_iterator_over_the_locks(log: Log) -> None:
    """A sweep creates one iterator over a session's locks, not one per lock.

    A new dict iterator skips all deleted entries first. With 200,000 locks that stalls apply on every node at once.
    """
    session = with_locks(log, STEPS)
    log.close(session)
    ended = log.table.session(session)
    assert ended is not None
    ended.locks = counted = Counted(ended.locks)

    log.sweep(session)

    assert (len(counted), counted.looks) == (0, 1)


def test_a_sweep_takes_500_waiters_out_of_their_queues(log: Log) -> None:
    """Waiters of a session that ended are steps as locks are."""
    log.acquire(log.open(), "r")
    session = with_waiters(log, STEPS + 1)
    log.close(session)

    left = []
    for _ in range(2):
        log.sweep(session)
        left.append(log.table.waiter_count)

    assert (left, open_sweeps(log.table), log.token("r")) == ([1, 0], [], 1_001)


def test_locks_and_waiters_share_the_steps_of_a_sweep(log: Log) -> None:
    """A command does at most 500 steps in all: after 499 locks there is one left for a waiter."""
    log.acquire(log.open(), "r")
    session = with_locks(log, STEPS - 1)
    for slot in (1_000, 1_001):
        log.queue(session, "r", slot=slot)
    log.close(session)

    log.sweep(session)

    assert (len(log.effects["ended"]), log.effects["dequeued"]) == (
        STEPS - 1,
        [(session, 1_000, 1)],
    )


def test_a_swept_lock_goes_to_its_next_waiter(log: Log) -> None:
    """The Sweep offers each lock as a release does."""
    session, waiter = with_locks(log, 1), log.open()
    log.queue(waiter, "r0000")
    log.close(session)
    before = log.token("r0000")

    log.sweep(session)

    assert (before, log.token("r0000"), [e[1] for e in log.effects["events"]]) == (
        0,
        1_002,
        [Event.OFFERED],
    )


def test_a_release_passes_over_499_dead_waiters_and_a_sweep_goes_on(log: Log) -> None:
    """Ending the grant is one step: 499 dead waiters later its handoff is pending, and new acquires queue behind."""
    log.acquire(log.open(), "r")
    dead = with_waiters(log, STEPS)
    living, late = log.open(), log.open()
    log.queue(living, "r")
    log.close(dead)

    log.release("r", 1_001)
    between = (log.token("r"), open_sweeps(log.table), log.queue(late, "r")[1])
    log.do(Op.SWEEP_RESOURCE, "r")

    assert (between, log.effects["events"], log.table.queues.pending_handoff) == (
        (
            0,
            [SweepSession(0, dead), SweepResource(0, "r")],
            Status.QUEUED,
        ),
        [(0, Event.OFFERED, living, 1, 0, 1, "r", 1_002, log.index, True)],
        {},
    )


def test_a_handover_stays_pending_until_a_sweep_reaches_the_live_waiter(log: Log) -> None:
    """One sweep is not enough to pass all dead waiters."""
    log.acquire(log.open(), "r")
    dead = with_waiters(log, 2 * STEPS + 1)
    log.queue(log.open(), "r")
    log.close(dead)
    log.release("r", 1_001)

    log.do(Op.SWEEP_RESOURCE, "r")

    assert (log.token("r"), SweepResource(0, "r") in open_sweeps(log.table)) == (0, True)
    log.do(Op.SWEEP_RESOURCE, "r")
    assert log.token("r") == 1_002


def test_resource_in_handover_is_held_for_non_waiting_acquires(log: Log) -> None:
    """Nobody overtakes the queue: without a wait the answer is HELD, by nobody that could be named."""
    log.acquire(log.open(), "r")
    dead = with_waiters(log, STEPS)
    log.close(dead)
    log.release("r", 1_001)

    answer = log.acquire(log.open(), "r")

    assert (answer, log.token("r")) == ((ID, Status.HELD, True, 0, "", 0, 0), 0)


def test_a_queue_of_dead_waiters_ends_in_a_free_resource(log: Log) -> None:
    """When the last dead waiter is gone the resource is free, by whichever Sweep came first."""
    for sweep in ("resource", "session"):
        log.acquire(log.open(), "r")
        dead = with_waiters(log, STEPS)
        log.close(dead)
        log.release("r", log.token("r"))
        if sweep == "resource":
            log.do(Op.SWEEP_RESOURCE, "r")
        log.sweep(dead)

        assert (log.token("r"), open_sweeps(log.table), log.table.queues.by_resource) == (0, [], {})


def test_unneeded_sweep_does_nothing(log: Log) -> None:
    """A Sweep of a living session, of none, or of a resource that is held is void: it may come late."""
    session = with_locks(log, 1)
    effects = []
    for op, what in (
        (Op.SWEEP_SESSION, session),
        (Op.SWEEP_SESSION, 99),
        (Op.SWEEP_RESOURCE, "r0000"),
        (Op.SWEEP_RESOURCE, "q"),
    ):
        log.do(op, what)
        effects.append(log.effects)

    assert (effects, log.token("r0000")) == ([{}] * 4, 1_001)


def test_sweep_skips_locks_that_an_acquire_took_over(log: Log) -> None:
    """An acquire that met the dead lock has handed it on: the Sweep that comes later ends nobody's lock."""
    session, other = with_locks(log, 1), log.open()
    log.close(session)
    log.acquire(other, "r0000")

    log.sweep(session)

    assert (log.effects, log.token("r0000"), log.table.session(session)) == ({}, 1_002, None)


@pytest.mark.parametrize(("locks", "together"), [(1, 500), (3, 167), (499, 2), (500, 1), (700, 1)])
def test_proposed_sweeps_fit_the_work_limit_of_an_entry(
    log: Log, locks: int, together: int
) -> None:
    """Sessions in the order in which they ended: many small ones, or few large ones."""
    sessions = [log.open() for _ in range(together + 1)]
    for session in sessions:
        for n in range(1, locks + 1):
            log.acquire(session, f"{session}/{n}", n=n, ttl_ms=0)
    sessions.reverse()
    for session in sessions:
        log.close(session)

    assert open_sweeps(log.table) == [SweepSession(0, session) for session in sessions[:-1]]


def test_pending_handovers_are_swept_in_turn(log: Log) -> None:
    """The bound covers both kinds of sweep, and counts each waiter, since all may be dead."""
    names, holder = "abcd", log.open()
    dead = log.open()
    for number, name in enumerate(names):
        log.acquire(holder, name, slot=number)
        for slot in range(STEPS):
            log.queue(dead, name, slot=number * STEPS + slot)
        for slot in range(199):
            log.queue(holder, name, slot=(number + 1) * STEPS + slot)
    log.close(dead)
    for name in names:
        log.release(name, log.token(name))

    # The dead session has four waiters left, and each queue 200.
    assert open_sweeps(log.table) == [
        SweepSession(0, dead),
        *(SweepResource(0, name) for name in names[:3]),
    ]
