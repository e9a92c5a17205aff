"""Shared locks, semaphores and several names: rules P1 to P4."""

import pytest

from raftlock.locks import Grant, open_sweeps
from raftlock.locks.snapshot.reader import measure
from raftlock_wire import limits
from raftlock_wire.messages import Op, Transition
from raftlock_wire.status import Status
from tests.unit.locks.kit import ID, Log, check, get, reloaded, wall

READ, WRITE = ("r", 1, 0), ("r", 1, 1)
WAIT = 9_000


def take(log, owner, *claims, **options):
    """Acquire in a new session, and return the status."""
    return log.claim(log.open(), *claims, owner=owner, **options)[1]


def token_of(log, resource, owner):
    return next(grant.token for grant in log.table.holders(resource) if grant.owner == owner)


@pytest.mark.parametrize(
    ("held", "asked", "status"),
    [
        ([(1, 0), (1, 0)], (1, 0), Status.OK),
        ([(1, 0)], (1, 1), Status.HELD),
        ([(1, 1)], (1, 0), Status.HELD),
        ([(3, 8), (3, 8)], (2, 8), Status.OK),
        ([(3, 8), (3, 8)], (3, 8), Status.HELD),
        ([(1, 2), (1, 10)], (1, 10), Status.HELD),
        ([(1, 10), (1, 10)], (1, 2), Status.HELD),
        ([(1, 2), (1, 0)], (1, 0), Status.HELD),
    ],
)
def test_a_claim_fits_within_the_smallest_limit(log, held, asked, status):
    assert {take(log, "ann", ("r", *terms)) for terms in held} == {Status.OK}

    assert take(log, "bob", ("r", *asked)) == status


def test_a_limit_ends_with_the_last_holder_that_stated_it(log):
    """A rolling deployment raises a limit from 2 to 3."""
    take(log, "old", ("r", 1, 2))
    take(log, "new", ("r", 1, 3))
    take(log, "b", ("r", 1, 3), wait_ms=WAIT)
    take(log, "c", ("r", 1, 3), wait_ms=WAIT)

    log.release("r", token_of(log, "r", "old"))

    assert log.holders("r") == ["new", "b", "c"]


def test_the_holders_of_a_name_are_bounded(log, monkeypatch):
    monkeypatch.setattr(limits, "HOLDERS_PER_RESOURCE_MAX", 2)
    statuses = [take(log, owner, READ, wait_ms=WAIT) for owner in "abc"]

    log.release("r", token_of(log, "r", "a"))

    assert (statuses, log.holders("r")) == ([Status.OK, Status.OK, Status.QUEUED], ["b", "c"])


def test_a_reader_does_not_overtake_a_writer(log):
    take(log, "reader", READ)
    take(log, "writer", WRITE, wait_ms=WAIT)
    statuses = take(log, "try", READ), take(log, "late", READ, wait_ms=WAIT)

    log.release("r", token_of(log, "r", "reader"))

    assert (statuses, log.holders("r")) == ((Status.HELD, Status.QUEUED), ["writer"])


@pytest.mark.parametrize(
    "leave",
    [
        lambda log, session: log.cancel(session),
        lambda log, session: log.do(Op.WAIT_TIMEOUT, session, 0, 1),
        lambda log, session: log.acquire(session, "other", n=2),
        lambda log, session: (log.close(session), log.sweep(session)),
    ],
    ids=["cancelled", "timed out", "superseded", "session ended"],
)
def test_a_writer_that_leaves_lets_the_readers_behind_it_in(log, leave):
    take(log, "a", READ)
    log.claim(writer := log.open(), WRITE, wait_ms=WAIT)
    take(log, "b", READ, wait_ms=WAIT)
    take(log, "c", READ, wait_ms=WAIT)

    leave(log, writer)

    assert log.holders("r") == ["a", "b", "c"]


