"""The filter in front of the buckets spares most looks into them, and nobody else can tell."""

import multiprocessing
import resource
from concurrent.futures import ProcessPoolExecutor
from unittest.mock import patch
from zlib import crc32

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.locks import LockTable
from raftlock.locks.store import name_filter, nursery
from raftlock.locks.store.name_filter import NameFilter
from raftlock_wire.status import Status
from tests.model.logs import LongWay, apply, random_log
from tests.unit.locks.kit import Log


@pytest.mark.parametrize("nursery_max", [0, 2])
@pytest.mark.parametrize("seed", range(4))
@patch.multiple(name_filter, ROOM_MIN=1, BUILD_SLICE=1)
def test_the_filter_changes_no_answer(seed: int, nursery_max: int) -> None:
    """It is made anew all the time, also for a table that was copied. The long way does not ask it."""
    fast: LockTable = LockTable()
    slow = LongWay()
    with patch.object(nursery, "NURSERY_MAX", nursery_max):
        for entry in random_log(seed, 600):
            assert apply(fast, entry).answers == apply(slow, entry).answers
            fast.settle()
            if entry[0] % 50 == 0:
                fast = fast.clone()


def test_a_grant_of_the_long_way_is_held() -> None:
    """It never was in the nursery."""
    log = Log()
    session = log.open()
    log.table.settle()
    with patch.object(type(log.table), "_is_plain", return_value=False):
        log.acquire(session, "r")

    assert log.acquire(session, "r", n=2)[1] == Status.HELD


@given(st.lists(st.none() | st.integers(0, 20), min_size=30))
def test_it_has_all_names_whenever_they_come(steps: list[int | None]) -> None:
    """A step is a slice of its work, or a name that comes into its bucket or leaves it."""
    buckets: list[set[str]] = [set() for _ in range(4)]
    known = NameFilter()
    with patch.multiple(name_filter, ROOM_MIN=1, BUILD_SLICE=1, PAGE_BITS=64, WARM_SLICE=1):
        for step in steps:
            if step is None:
                known.settle(buckets, held=sum(map(len, buckets)))
            else:
                buckets[step % 4] ^= {str(step)}
                known.add(buckets[step % 4] & {str(step)})

            names = known.names
            assert names is None or all(name in names for bucket in buckets for name in bucket)


@pytest.mark.parametrize("released", [False, True])
@patch.object(name_filter, "ROOM_MIN", 100)
def test_few_new_names_are_looked_for_in_buckets(released: bool) -> None:
    """After thirty times the names that the first filter was made for. At its fullest it lets 70 of these pass, give or take 10."""
    log = Log()
    session = log.open()
    for n in range(1, 3_000):
        log.acquire(session, f"old {n}", n=n)
        log.table.empty_nursery()
        if released and n > 100:
            log.release(f"old {n}", log.token(f"old {n}"))
        log.table.settle()

    with patch("raftlock.locks.state_machine.crc32", wraps=crc32) as look:
        statuses = {log.acquire(session, f"new {n}", n=n)[1] for n in range(3_000, 4_000)}

    assert statuses == {Status.OK}
    assert look.call_count < 200


@patch.multiple(name_filter, ROOM_MIN=1, BUILD_SLICE=2)
def test_it_is_made_in_slices_and_only_when_it_is_full() -> None:
    """Five buckets take three calls. So do they again after the fifth new name, and meanwhile the old one serves."""
    buckets, known, replaced = [{name} for name in "abcde"], NameFilter(), []
    for call in range(12):
        before = known.names
        known.settle(buckets, held=5)
        known.add(["a"])
        if known.names is not before:
            replaced.append(call)

    assert replaced == [2, 7]


def page_faults_of_turns() -> list[int]:
    """Make the filter of 30 million names, and return how many pages each turn took."""
    names, known, faults = [f"{n}" for n in range(5_000)], NameFilter(), []
    while known.names is None:
        before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        known.add(names)
        known.settle([names], held=30_000_000)
        faults.append(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
    return faults


def test_no_turn_takes_all_pages_of_a_large_filter() -> None:
    """It has 12,000, and the names of one turn would write to half of them."""
    # In a new process: where earlier tests have freed that much, calloc takes it and clears it at once.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as new:
        faults = new.submit(page_faults_of_turns).result()

    assert max(faults) < 2_000
