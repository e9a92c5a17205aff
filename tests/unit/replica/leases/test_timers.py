"""Deadlines against a twin that keeps a dict and looks at all of it: never early, late by at most one bucket."""

import tracemalloc
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from raftlock.replica.leases import int_map, timers
from raftlock.replica.leases.timers import BUCKET_US, Timers
from tests.properties import examples

keys = st.integers(0, 2)
spans = st.integers(0, 8 * BUCKET_US) | st.integers(0, 8).map(lambda n: n * BUCKET_US)


class AgainstTwin(RuleBasedStateMachine):
    """Timers and a dict of key to deadline, side by side. The item of a key is its name."""

    def __init__(self) -> None:
        super().__init__()
        self.timers: Timers[str] = Timers()
        self.twin: dict[int, int] = {}
        self.now_us = 0

    @rule(key=keys, span=spans)
    def arm(self, key: int, span: int) -> None:
        """Arm a key, or give it a later deadline."""
        self.twin[key] = max(self.now_us + span, self.twin.get(key, 0))
        self.timers.arm(key, str(key), self.twin[key])

    @rule(some=st.sets(keys), span=spans)
    def arm_together(self, some: set[int], span: int) -> None:
        """Arm those that are not armed, at one deadline."""
        items = {key: str(key) for key in some if key not in self.twin}
        self.twin.update(dict.fromkeys(items, self.now_us + span))
        self.timers.arm_together(items, self.now_us + span)

    @rule(some=st.sets(keys))
    def disarm_all(self, some: set[int]) -> None:
        """Disarm several keys, armed or not."""
        for key in some:
            self.twin.pop(key, None)
        self.timers.disarm_all(some)

    @rule(key=keys, span=spans)
    def extend(self, key: int, span: int) -> None:
        """Extend; an earlier deadline changes nothing."""
        if key in self.twin:
            self.timers.extend(key, self.now_us + span)
            self.twin[key] = max(self.twin[key], self.now_us + span)

    @rule(key=keys, span=spans)
    def shorten(self, key: int, span: int) -> None:
        """Give a key another deadline, earlier or later."""
        self.twin[key] = self.now_us + span
        self.timers.shorten(key, str(key), self.twin[key])

    @rule(key=keys)
    def disarm(self, key: int) -> None:
        """Disarm a key, armed or not."""
        self.twin.pop(key, None)
        self.timers.disarm(key)

    @rule(span=st.integers(0, 3 * BUCKET_US), count_max=st.integers(1, 4))
    def time_passes(self, span: int, count_max: int) -> None:
        """Take what is due, a few at a time as a turn does, until nothing is."""
        self.now_us += span
        due: list[tuple[int, str]] = []
        while found := self.timers.due(self.now_us, count_max):
            assert len(found) <= count_max
            due += found
        for key, item in due:
            assert (self.twin.pop(key) <= self.now_us, item) == (True, str(key))
        # What is left is not due, or has been for less than a bucket.
        assert all(deadline_us > self.now_us - BUCKET_US for deadline_us in self.twin.values())

    @precondition(lambda self: self.twin)
    @rule()
    def wake(self) -> None:
        """The wake-up is never later than a bucket after the first deadline."""
        wake_us = self.timers.next_us()
        assert wake_us is not None
        assert wake_us <= min(self.twin.values()) + BUCKET_US

    @rule()
    def tidy(self) -> None:
        """Tidying changes nothing that is armed."""
        self.timers.tidy()

    @rule()
    def settle(self) -> None:
        """Nor does a move into columns."""
        self.timers.settle(self.now_us)

    @invariant()
    def the_same_keys_are_armed(self) -> None:
        """Both know the same deadlines."""
        assert dict(self.timers.items()) == self.twin
        assert (len(self.timers), 3 in self.timers) == (len(self.twin), False)
        assert {key for key in range(3) if key in self.timers} == set(self.twin)

    @invariant()
    def the_dead_are_counted(self) -> None:
        """What lies in the buckets beyond one entry for each armed key is what `dead` says."""
        buckets = [*self.timers._buckets.values(), self.timers._untidy]
        near = self.timers._near
        assert self.timers.dead == sum(map(len, buckets)) - len(near)
        assert all(any(key in bucket for bucket in buckets) for key, _ in near.items())


class Splitting(AgainstTwin):
    """The same with a dict for each key or two."""

    def __init__(self) -> None:
        super().__init__()
        self._before, int_map.RANGE_MAX = int_map.RANGE_MAX, 2

    def teardown(self) -> None:
        """Put the bound back."""
        int_map.RANGE_MAX = self._before


