"""The checker accepts what honest locks do, finds planted violations, and agrees with trying every order."""

import itertools
import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.properties import examples
from tests.unit.testing.lock_histories import honest_history
from tests.verification.linearizability import (
    HistoryError,
    Limits,
    Operation,
    Outcome,
    Verdict,
    check_history,
    operations,
    read_history,
)
from tests.verification.linearizability.__main__ import main
from tests.verification.linearizability.check import check_lock
from tests.verification.linearizability.evidence import is_placed
from tests.verification.linearizability.history import FUNCTIONS, NEVER_NS
from tests.verification.linearizability.lock_model import LockModel, LockState

MS = 1_000_000


def op(
    place: int,
    f: str,
    call: int,
    end: int | None,
    asked: dict[str, Any] | None = None,
    told: dict[str, Any] | None = None,
    outcome: Outcome = Outcome.OK,
) -> Operation:
    """Build an operation on "r", in milliseconds; `end` None: of unknown outcome."""
    return Operation(
        id=place,
        process=place,
        f=f,
        outcome=Outcome.INFO if end is None else outcome,
        call_ns=call * MS,
        return_ns=NEVER_NS if end is None else end * MS,
        asked={"resource": "r", **(asked or {})},
        told=told or {},
    )


def acquired(place: int, call: int, end: int, token: int, deadline: int, **told: Any) -> Operation:
    """Build an acquire that was granted."""
    value = {"status": "OK", "token": token, "deadline_ns": deadline * MS, **told}
    return op(place, "acquire", call, end, {"ttl_ms": 1_000}, value)


def by_trying_all(ops: list[Operation]) -> bool:
    """Return whether any order of the operations is possible: the twin of the search."""
    step = LockModel(ops).step
    for order in itertools.permutations(filter(is_placed, ops)):
        if any(b.return_ns < a.call_ns for a, b in itertools.combinations(order, 2)):
            continue
        states = {LockState()}
        for o in order:
            states = {after for s in states for after in step(s, o)}
        if states:
            return True
    return False


# what must be accepted


@given(st.integers(0, 1 << 32), st.integers(2, 6), st.sampled_from([0.0, 0.1, 0.4]))
@settings(max_examples=examples(60))
def test_an_honest_lock_passes(seed: int, processes: int, unknown: float) -> None:
    """A history of a lock that keeps its promises is linearizable, also where answers were lost."""
    events = honest_history(seed, processes=processes, count=60, unknown=unknown)

    report = check_history(operations(events), Limits())

    assert report.passed, report


def test_many_concurrent_refusals_are_decided_at_once() -> None:
    """A hundred acquires that were refused at the same time need no search through their orders."""
    ops = [acquired(0, 0, 10, 5, 9_000)]
    ops += [
        op(i, "acquire", 20, 100, None, {"status": "HELD", "holder_token": 5}, Outcome.FAIL)
        for i in range(1, 101)
    ]

    found = check_lock(ops, Limits())

    assert (found.verdict, found.configurations < 10) == (Verdict.LINEARIZABLE, True)


def test_a_long_history_with_lost_releases_is_decided() -> None:
    """Operations that stay open for ever do not make every later step slower."""
    ops = []
    for i in range(400):
        start = i * 10
        ops.append(acquired(2 * i, start, start + 2, 100 + i, start + 100_000))
        ops.append(
            op(2 * i + 1, "release", start + 3, None if i % 10 == 0 else start + 5, {"token": 100 + i},
               {"status": "OK"})
        )  # fmt: skip

    found = check_lock(ops, Limits(configurations_max=10_000))

    assert found.verdict is Verdict.LINEARIZABLE


# planted violations


def test_two_holders_are_found() -> None:
    """A second grant while the first holder still counts on its lock is a violation."""
    ops = [acquired(0, 0, 10, 5, 1_000), acquired(1, 20, 30, 6, 1_200)]

    report = check_history(ops)

    assert [v.splitlines()[0] for v in report.violations] == [
        "'r' has no order that explains its history. The longest valid prefix ends with:"
    ]


