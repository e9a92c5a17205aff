"""The compact form of a group's answers, from which the audit derives each of them."""

import pytest

from raftlock_wire.requests import Acquire, Cancel, ExpireLock, Release, Request
from raftlock_wire.status import Status
from tests.model.logs import apply, fresh, random_log
from tests.unit.locks.kit import ADDRESS, ID, Log, tuples


def acquire(resource: str, *, session: int = 1, slot: int = 5, wait_ms: int = 0) -> Acquire:
    """Return the first acquire of a slot."""
    return Acquire(ID, session, slot, 1, resource, "ann", 1_000, wait_ms, None)


@pytest.fixture
def log() -> Log:
    """Session 1 holds "held" (1,001) and "wanted" (1,002). Session 2 waits for the latter, and has had one event."""
    log = Log()
    holder, waiter = log.open(), log.open()
    log.acquire(holder, "held")
    log.acquire(holder, "wanted", slot=1)
    log.queue(waiter, "wanted")
    log.acquire(waiter, "lost", slot=1)
    log.force("lost", 1_003, now=True)
    return log


@pytest.mark.parametrize(
    ("requests", "count"),
    [
        ([], 0),
        ([Release(ID, "held", 1_001)], 0),
        ([acquire("a"), Release(ID, "a", 1_004), acquire("a", slot=6)], 0),
        ([acquire("a", session=2), acquire("b", session=2, slot=6)], 1),
    ],
)
def test_grants_and_releases_are_compact(log: Log, requests: list[Request], count: int) -> None:
    """The form is the last token before the group, and the event count in its answers."""
    log.entry(("", ADDRESS, *requests))

    assert log.last.compact == [(1_003, count)]


@pytest.mark.parametrize(
    "other",
    [
        pytest.param(acquire("held", slot=6), id="held"),
        pytest.param(acquire("held", slot=6, wait_ms=9_000), id="queued"),
        pytest.param(acquire("held", slot=0), id="repeated"),
        pytest.param(acquire("b", session=2), id="another count"),
        pytest.param(Release(ID, "held", 1_000), id="not held"),
        pytest.param(Release(ID, "wanted", 1_002), id="a release that makes an offer"),
        pytest.param(Cancel(ID, 1, 6, 1), id="cancel"),
        pytest.param(ExpireLock(0, "held", 1_001, 4), id="expiry"),
    ],
)
def test_any_other_answer_makes_its_own_group_not_compact(log: Log, other: Request) -> None:
    """The next group is compact again, from its own first token."""
    log.entry(("", ADDRESS, acquire("a"), other), ("", ADDRESS, acquire("z", slot=9)))

    assert log.last.compact == [None, (log.token("z") - 1, 0)]


def test_a_repeated_acquire_beside_a_release_that_makes_an_offer_is_not_compact(log: Log) -> None:
    """One acquire is answered OK and one token is issued, but that token is the offer's."""
    (answers,) = log.entry(("", ADDRESS, acquire("held", slot=0), Release(ID, "wanted", 1_002)))

    assert answers == [(ID, Status.OK, True, 0, 1_001, 4), (ID, Status.OK, True)]
    assert (log.table.token, log.last.compact) == (1_004, [None])


@pytest.mark.parametrize("seed", range(4))
def test_the_answers_follow_from_the_compact_form(seed: int) -> None:
    """In a random log, every group that has one."""
    table, checked = fresh(), 0
    for entry in random_log(seed, 600):
        index, _, _, groups = entry
        applied = apply(table, entry)
        for group, answers, compact in zip(groups, applied.answers, applied.compact, strict=True):
            if compact is None:
                continue
            (token, count), derived = compact, []
            for request in group[2:]:
                token += type(request) is Acquire
                granted = (count, token, index) if type(request) is Acquire else ()
                derived.append((request.id, Status.OK, True, *granted))
            assert tuples(answers) == derived
            checked += 1

    assert checked > 5