class Tidying(AgainstTwin):
    """The same with passes of `tidy` that begin at once and look at one bucket a call."""

    def __init__(self) -> None:
        super().__init__()
        self._before = (timers.DEAD_ALLOWED, timers.TIDY_SLICE)
        timers.DEAD_ALLOWED, timers.TIDY_SLICE = -100, 1

    def teardown(self) -> None:
        """Put the bounds back."""
        timers.DEAD_ALLOWED, timers.TIDY_SLICE = self._before


class Settling(AgainstTwin):
    """The same where nothing is too near to be moved into columns, one entry a call."""

    def __init__(self) -> None:
        super().__init__()
        self._patch = pytest.MonkeyPatch()
        for name, value in (
            ("NEAR_MAX", 0),
            ("FAR_US", 0),
            ("SETTLE_SLICE", 1),
            ("SETTLE_EVERY_US", 0),
        ):
            self._patch.setattr(timers, name, value)

    def teardown(self) -> None:
        """Put the bounds back."""
        self._patch.undo()


class Overflowing(AgainstTwin):
    """The same where one entry fills a bucket, some buckets are wide, and `tidy` is always at work."""

    def __init__(self) -> None:
        super().__init__()
        self._patch = pytest.MonkeyPatch()
        for name, value in (
            ("BUCKET_MAX", 1),
            ("RUN", 1),
            ("FAR_US", 2 * BUCKET_US),
            ("WIDE", 3),
            ("DEAD_ALLOWED", -100),
            ("TIDY_SLICE", 1),
        ):
            self._patch.setattr(timers, name, value)

    def teardown(self) -> None:
        """Put the bounds back."""
        self._patch.undo()


TestAgainstTwin: Any = AgainstTwin.TestCase
TestAgainstTwin.settings = settings(max_examples=examples(120), stateful_step_count=50)
TestSplitting: Any = Splitting.TestCase
TestSplitting.settings = TestAgainstTwin.settings
TestTidying: Any = Tidying.TestCase
TestTidying.settings = settings(max_examples=examples(80), stateful_step_count=50)
TestSettling: Any = Settling.TestCase
TestSettling.settings = settings(max_examples=examples(120), stateful_step_count=50)
TestOverflowing: Any = Overflowing.TestCase
TestOverflowing.settings = TestAgainstTwin.settings