def test_a_grant_after_the_deadline_passes() -> None:
    """The same second grant is fine when it may have happened after the first holder's deadline."""
    ops = [acquired(0, 0, 10, 5, 25), acquired(1, 20, 30, 6, 1_200)]

    assert check_history(ops).passed


def test_a_renewed_lease_that_ends_early_is_found() -> None:
    """A renewal moves the deadline: an end before the new one is a violation."""
    renewed = op(1, "renew", 15, 18, {"token": 5}, {"status": "OK", "deadline_ns": 500 * MS})
    ops = [acquired(0, 0, 10, 5, 25), renewed, acquired(2, 20, 30, 6, 1_200)]

    assert not check_history(ops).passed


def test_a_lease_whose_change_was_not_answered_may_be_the_shorter_one() -> None:
    """From the sending of a change to a shorter ttl on, the client counts with the shorter (L8)."""
    change = op(1, "change_ttl", 11, None, {"token": 5, "ttl_ms": 100})
    ops = [acquired(0, 0, 10, 5, 9_000), change, acquired(2, 105, 120, 6, 9_000)]

    assert check_history(ops).passed


@pytest.mark.parametrize(("granted_ms", "possible"), [(900, False), (990, True), (2_700, True)])
def test_a_refused_change_may_have_shortened_the_lease_by_an_earlier_attempt(
    granted_ms: int, possible: bool
) -> None:
    """Chaos, seed 1137110235: the change was applied, its answer died with the node, and the retry came after the lease's end.

    The lease may end when its client stops counting on it, which is a margin before the new ttl is over, and no sooner.
    """
    asked, told = {"token": 5, "ttl_ms": 1_000}, {"status": "NOT_HELD"}
    change = op(1, "change_ttl", 5, 2_900, asked, told, Outcome.FAIL)
    ops = [acquired(0, 0, 2, 5, 2_965), change, acquired(2, 10, granted_ms, 6, 9_000)]

    assert check_history(ops).passed == possible


def test_a_check_after_the_release_is_found() -> None:
    """A token that was released is never the current grant again."""
    ops = [
        acquired(0, 0, 10, 5, 9_000),
        op(1, "release", 20, 30, {"token": 5}, {"status": "OK"}),
        op(2, "check", 40, 50, {"token": 5}, {"status": "OK"}),
    ]

    assert not check_history(ops).passed


def test_a_lost_release_may_take_effect_late() -> None:
    """A release of unknown outcome explains a later grant, but not an earlier one."""
    lost = op(1, "release", 20, None, {"token": 5})
    first = acquired(0, 0, 10, 5, 9_000)

    verdicts = [
        check_history([first, lost, acquired(2, call, call + 10, 6, 9_000)]).passed
        for call in (5, 40)
    ]

    assert verdicts == [False, True]


@pytest.mark.parametrize(
    ("f", "asked", "passes"),
    [("release", {}, True), ("force_release", {"now": True}, True), ("force_release", {}, False)],
)
def test_not_held_may_be_the_answer_to_a_retry(f: str, asked: dict[str, Any], passes: bool) -> None:
    """The first attempt ended the lock at once, and its answer was lost (chaos, seed 4061). One at expiry ends nothing."""
    ops = [
        acquired(0, 0, 10, 5, 9_000),
        op(1, f, 20, 60, {"token": 5, **asked}, {"status": "NOT_HELD"}, Outcome.FAIL),
        acquired(2, 70, 80, 6, 9_000),
    ]

    assert check_history(ops).passed == passes


def test_a_smaller_token_after_a_larger_one_is_found() -> None:
    """On one resource the order of the grants shows in the checks between them, though the acquires overlap."""
    ops = [
        acquired(0, 0, 100, 6, 0),
        acquired(1, 0, 100, 5, 0),
        op(2, "check", 10, 20, {"token": 6}, {"status": "OK"}),
        op(3, "check", 30, 40, {"token": 5}, {"status": "OK"}),
    ]

    assert not check_history(ops).passed