def test_sweeps_go_on_serving_and_nobody_overtakes(log, monkeypatch):
    monkeypatch.setattr(limits, "STEPS_PER_COMMAND_MAX", 3)
    take(log, "writer", WRITE)
    for owner in "abcd":
        take(log, owner, READ, wait_ms=WAIT)

    log.release("r", token_of(log, "r", "writer"))
    at_first = log.holders("r"), take(log, "e", READ, wait_ms=WAIT)
    log.table = reloaded(log.table)
    while sweeps := open_sweeps(log.table):
        log.entry(("", "", *sweeps))

    assert (at_first, log.holders("r")) == ((["a", "b"], Status.QUEUED), list("abcde"))


def test_several_names_are_refused_together_and_the_obstacle_is_named(log):
    take(log, "ann", ("y", 1, 1))

    answer = log.claim(log.open(), ("x", 1, 1), ("y", 1, 1))

    assert (answer, log.holders("x")) == (
        (ID, Status.HELD, True, 0, "ann", 1_001, wall(3), "y"),
        [],
    )


def test_a_waiter_for_several_names_holds_none_and_keeps_its_place_on_each(log):
    take(log, "ann", ("y", 1, 1))
    log.claim(both := log.open(), ("x", 1, 1), ("y", 1, 1), wait_ms=WAIT)
    before = take(log, "late", ("x", 1, 1), wait_ms=WAIT), log.holders("x")
    log.table = reloaded(log.table)

    log.cancel(both)

    assert (before, log.holders("x"), log.counts[1]) == ((Status.QUEUED, []), ["late"], 0)


@pytest.mark.parametrize("name", "xy")
def test_any_name_checks_renews_and_releases_the_whole_grant(log, name):
    take(log, "ann", ("x", 1, 1), ("y", 2, 5), ttl_ms=60_000)
    take(log, "bob", ("x", 1, 1), wait_ms=WAIT)

    statuses = check(log.table, name, 1_001)[1], log.renew(name, 1_001)[0]
    revs = [get(log.table, one)[3] for one in "xy"]
    log.release(name, 1_001)

    assert (statuses, revs) == ((Status.OK, Status.OK), [6, 6])
    assert (log.holders("x"), log.holders("y")) == (["bob"], [])


@pytest.mark.parametrize(("steps", "status"), [(9, Status.OK), (2, Status.OVERLOADED)])
def test_holders_of_an_ended_session_cause_no_refusal(log, monkeypatch, steps, status):
    monkeypatch.setattr(limits, "STEPS_PER_COMMAND_MAX", steps)
    dead, session = log.open(), log.open()
    for slot in range(3):
        log.claim(dead, READ, slot=slot, ttl_ms=0)
    log.close(dead)

    statuses = [log.claim(session, WRITE)[1] for _ in range(2)]

    assert statuses == [status, Status.OK]


@pytest.mark.parametrize(("version", "status"), [(10, Status.OVERLOADED), (11, Status.HELD)])
def test_a_large_semaphore_refuses_while_an_unrelated_session_ends(monkeypatch, version, status):
    monkeypatch.setattr(limits, "STEPS_PER_COMMAND_MAX", 2)
    log = Log(version=version)
    dead, session = log.open(), log.open()
    log.acquire(dead, "unrelated", ttl_ms=0)
    log.close(dead)

    statuses = [log.claim(session, ("r", 1, 3), slot=slot)[1] for slot in range(4)]

    assert statuses == [Status.OK] * 3 + [status]


@pytest.mark.parametrize(("version", "left"), [(10, []), (11, ["y"])])
def test_an_entry_that_has_used_its_steps_leaves_queues_to_sweeps(monkeypatch, version, left):
    monkeypatch.setattr(limits, "STEPS_PER_ENTRY_MAX", 2)
    log = Log(version=version)
    for name in "xy":
        take(log, "ann", (name, 1, 1))
        take(log, "bob", (name, 1, 1), wait_ms=WAIT)

    log.entry(("", "", (Op.RELEASE, ID, "x", 1_001), (Op.RELEASE, ID, "y", 1_002)))

    assert [sweep.resource for sweep in open_sweeps(log.table)] == left


