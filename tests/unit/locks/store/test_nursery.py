"""How long grants stay in the nursery: by their number, their age, and how many others were released young."""

from typing import Any
from unittest.mock import Mock

import pytest

from raftlock.locks import Applied, Grant
from raftlock.locks.store import nursery
from raftlock.locks.store.nursery import NURSERY_US, Tenuring
from tests.unit.locks.kit import Log


@pytest.fixture(autouse=True)
def small_nursery(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let it have room for four grants, and look after each eight whether that pays."""
    monkeypatch.setattr(nursery, "NURSERY_MAX", 4)
    monkeypatch.setattr(nursery, "NURSERY_FEW", 1)
    monkeypatch.setattr(nursery, "CENSUS_GRANTS", 8)


def full() -> dict[str, Any]:
    """Return a nursery whose grants were made a microsecond apart, from 0 on."""
    return {name: (us,) * len(Grant._fields) for us, name in enumerate("abcd")}


@pytest.mark.parametrize(("later_us", "due"), [(0, ""), (2, "ab"), (9, "abc")])
def test_what_is_old_leaves_but_for_a_few(later_us: int, due: str) -> None:
    """And nothing younger with it: to pack locks of half a second made an open loop ten times slower."""
    assert "".join(Tenuring(full()).due(NURSERY_US + later_us)) == due


def test_a_settled_nursery_is_not_looked_at_before_a_grant_may_be_old(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """To find its oldest grant, a dict passes over all that left before it: 0.1 ms of every idle turn after a fill."""
    tenuring, look = Tenuring(full()), Mock(return_value=7)
    monkeypatch.setattr(nursery, "_stamp_us", look)

    for later_us in range(8):
        tenuring.applied(Applied(), token=4, held=4)
        assert not tenuring.has_due(NURSERY_US + later_us)

    assert look.call_count == 1
    assert tenuring.has_due(NURSERY_US + 8)


def test_a_nursery_that_stops_paying_keeps_its_grants_until_they_are_old() -> None:
    """Packed at once, each wave of acquires held all nodes up at the same entry: the p99 of an open loop was 100 ms."""
    log = Log()
    session, table = log.open(), log.table

    for n in range(1, 22):
        log.acquire(session, f"{n}", n=n)
        table.settle()

    before_the_census = ["8", "9", "10", "11"]
    assert list(table.nursery) == before_the_census
    assert table.tenuring.due(table.stamp_us + NURSERY_US + 1) == before_the_census


@pytest.mark.parametrize(
    ("history", "stays"),
    [
        pytest.param("a" * 20, False, id="a fill"),
        pytest.param("a" * 20 + "ao" * 20, False, id="old locks go"),
        pytest.param("a" * 20 + "ay" * 20, True, id="short locks beside idle ones"),
        pytest.param("a" * 20 + "aaaay" * 6, True, id="a quarter of them short"),
        pytest.param("a" * 20 + "aaaaaaaay" * 3, False, id="an eighth of them short"),
        pytest.param("a" * 20 + "ay" * 20 + "a" * 16, False, id="a second fill"),
        pytest.param("a" * 20 + "o" * 20, True, id="an emptied table"),
    ],
)
def test_a_grant_stays_only_where_enough_others_were_released_young(
    history: str, stays: bool
) -> None:
    """Each letter is an entry: an acquire, or a release of the oldest lock or the youngest."""
    log, held = Log(), []
    session = log.open()

    for n, step in enumerate(history + "a", 1):
        if step == "a":
            held.append(f"{n}")
            log.acquire(session, held[-1], n=n)
        else:
            name = held.pop(0 if step == "o" else -1)
            log.release(name, log.token(name))
        log.table.settle()

    assert type(log.table.stored(held[-1])) is (tuple if stays else bytes)