def test_observed_expiry_does_not_excuse_a_grant_before_the_deadline() -> None:
    """That one reader may have found a lease over excuses nobody who was answered before its deadline."""
    free = op(1, "get", 12, 60, None, {"status": "OK", "holder_token": 0})
    ops = [acquired(0, 0, 10, 5, 50), free, acquired(2, 12, 45, 6, 900)]

    assert not check_history(ops).passed


def test_a_token_that_shrinks_is_found() -> None:
    """Tokens grow over all resources, not only on one."""
    other = acquired(1, 20, 30, 4, 900)
    moved = Operation(**{**_fields(other), "asked": {"resource": "other"}})

    report = check_history([acquired(0, 0, 10, 5, 1_000), moved])

    assert [v.split(":")[0] for v in report.violations] == ["tokens grow"]


def test_an_overtaken_waiter_is_found() -> None:
    """A waiter that was told that it is queued is served before one that asks later."""
    early = acquired(0, 0, 500, 9, 2_000, queued_ns=10 * MS)
    late = acquired(1, 20, 100, 7, 30)

    report = check_history([early, late])

    assert [v.split(":")[0] for v in report.violations] == ["queues are fair"]


def test_a_grant_to_an_ended_session_is_found() -> None:
    """After SESSION_EXPIRED was answered, no acquire of that session that is sent later is granted."""
    ended = op(0, "acquire", 0, 10, {"session": 3}, {"status": "SESSION_EXPIRED"}, Outcome.FAIL)
    later = acquired(1, 20, 30, 5, 900)
    later = Operation(**{**_fields(later), "asked": {"resource": "r", "session": 3}})

    report = check_history([ended, later])

    assert [v.split(":")[0] for v in report.violations] == ["ended sessions get nothing"]


def test_token_without_an_acquire_is_found() -> None:
    """A refusal may name a token that nobody was given only while some acquire's outcome allows it."""
    refused = op(1, "acquire", 20, 30, None, {"status": "HELD", "holder_token": 7}, Outcome.FAIL)
    lost = op(0, "acquire", 0, None)

    passed = [check_history(ops).passed for ops in ([refused], [lost, refused])]

    assert passed == [False, True]


@pytest.mark.parametrize(("keys", "seen", "possible"), [(1, 1, False), (2, 1, True), (2, 2, False)])
def test_each_key_that_an_acquire_gave_up_explains_one_token(
    keys: int, seen: int, possible: bool
) -> None:
    """Chaos, seeds 1458196724 and 3107864279: a grant ended with its session unheard of, and the library asked again."""
    shown = [
        op(n, "get", 10 * n, 10 * n + 5, None, {"status": "OK", "holder_token": n})
        for n in range(1, seen + 1)
    ]

    assert check_history([acquired(0, 0, 90, 5, 900, keys=keys), *shown]).passed == possible


def test_immediately_revoked_offer_needs_no_matching_acquire() -> None:
    """Its client asks again, in no time that would show it."""
    forced = op(1, "force_release", 10, 20, {"token": 4, "now": True}, {"status": "OK"})

    assert check_history([acquired(0, 0, 90, 5, 900), forced]).passed


@given(st.integers(0, 1 << 32))
@settings(max_examples=examples(40))
def test_a_stolen_lock_in_a_real_history_is_found(seed: int) -> None:
    """In an honest history, a grant whose deadline is believed for an hour, and then another one, is a violation."""
    events = honest_history(seed, processes=3, count=80)
    grants = [e for e in events if e["f"] == "acquire" and e["type"] == "ok"]
    releases = {
        e["value"].get("token") for e in events if e["f"] == "release" and e["type"] == "invoke"
    }
    stolen = [g for g in grants[:-1] if g["value"]["token"] not in releases]
    if not stolen:
        return
    stolen[0]["value"]["deadline_ns"] += 3_600_000 * MS

    assert not check_history(operations(events)).passed


# the search against trying everything