def test_a_retry_gets_its_own_grant_and_must_ask_for_the_same(log):
    take(log, "ann", READ)
    first = log.claim(session := log.open(), READ, owner="bob")
    log.table = reloaded(log.table)

    again, other = log.claim(session, READ, owner="bob"), log.claim(session, WRITE, owner="bob")

    assert (again, other[1], log.holders("r")) == (first, Status.BAD_REQUEST, ["ann", "bob"])


def test_one_exclusive_claim_is_the_same_acquire_in_either_request(log):
    first = log.claim(session := log.open(), WRITE)

    assert (log.acquire(session, "r"), type(log.table.lookup("r"))) == (first, Grant)


def test_a_delayed_change_of_metadata_undoes_nothing(log):
    log.acquire(log.open(), "r")
    changes = [(1, "a"), (2, "b"), (2, "b"), (1, "a"), (2, "c")]

    answers = [log.do(Op.CHANGE_METADATA, "r", 1_001, k, {"v": v})[1::2] for k, v in changes]

    grant = reloaded(log.table).lookup("r")
    assert answers == [(Status.OK, 1), *[(Status.OK, 2)] * 2, *[(Status.HELD, 2)] * 2]
    assert (grant.metadata, grant.rev, log.table.size) == ({"v": "b"}, 3, measure(log.table))


def test_metadata_does_not_grow_a_full_table(log):
    log.acquire(log.open(), "r", metadata={"v": "a" * 999})
    log.do(Op.SET_SETTINGS, {"table_size_max": 1})

    statuses = [log.do(Op.CHANGE_METADATA, "r", 1_001, 1, {"v": "a" * k})[1] for k in (998, 100)]

    assert statuses == [Status.QUOTA_EXCEEDED, Status.OK]


def test_transitions_record_each_change_of_a_grant():
    log, seen = Log(), []
    first, second = log.open(), log.open()
    for step in (
        lambda: log.acquire(first, "r"),
        lambda: log.claim(second, READ, wait_ms=WAIT),
        lambda: (log.linger(), log.release("r", 1_001)),
        lambda: log.renew("r", 1_002),
        lambda: log.force("r", 1_002, now=False),
        lambda: log.expire("r", 1_002, 7),
    ):
        step()
        seen += [(transition, grant.token) for transition, grant in log.last.transitions]

    assert seen == [
        (Transition.GRANTED, 1_001),
        (Transition.RELEASED, 1_001),
        (Transition.OFFERED, 1_002),
        (Transition.TAKEN_UP, 1_002),
        (Transition.ENDING, 1_002),
        (Transition.FORCED, 1_002),
    ]


@pytest.mark.parametrize(("version", "shown"), [(10, ["now"]), (11, ["now", "stuck"])])
def test_force_release_does_not_hide_the_previous_one(version, shown):
    log = Log(version=version)
    take(log, "ann", READ)
    log.force("r", 1_001, now=False)
    log.do(Op.FORCE_RELEASE, "r", 1_001, "now", True)

    for table in (log.table, reloaded(log.table)):
        assert [one.reason for one in table.forcings.latest("r")] == shown
        assert table.forcings.get("r", 1_001).reason == "now"


def test_only_the_latest_force_releases_are_remembered(log, monkeypatch):
    monkeypatch.setattr(limits, "FORCINGS_KEPT_MAX", 2)
    for token in (1_001, 1_002, 1_003):
        take(log, "ann", READ)
        log.force("r", token, now=True)
    log.table = reloaded(log.table)

    told = [len(log.release("r", token)) == 5 for token in (1_001, 1_002, 1_003)]

    assert told == [False, True, True]