@given(
    st.sampled_from([0, 2 * timers.FAR_US]),
    st.lists(st.tuples(spans, spans), max_size=8),
    st.lists(st.integers(1, 4), min_size=8, max_size=8),
)
@example(0, [(0, 2 * BUCKET_US), (BUCKET_US, 0)], [1] * 8)
def test_what_is_overdue_comes_in_the_order_of_its_deadlines(
    from_us: int, armed: list[tuple[int, int]], kept: list[int]
) -> None:
    """Overdue timers come in deadline order, to within a bucket, even if extended, armed far ahead or put back (guarantee 4).

    Otherwise some waiters wait for the whole of a mass expiry.
    """
    overdue: Timers[str] = Timers()
    deadlines = [from_us + first + more for first, more in armed]
    for key, (first, _) in enumerate(armed):
        overdue.arm(key, "", from_us + first)
        overdue.extend(key, deadlines[key])

    ended = []
    for count in kept:
        found = overdue.due(4 * timers.FAR_US, 4)
        ended += [deadlines[key] // BUCKET_US for key, _ in found[:count]]
        overdue.put_back(found[count:])

    assert ended == sorted(deadline_us // BUCKET_US for deadline_us in deadlines)


@pytest.mark.parametrize("again", [False, True])
def test_the_dead_never_outnumber_the_living_by_much(
    again: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Keys that are armed, extended for long and disarmed for ever leave a bounded number of entries."""
    monkeypatch.setattr(timers, "DEAD_ALLOWED", 50)
    monkeypatch.setattr(timers, "TIDY_SLICE", 20)
    some: Timers[int] = Timers()
    most = 0
    for turn in range(4_000):
        now_us = turn * 1_000
        # A client that renews and changes the ttl of one lease again and again, or one of many leases.
        key = 0 if again else turn
        some.shorten(key, key, now_us + 1_000 * BUCKET_US)
        some.extend(key, now_us + 2_000 * BUCKET_US)
        some.disarm(turn - 10)
        some.due(now_us, 100)
        some.tidy()
        most = max(most, sum(map(len, some._buckets.values())))

    assert most <= 100 + 50


def test_a_bucket_that_was_renewed_is_tidied_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """After an election all leases of one ttl lie in one bucket: all are renewed, and more than half given back before it comes due."""
    monkeypatch.setattr(timers, "DEAD_ALLOWED", 0)
    monkeypatch.setattr(timers, "TIDY_SLICE", 10)
    some: Timers[int] = Timers()
    some.arm_together({key: key for key in range(100)}, 1_000_000)
    for key in range(100):
        some.extend(key, 2_000_000)
    some.disarm_all(range(60))
    dead = [some.dead]
    while dead[-1]:
        some.tidy()
        some.next_us()
        dead.append(some.dead)

    assert max(before - after for before, after in pairwise(dead)) == 10


def test_what_was_never_extended_leaves_nothing_dead_in_a_bucket_that_is_tidied(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A slot's waits have one key: a dead entry of one could pass for the next."""
    monkeypatch.setattr(timers, "DEAD_ALLOWED", -10)
    monkeypatch.setattr(timers, "TIDY_SLICE", 1)
    some: Timers[int] = Timers()
    some.arm_together({1: 1, 2: 2, 3: 3}, 1_000_000)
    some.tidy()
    some.disarm_all((1, 3))

    assert (some.dead, dict(some.items())) == (0, {2: 1_000_000})


def _one_by_one(some: Timers[int], count: int, deadline_us: int) -> None:
    for key in range(count):
        some.arm(key, key, deadline_us)


def _together(some: Timers[int], count: int, deadline_us: int) -> None:
    for first in range(0, count, 10):
        some.arm_together({key: key for key in range(first, first + 10)}, deadline_us)


def _by_renewals(some: Timers[int], count: int, deadline_us: int) -> None:
    for key in range(count):
        some.arm(key, key, key * BUCKET_US)
        some.extend(key, deadline_us)


def _from_columns(some: Timers[int], count: int, deadline_us: int) -> None:
    for key in range(count):
        some.arm(key, key, deadline_us)
        some.settle(0)
    assert len(some._far) == count


@pytest.mark.parametrize("arm", [_one_by_one, _together, _by_renewals, _from_columns])
@pytest.mark.slow
def test_no_bucket_holds_all_that_is_due_at_one_moment(
    arm: Callable[[Timers[int], int, int], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """After an election all leases of one TTL share a deadline, and are spread over several buckets.

    A dict resizes in one step, which with millions of entries stalls the leader for 100 ms or more.
    """
    for name, value in (("BUCKET_MAX", 150), ("RUN", 1), ("NEAR_MAX", 0), ("SETTLE_EVERY_US", 0)):
        monkeypatch.setattr(timers, name, value)
    some: Timers[int] = Timers()
    count, deadline_us = 5_000, 3 * timers.FAR_US + BUCKET_US
    arm(some, count, deadline_us)
    while some.due(deadline_us, count) or some.behind:
        assert len(some) == count

    assert max(map(len, some._buckets.values())) <= 150
    found = some.due(deadline_us + BUCKET_US, count)
    assert sorted(found) == [(key, key) for key in range(count)]


@pytest.mark.parametrize("deadline_us", [BUCKET_US, 2 * timers.FAR_US + BUCKET_US])
def test_what_was_never_extended_leaves_nothing_dead_in_an_overflow(
    deadline_us: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A slot's next wait would get the item of the last one, and its WaitTimeout would end nothing (R5)."""
    monkeypatch.setattr(timers, "BUCKET_MAX", 1)
    waits: Timers[str] = Timers()
    waits.arm(0, "other", deadline_us)
    waits.arm(1, "last", deadline_us)
    waits.shorten(1, "next", deadline_us)

    assert sorted(waits.due(deadline_us + BUCKET_US, 9)) == [(0, "other"), (1, "next")]


def test_clear_forgets_everything() -> None:
    """What a leader knew is gone when it leads no more (L1)."""
    some: Timers[str] = Timers()
    some.arm(1, "a", 5)

    some.clear()

    assert (len(some), some.next_us(), some.due(10**9, 9), list(some.items())) == (0, None, [], [])


def test_nobody_wakes_up_for_what_was_disarmed() -> None:
    """A leader that gave a million leases back would look at their buckets, a hundred times a second."""
    armed: Timers[str] = Timers()
    for key in range(100):
        armed.arm(key, "x", key * BUCKET_US)
    armed.disarm_all(range(99))

    assert armed.next_us() == 100 * BUCKET_US
    armed.disarm(99)
    assert armed.next_us() is None


def test_what_was_given_back_leaves_few_buckets_behind() -> None:
    """Locks of an hour that are released at once, by the thousand: their buckets are wide."""
    some: Timers[int] = Timers()
    for key in range(20_000):
        now_us = key * BUCKET_US
        some.due(now_us, 100)
        some.arm(key, key, now_us + 3_600_000_000)
        some.disarm(key)

    assert len(some._order) == len(some._buckets) <= 20_000 // timers.WIDE + 1
    assert (some.next_us(), some._order, some._buckets) == (None, [], {})


@given(st.permutations(range(1, 40)), st.sets(st.integers(1, 39)))
def test_empty_buckets_go_before_their_time(armed: list[int], released: set[int]) -> None:
    """Behind a short lease a leader kept one for each second of a day. The others still come in their order."""
    some: Timers[str] = Timers()
    for key in (0, *armed):
        some.arm(key, "", key * BUCKET_US)
    some.disarm_all(released)
    for _ in armed:
        some.tidy()

    staying = sorted({0, *armed} - released)
    assert sorted(some._order) == sorted(some._buckets) == [timers.PLACES * key for key in staying]
    assert [key for key, _ in some.due(1_000_000, 100)] == staying


def test_a_bucket_that_looks_empty_while_it_is_tidied_is_due_in_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """What `tidy` has looked at so far was renewed, and has moved on."""
    monkeypatch.setattr(timers, "DEAD_ALLOWED", -10)
    monkeypatch.setattr(timers, "TIDY_SLICE", 1)
    some: Timers[int] = Timers()
    some.arm(0, 0, 0)
    some.arm_together({1: 1, 2: 2, 3: 3}, 1_000_000)
    for key in (3, 2):
        some.extend(key, 9_000_000)
        some.tidy()

    assert some.due(1_000_000 + BUCKET_US, 100) == [(0, 0), (1, 1)]


@pytest.mark.parametrize("near_max", [timers.NEAR_MAX, 0], ids=["buckets", "columns"])
@pytest.mark.parametrize("staying", [0, 1])
@pytest.mark.slow
def test_what_was_given_back_keeps_no_room_until_its_deadline(
    staying: int, near_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A released lease frees its timer's memory before its deadline, even behind a lease that is due sooner.

    Otherwise locks with a TTL of an hour that are held for seconds accumulate until the leader runs out of memory.
    """
    monkeypatch.setattr(timers, "NEAR_MAX", near_max)
    some: Timers[str] = Timers()
    some.arm(-1, "", 100_000_000)
    rate, sizes = 2_000, []

    tracemalloc.start()
    for second in range(41):
        now_us, first = second * 1_000_000, second * rate
        some.arm_together(dict.fromkeys(range(first, first + rate), ""), now_us + 3_600_000_000)
        if second >= 2:
            some.disarm_all(range(first - 2 * rate + staying, first - rate))
        for _ in range(10):
            some.settle(now_us)
            some.tidy()
            some.next_us()
        sizes.append(tracemalloc.get_traced_memory()[0])
    tracemalloc.stop()

    assert len(some) == 1 + 2 * rate + 39 * staying
    assert (min(sizes[30:]) - min(sizes[10:20])) / (20 * rate) < 1


def test_a_bucket_that_was_renewed_is_moved_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """After an election all leases of one ttl are due at one moment, and when it comes all have been renewed."""
    monkeypatch.setattr(timers, "DUE_SLICE", 10)
    some: Timers[int] = Timers()
    some.arm_together({key: key for key in range(25)}, 1_000_000)
    for key in range(24):
        some.extend(key, 2_000_000)
    calls = [(some.due(1_010_000, 100), some.behind) for _ in range(3)]

    assert [behind for _, behind in calls] == [True, True, False]
    assert [key for found, _ in calls for key, _ in found] == [24]


def test_what_lies_in_columns_is_due_in_order() -> None:
    """A client of many leases died, which lie among those of all others: they end in one call, as if they were alone."""
    some: Timers[int] = Timers()
    dead = range(0, 200_000, 1_000)
    for key in range(200_000):
        due_us = 600_000_000 + key if key in dead else 3_600_000_000
        some.arm(key, key, due_us)
    now_us = 0
    while len(some._near) > timers.NEAR_MAX:
        some.settle(now_us)
        now_us += 1_000

    while some.due(600_000_000 - 1, 1_000) or some.behind:
        pass
    found = [key for key, _ in some.due(600_000_000 + 200_000 + BUCKET_US, 1_000)]

    assert sorted(found) == list(dead)
    assert [key // BUCKET_US for key in found] == sorted(key // BUCKET_US for key in dead)


def test_what_is_due_meanwhile_is_not_moved_into_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pass was broken off when few were armed, and goes on an hour later."""
    monkeypatch.setattr(timers, "NEAR_MAX", 3)
    some: Timers[int] = Timers()
    hour_us = 3_600_000_000
    for key in range(5):
        some.arm(key, key, hour_us + key * timers.WIDE * BUCKET_US)
    some.settle(timers.SETTLE_EVERY_US)
    for key in range(10, 15):
        some.arm(key, key, 2 * hour_us)
    some.settle(hour_us - BUCKET_US)

    assert [key for key in range(5) if some._far.get(key) is not None] == [0, 1]