@st.composite
def short_histories(draw: st.DrawFn) -> list[Operation]:
    """Any few operations with any answers: most of them impossible."""
    found = []
    for place in range(draw(st.integers(1, 5))):
        f = draw(st.sampled_from(sorted(FUNCTIONS - {"cancel"})))
        call = draw(st.integers(0, 40))
        end = draw(st.one_of(st.none(), st.integers(call, call + 40)))
        token = draw(st.integers(1, 3))
        outcome = draw(st.sampled_from([Outcome.OK, Outcome.FAIL]))
        asked: dict[str, Any] = {} if f in ("acquire", "get") else {"token": token, "now": True}
        if f == "change_ttl":
            asked["ttl_ms"] = draw(st.integers(10, 40))
        told: dict[str, Any] = {"deadline_ns": draw(st.integers(0, 60)) * MS}
        if f == "acquire":
            told |= {"token": token} if outcome is Outcome.OK else {}
        if outcome is Outcome.FAIL or f == "get":
            told["holder_token"] = draw(st.integers(0, 3))
        status = {"acquire": "HELD"}.get(f, "NOT_HELD") if outcome is Outcome.FAIL else "OK"
        found.append(op(place, f, call, end, asked, {**told, "status": status}, outcome))
    return found


@given(short_histories())
@example(
    [
        acquired(0, 0, 0, 2, 0),
        op(1, "release", 0, 0, {"token": 1}, {"status": "NOT_HELD"}, Outcome.FAIL),
        acquired(2, 0, 0, 1, 1),
    ]
)
@settings(max_examples=examples(400))
def test_the_search_agrees_with_trying_every_order(ops: list[Operation]) -> None:
    """On every short history the search finds an order exactly when there is one."""
    assert (check_lock(ops, Limits()).verdict is Verdict.LINEARIZABLE) == by_trying_all(ops)


# bounds and files


def test_a_search_that_reaches_its_bounds_is_undecided() -> None:
    """What was not decided is not passed."""
    ops = [acquired(0, 0, 10, 5, 1_000), acquired(1, 0, 10, 6, 1_000)]

    assert check_lock(ops, Limits(configurations_max=1)).verdict is Verdict.UNDECIDED


def test_a_history_is_read_from_lines(tmp_path: Path) -> None:
    """A file of JSON lines gives its operations in the order of their invocations."""
    file = tmp_path / "history.jsonl"
    events = honest_history(7, processes=3, count=20)
    file.write_text("\n".join(map(json.dumps, events)))

    assert read_history(file) == operations(events)


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("nonsense", "line 1: not JSON: Expecting value: line 1 column 1 (char 0)"),
        ("[]", "line 1: not an object"),
        ('{"process": 1.5}', "line 1: process is 1.5"),
        (
            '{"process": 1, "type": "ok", "f": "acquire", "value": {}, "time_ns": 1}',
            "line 1: process 1 is answered without an invocation",
        ),
        (
            '{"process": 1, "type": "invoke", "f": "steal", "value": {}, "time_ns": 1}',
            "line 1: f is 'steal': one of acquire, cancel, change_ttl, check, force_release, get, release, renew",
        ),
    ],
)
def test_malformed_history_is_refused(tmp_path: Path, line: str, problem: str) -> None:
    """A bad line is named with what is wrong with it."""
    file = tmp_path / "history.jsonl"
    file.write_text(line)

    with pytest.raises(HistoryError) as refused:
        read_history(file)

    assert str(refused.value) == problem


@pytest.mark.parametrize(
    "text",
    [
        "",
        '{"process": 1, "type": "invoke", "f": "acquire", "value": {"resource": "r"}, "time_ns": 1}\n',
    ],
    ids=["no line", "no answer"],
)
def test_a_history_without_an_answer_is_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], text: str
) -> None:
    """A recorder that wrote nothing, or a cluster that never answered, has not been shown to be linearizable."""
    path = tmp_path / "history.jsonl"
    path.write_text(text)
    monkeypatch.setattr("sys.argv", ["linearizability", str(path)])

    assert (main(), capsys.readouterr().out, check_history(read_history(path)).passed) == (
        2,
        "",
        False,
    )


def _fields(operation: Operation) -> dict[str, Any]:
    return {name: getattr(operation, name) for name in Operation.__slots__}
