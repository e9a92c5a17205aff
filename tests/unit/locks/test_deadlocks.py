"""The search for cycles of waits, and the command that ends one (P6)."""

import pytest

from raftlock.locks import deadlocks
from raftlock.replica.leases.suspects import SEARCH_AFTER_US, Suspects
from raftlock_wire.cycles import in_words
from raftlock_wire.messages import Event
from raftlock_wire.requests import EndDeadlock
from raftlock_wire.status import Status
from tests.unit.locks.kit import reloaded

EXCLUSIVE, SHARED = (1, 1), (1, 0)


class Caller:
    """A thread in nested blocks: it names what it holds whenever it waits."""

    def __init__(self, log, owner, *held):
        self.log, self.owner, self.session = log, owner, log.open()
        self.holding = tuple(
            (claim[0], log.claim(self.session, claim, slot=slot, owner=owner)[4])
            for slot, claim in enumerate(held, 1)
        )

    def wait(self, *claims):
        options = {"owner": self.owner, "wait_ms": 9_000, "holding": self.holding}
        return self.log.claim(self.session, *claims, **options)

    def cycle(self):
        return deadlocks.Search(self.log.table, self.log.table.waiting(self.session, 0, 1)).cycle()


def end(log, cycle):
    """Apply the command, and return the cycles that it reported, in words."""
    log.entry(("", "", EndDeadlock(0, cycle)))
    return [in_words(event.cycle) for event in log.last.events if event.code == Event.DEADLOCK]


@pytest.fixture
def crossed(log):
    ann, bob = Caller(log, "ann", ("x", *EXCLUSIVE)), Caller(log, "bob", ("y", *EXCLUSIVE))
    ann.wait(("y", *EXCLUSIVE))
    bob.wait(("x", *EXCLUSIVE))
    return ann, bob


def test_the_youngest_wait_of_a_cycle_ends_and_a_retry_says_why(log, crossed):
    ann, bob = crossed
    from_older = ann.cycle()

    told = end(log, bob.cycle())
    log.table = reloaded(log.table)
    _, status, final, _, cycle = bob.wait(("x", *EXCLUSIVE))

    words = "bob waits for 'x', which ann holds; ann waits for 'y', which bob holds"
    assert (from_older, told, log.counts[1]) == ((), [words], 1)
    assert (status, final, in_words(cycle)) == (Status.DEADLOCK, True, words)


@pytest.mark.parametrize(
    "meanwhile",
    [
        lambda log, ann: log.cancel(ann.session),
        lambda log, ann: log.close(ann.session),
        lambda log, ann: log.force("x", 1_001, now=False),
        lambda log, ann: log.release("y", 1_002),
    ],
    ids=["a waiter left", "a session ended", "a grant is ending", "a grant is over"],
)
def test_a_cycle_that_is_broken_before_its_command_ends_nothing(log, crossed, meanwhile):
    ann, bob = crossed
    cycle = bob.cycle()
    meanwhile(log, ann)

    assert (end(log, cycle), bob.cycle()) == ([], ())


def test_a_reader_behind_a_writer_that_waits_for_it_is_a_deadlock(log):
    reader = Caller(log, "reader", ("r", *SHARED))
    Caller(log, "writer").wait(("r", *EXCLUSIVE))
    reader.wait(("r", *SHARED))

    assert end(log, reader.cycle()) == [
        "reader waits for 'r' behind writer; writer waits for 'r', which reader holds"
    ]


def test_holder_that_does_not_block_alone_adds_no_edge(log):
    """The other holder of the semaphore may release."""
    Caller(log, "other", ("s", 1, 2))
    ann, bob = Caller(log, "ann", ("s", 1, 2)), Caller(log, "bob", ("y", *EXCLUSIVE))
    ann.wait(("y", *EXCLUSIVE))
    bob.wait(("s", 1, 2))

    assert bob.cycle() == ()


def test_a_grant_of_another_session_does_not_count(log):
    ann, bob = Caller(log, "ann", ("x", *EXCLUSIVE)), Caller(log, "bob")
    bob.holding = ann.holding
    bob.wait(("x", *EXCLUSIVE))

    assert (log.last.suspects, bob.cycle()) == ([], ())


def test_a_long_queue_hides_no_cycle_and_a_search_is_bounded(log, monkeypatch):
    monkeypatch.setattr(deadlocks, "SEARCH_STEPS_MAX", 20)
    ann, bob = Caller(log, "ann", ("x", *EXCLUSIVE)), Caller(log, "bob", ("y", *EXCLUSIVE))
    for _ in range(50):
        log.queue(log.open(), "x")
    ann.wait(("y", *EXCLUSIVE))
    bob.wait(("x", *EXCLUSIVE))
    search = deadlocks.Search(log.table, log.table.waiting(ann.session, 0, 1))

    assert (len(bob.cycle()), search.cycle(), search.steps < 25) == (2, (), True)


def test_the_leader_searches_after_a_delay_and_again_while_the_waiter_is_there(log, crossed):
    _, bob = crossed
    suspects, step_us = Suspects(), 2 * SEARCH_AFTER_US
    suspects.add(bob.session, 0, 1, 0)

    found = [len(suspects.search(log.table, k * step_us)) for k in range(3)]
    log.cancel(bob.session)

    assert (found, suspects.search(log.table, 3 * step_us), len(suspects.timers)) == (
        [0, 1, 1],
        [],
        0,
    )
