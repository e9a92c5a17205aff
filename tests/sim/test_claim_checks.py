"""The simulator's checks of claims, deadlocks and watches: each accepts what is right and nothing else."""

from dataclasses import replace

import pytest

from raftlock.client.core.changes import change_of
from raftlock.locks import CLAIMS_SINCE, LockTable
from raftlock_wire.requests import Acquire, Claim, Genesis, OpenSession, Release, SetVersion
from raftlock_wire.watching import Change
from tests.verification.checks.claims import Asked, Holdings
from tests.verification.checks.deadlocks import on_certain_cycles, stuck
from tests.verification.checks.invariants import Violation
from tests.verification.checks.model import ModelChecks
from tests.verification.checks.watches import Follower, WatchChecks

EXCLUSIVE, SHARED = (1, 1), (1, 0)


def asked(session, *, holding=(), slot=0, **terms):
    claims = {name: Claim(name, *weight_and_limit) for name, weight_and_limit in terms.items()}
    return Asked((session, slot, 1), claims, in_session=True, holding=holding)


def holdings_of(*holders, waiters=()):
    """Return a record in which the holders have the tokens 1, 2 and so on."""
    holdings = Holdings()
    for token, holder in enumerate(holders, 1):
        holdings.grant(token, holder)
    holdings.waiters = {waiter.key: waiter for waiter in waiters}
    return holdings


@pytest.mark.parametrize(
    ("held", "wanted"),
    [(EXCLUSIVE, SHARED), (SHARED, EXCLUSIVE), ((2, 2), (1, 5)), ((1, 5), (2, 2))],
)
def test_a_grant_must_fit_every_limit(held, wanted):
    with pytest.raises(Violation, match="claims fit"):
        holdings_of(asked(1, x=held), asked(2, y=SHARED, x=wanted))


def test_a_reader_may_overtake_only_a_writer_whose_session_has_ended():
    holdings = holdings_of(asked(1, x=SHARED), waiters=[asked(2, x=EXCLUSIVE)])

    with pytest.raises(Violation, match="first in first out"):
        holdings.grant(2, asked(3, x=SHARED))
    holdings.ended_sessions.add(2)
    holdings.grant(2, asked(3, x=SHARED))

    assert holdings.holders("x") == [1, 2]


def test_a_waiter_is_servable_when_it_fits_and_is_first_for_all_its_names():
    blocked, behind = asked(2, x=SHARED, y=SHARED), asked(3, y=SHARED, z=SHARED)
    free = asked(4, w=EXCLUSIVE)
    holdings = holdings_of(asked(1, x=EXCLUSIVE), waiters=[blocked, behind, free])

    assert list(holdings.servable()) == [free]


def test_holder_of_an_ended_session_does_not_justify_a_refusal():
    holdings = holdings_of(asked(1, x=(1, 2)), asked(2, x=(1, 2)))
    holdings.check_refusal(asked(3, x=(1, 2)), 1)
    holdings.ended_sessions.add(2)

    with pytest.raises(Violation, match="nobody is in its way"):
        holdings.check_refusal(asked(3, x=(1, 2)), 1)


def embrace(terms, *bystanders):
    """Return two sessions that each hold one name and wait for the other's."""
    waiters = [asked(1, slot=1, holding=(1,), y=terms), asked(2, slot=1, holding=(2,), x=terms)]
    return holdings_of(asked(1, x=terms), asked(2, y=terms), *bystanders, waiters=waiters)


def test_wait_cycle_is_a_deadlock_until_one_grant_is_ending():
    holdings = embrace(EXCLUSIVE)
    before = (stuck(holdings), on_certain_cycles(holdings))
    holdings.let_run_out(1, detached=True)

    assert before == (set(holdings.waiters), list(holdings.waiters))
    assert (stuck(holdings), on_certain_cycles(holdings)) == (set(), [])


def test_semaphores_are_not_deadlocked_while_a_bystander_can_make_room():
    holdings = embrace((1, 2), asked(3, x=(1, 2), y=(1, 2)))

    assert (stuck(holdings), on_certain_cycles(holdings)) == (set(), [])


def test_a_reader_that_enters_again_behind_a_writer_is_deadlocked():
    writer, again = asked(2, x=EXCLUSIVE), asked(1, slot=1, holding=(1,), x=SHARED)
    holdings = holdings_of(asked(1, x=SHARED), waiters=[writer, again])

    assert (stuck(holdings), on_certain_cycles(holdings)) == ({writer.key, again.key}, [again.key])


def watched():
    """Return a follower, and all that it must be given: a holds, b is granted, a is released."""
    table, models = LockTable(), ModelChecks()
    checks = WatchChecks(models)
    entries = [
        (Genesis(0, 100, 60_000), SetVersion(0, CLAIMS_SINCE), OpenSession(1, bytes(16), 10_000)),
        (Acquire(2, 1, 0, 1, "a", "o", 0, 0, None),),
        (Acquire(3, 1, 1, 1, "b", "o", 0, 0, None),),
        (Release(4, "a", 101),),
    ]
    for index, commands in enumerate(entries, 1):
        groups = [("", "", *commands)]
        applied = table.apply(index, 0, 0, groups)
        models.applied(table, groups, applied)
        checks.applied(index, applied.transitions)
    a = Change("holder", "a", 101, "o", weight=1, limit=1)
    changes = [
        Change("reset", cause="start"),
        a,
        Change("synced", log_index=3),
        a._replace(kind="granted", resource="b", token=102, log_index=3, position=1),
        a._replace(kind="ended", cause="released", log_index=4, position=1),
    ]
    return Follower(checks, "", prefix=True), [change_of(one, "0" * 32) for one in changes]


def test_watcher_must_receive_every_change():
    follower, changes = watched()
    owed = []
    for change in changes:
        follower.took(change)
        owed.append(follower.due() and follower.due().kind)

    assert owed == [None, None, "granted", "ended", None]


@pytest.mark.parametrize(
    "order",
    [(0, 2), (0, 1, 1, 2), (0, 1, 2, 4), (0, 1, 2, 3, 3), (0, 1, 3)],
    ids=["no holder", "a holder twice", "a change lost", "a change twice", "not synced"],
)
def test_watcher_receives_no_spurious_change(order):
    follower, changes = watched()
    for place in order[:-1]:
        follower.took(changes[place])

    with pytest.raises(Violation, match="watches are exact"):
        follower.took(changes[order[-1]])


def test_lock_end_must_have_the_correct_cause():
    follower, changes = watched()
    for change in changes[:-1]:
        follower.took(change)

    with pytest.raises(Violation, match="watches are exact"):
        follower.took(replace(changes[-1], cause="expired"))
