"""The checker on shared locks, semaphores and grants of several names."""

import itertools

import pytest

from tests.unit.testing.lock_histories import HonestLock, any_claims, honest_history
from tests.unit.testing.test_linearizability import MS, op
from tests.verification.linearizability import (
    HistoryError,
    Limits,
    Outcome,
    Verdict,
    check_history,
    check_lock,
    linked_groups,
    operations,
)

EXCLUSIVE, SHARED = (1, 1), (1, 0)
FOREVER = 1_000_000
_ids = itertools.count()


def asking(claims):
    return {"resource": next(iter(claims)), "claims": [[n, *kind] for n, kind in claims.items()]}


def granted(at, token, until=FOREVER, *, told=None, end=None, **claims):
    value = {"status": "OK", "token": token, "deadline_ns": until * MS, **(told or {})}
    return op(next(_ids), "acquire", at, end or at + 1, asking(claims), value)


def on_grant(f, at, name, token, status="OK"):
    outcome = Outcome.OK if status == "OK" else Outcome.FAIL
    asked = {"resource": name, "token": token}
    return op(next(_ids), f, at, at + 1, asked, {"status": status}, outcome)


def got(at, name, **told):
    return op(next(_ids), "get", at, at + 1, {"resource": name}, {"status": "OK", **told})


def passes(*ops):
    report = check_history(ops)
    assert not report.undecided
    return report.passed


@pytest.mark.parametrize(
    ("kinds", "possible"),
    [
        ([SHARED, SHARED, SHARED], True),
        ([SHARED, EXCLUSIVE], False),
        ([EXCLUSIVE, SHARED], False),
        ([(1, 2), (1, 2)], True),
        ([(1, 2), (1, 2), (1, 2)], False),
        ([(3, 8), (5, 8)], True),
        ([(3, 8), (6, 8)], False),
        ([(1, 2), (1, 5), (1, 5)], False),
        ([(1, 5), (1, 5), (1, 2)], False),
        ([(1, 2), SHARED], True),
        ([(1, 2), SHARED, SHARED], False),
    ],
)
def test_holders_at_once_stay_within_the_smallest_limit(kinds, possible):
    assert passes(*(granted(10 * n, n, r=kind) for n, kind in enumerate(kinds, 1))) == possible


def test_a_limit_leaves_with_its_holder():
    assert passes(
        granted(0, 1, r=(1, 2)),
        granted(10, 2, r=(1, 5)),
        on_grant("release", 20, "r", 1),
        granted(30, 3, r=(1, 5)),
        granted(40, 4, r=(1, 5)),
    )


@pytest.mark.parametrize(("at", "possible"), [(150, False), (250, True)])
def test_a_writer_waits_for_the_lease_of_every_reader(at, possible):
    readers = granted(0, 1, 200, r=SHARED), granted(10, 2, 100, r=SHARED)

    assert passes(*readers, granted(at, 3, r=EXCLUSIVE)) == possible


@pytest.mark.parametrize(("seen", "possible"), [([1], True), ([2], True), ([1, 2], False)])
def test_either_overdue_holder_may_have_made_room_but_one_did(seen, possible):
    ops = [granted(0, 1, 50, r=(1, 2)), granted(10, 2, 50, r=(1, 2)), granted(100, 3, r=(1, 2))]

    assert passes(*ops, *(on_grant("check", 200, "r", token) for token in seen)) == possible


@pytest.mark.parametrize(
    ("told", "possible"),
    [
        ({"holder_token": 1}, True),
        ({"holder_token": 2}, False),
        ({"holder_token": 0}, False),
        ({"holder_tokens": [1, 2]}, True),
        ({"holder_tokens": [1]}, False),
    ],
)
def test_a_get_shows_the_oldest_holder_or_all(told, possible):
    ops = [granted(0, 1, r=SHARED), granted(10, 2, r=SHARED), got(20, "r", **told)]

    assert passes(*ops) == possible


def test_a_grant_holds_each_of_its_names_until_any_of_them_releases_it():
    both, other = granted(0, 1, a=EXCLUSIVE, b=EXCLUSIVE), granted(20, 2, b=EXCLUSIVE)

    assert not passes(both, other)
    assert passes(both, on_grant("release", 10, "a", 1), other)


def test_half_a_grant_is_neither_released_nor_expired_nor_granted():
    both = granted(0, 1, 5, a=EXCLUSIVE, b=EXCLUSIVE)
    slow = granted(0, 1, end=90, a=EXCLUSIVE, b=EXCLUSIVE)

    assert not passes(both, on_grant("release", 10, "a", 1), on_grant("check", 20, "b", 1))
    assert not passes(both, got(10, "a", holder_token=0), got(20, "b", holder_token=1))
    assert not passes(slow, got(10, "a", holder_token=1), got(20, "b", holder_token=0))
    assert passes(slow, got(10, "a", holder_token=0), got(20, "b", holder_token=1))


def test_a_token_holds_no_name_that_it_did_not_claim():
    ops = [granted(0, 1, a=EXCLUSIVE), granted(0, 2, b=SHARED), granted(0, 3, b=SHARED, c=SHARED)]

    assert passes(*ops, on_grant("check", 10, "c", 2, "NOT_HELD"))
    assert not passes(*ops, on_grant("check", 10, "c", 2))


@pytest.mark.parametrize(("kind", "possible"), [(SHARED, True), (EXCLUSIVE, False)])
def test_an_unanswered_reader_may_first_be_seen_after_a_later_grant(kind, possible):
    lost = op(next(_ids), "acquire", 0, None, asking({"r": SHARED}))

    assert passes(lost, granted(10, 2, r=kind), got(20, "r", holder_token=1)) == possible


def test_a_reader_that_overtakes_a_writer_on_its_second_name_is_found():
    writer = granted(0, 9, end=500, told={"queued_ns": 10 * MS}, a=EXCLUSIVE, b=EXCLUSIVE)

    report = check_history([writer, granted(20, 7, 30, b=SHARED)])

    assert [v.split(":")[0] for v in report.violations] == ["queues are fair"]


def test_names_are_linked_through_the_acquires_that_share_one():
    ops = [granted(0, 1, a=SHARED, b=SHARED), granted(0, 2, c=SHARED, b=SHARED), got(0, "d")]

    assert linked_groups(ops) == {("a", "b", "c"): ops[:2], ("d",): ops[2:]}


def test_many_concurrent_readers_are_decided_without_trying_their_orders():
    readers = [granted(0, token, 50, end=100 - token, r=SHARED) for token in range(1, 61)]

    found = check_lock([*readers, granted(40, 61, end=200, r=(1, 3))], Limits())

    assert (found.verdict, found.configurations) == (Verdict.LINEARIZABLE, 61)


def test_a_grant_with_too_many_ways_to_make_room_is_undecided():
    holders = [granted(0, token, 50, r=(1, 100 + token)) for token in range(1, 31)]

    found = check_lock([*holders, granted(40, 31, end=200, r=(1, 3))], Limits())

    assert found.verdict is Verdict.UNDECIDED


def reports(table, unknown):
    for seed in range(25):
        events = honest_history(
            seed, processes=2 + seed % 7, count=120, unknown=unknown, claims=any_claims, table=table
        )
        yield check_history(operations(events))


@pytest.mark.parametrize("unknown", [0.0, 0.1, 0.4])
def test_an_honest_table_passes(unknown):
    assert [str(report) for report in reports(HonestLock, unknown) if not report.passed] == []


class ForgetsTheSmallestLimit(HonestLock):
    def fits(self, held, weight, limit):
        return super().fits([(w, 1 if stated == 1 else 0) for w, stated in held], weight, limit)


class IgnoresWeights(HonestLock):
    def fits(self, held, weight, limit):
        return super().fits([(1, stated) for _, stated in held], 1, limit)


class ReleasesOneName(HonestLock):
    def release(self, call_ns, asked):
        del self.grants[asked["token"]].claims[asked["resource"]]
        return {"status": "OK"}


@pytest.mark.parametrize("table", [ForgetsTheSmallestLimit, IgnoresWeights, ReleasesOneName])
def test_a_table_that_breaks_a_rule_is_found(table):
    assert any(report.violations for report in reports(table, 0.1))


@pytest.mark.parametrize(
    ("claims", "problem"),
    [
        ([], "a list of"),
        ([["r", 3, 2]], "a weight from 1 to the limit"),
        ([["r", 1]], "a claim is"),
        ([["r", 1, 1], ["r", 1, 0]], "distinct names"),
        ([["s", 1, 1]], "value.resource first"),
    ],
)
def test_invalid_claims_are_refused(claims, problem):
    value = {"resource": "r", "claims": claims}

    with pytest.raises(HistoryError, match=f"line 1: .*{problem}"):
        operations([{"process": 1, "type": "invoke", "f": "acquire", "value": value, "time_ns": 1}])
