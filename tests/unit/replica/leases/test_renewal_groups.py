"""Locks that share a deadline fare as if each had its own: against the twin of `test_timers`."""

import sys
from collections.abc import Iterable
from typing import Any
from unittest.mock import patch

from hypothesis import example, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, precondition, rule

from raftlock.locks import OwnLease, Terms
from raftlock.replica import deferred_free as deferred_free
from raftlock.replica.deferred_free import DeferredFree
from raftlock.replica.leases import renewal_groups as cohorts
from raftlock.replica.leases.renewal_groups import KnownRequest, LockTimers, RenewalGroup
from raftlock.replica.leases.timers import BUCKET_US
from tests.properties import examples
from tests.unit.replica.leases import test_timers
from tests.unit.replica.leases.test_timers import keys, spans

TERMS = Terms(1, 1_000, "")


def leases(tokens: Iterable[int]) -> dict[int, OwnLease]:
    """Return leases whose resource is their token as text."""
    return {token: (str(token), TERMS) for token in tokens}


def request(encoded: bytes) -> KnownRequest:
    """Return a request of which only the bytes matter."""
    return KnownRequest(encoded, (), (), (), ())


class InCohorts(test_timers.AgainstTwin):
    """All that happens to timers, and cohorts. The twin of those is who is in each, and who was at first."""

    timers: LockTimers

    def __init__(self) -> None:
        super().__init__()
        self.timers = LockTimers()
        self.made: list[tuple[RenewalGroup, set[int]]] = []

    @rule(some=st.sets(keys, min_size=1), span=spans)
    def gather(self, some: set[int], span: int) -> None:
        """Make a cohort, of keys that are armed in any way or not at all."""
        assert self.timers.latest_us(some) == max(self.twin.get(key, 0) for key in some)
        cohort = self.timers.gather(leases(some), self.now_us + span)
        self.timers.remember(cohort, request(bytes(sorted(some))))
        self.twin.update(dict.fromkeys(some, self.now_us + span))
        self.made.append((cohort, some))

    @precondition(lambda self: self.timers.requests)
    @rule(span=spans, data=st.data())
    def extend_cohort(self, span: int, data: st.DataObject) -> None:
        """All that a known request names are extended."""
        encoded = data.draw(st.sampled_from(sorted(self.timers.requests)))
        self.timers.extend_cohort(self.timers.requests[encoded], self.now_us + span)
        self.twin.update({key: max(self.twin[key], self.now_us + span) for key in encoded})

    @rule(some=st.sets(keys))
    def set_apart(self, some: set[int]) -> None:
        """They keep their deadlines, and nothing else is known of them."""
        self.timers.set_apart(some)
        assert not any(self.timers.known(list(some)))

    @invariant()
    def a_cohort_is_intact_until_a_member_leaves(self) -> None:
        """And only so long is its request kept. Nothing stays of one without members."""
        whole = [cohort for cohort, first in self.made if set(cohort.members) == first]
        assert [cohort for cohort, _ in self.made if cohort.is_intact] == whole
        assert list(self.timers.requests.values()) == whole
        assert len(self.timers._cohorts) == sum(bool(cohort.members) for cohort, _ in self.made)


class SettlingCohorts(InCohorts, test_timers.Settling):
    """The same where their timers are moved into columns."""


TestInCohorts: Any = InCohorts.TestCase
TestInCohorts.settings = settings(max_examples=examples(100), stateful_step_count=40)
TestSettlingCohorts: Any = SettlingCohorts.TestCase
TestSettlingCohorts.settings = settings(max_examples=examples(50), stateful_step_count=40)


@given(st.lists(st.tuples(st.integers(0, 4), spans), max_size=6), st.integers(1, 5))
@example([(3, 0), (0, BUCKET_US), (2, 2 * BUCKET_US)], 2)
def test_what_is_overdue_comes_in_the_order_of_its_deadlines(
    armed: list[tuple[int, int]], count_max: int
) -> None:
    """Cohorts of so many, and locks by themselves, a few at a time (guarantee 4)."""
    overdue, ticks = LockTimers(), list[int]()
    for size, deadline_us in armed:
        if size:
            overdue.gather(leases(range(len(ticks), len(ticks) + size)), deadline_us)
        else:
            overdue.arm(len(ticks), "", deadline_us)
        ticks += [deadline_us // BUCKET_US] * (size or 1)

    ended = []
    while found := overdue.due(100 * BUCKET_US, count_max):
        ended += [ticks[token] for token, _ in found]

    assert ended == sorted(ticks)


def test_a_turn_ends_no_more_cohorts_than_its_entry_needs() -> None:
    """A thousand of them may be due, with a million members."""
    overdue = LockTimers()
    made = [overdue.gather(leases(range(first, first + 4)), 0) for first in range(0, 40, 4)]

    overdue.due(BUCKET_US, 5)

    assert sum(not cohort.is_intact for cohort in made) == 2


def test_one_member_does_not_keep_the_room_of_a_thousand() -> None:
    """Else requests that have all leases but one in common would each leave that much behind."""
    armed = LockTimers()
    cohort = armed.gather(leases(range(1_000)), 0)

    armed.gather(leases(range(1, 1_000)), 0)

    assert sys.getsizeof(cohort.members) == sys.getsizeof(leases([0]))


def test_requests_are_kept_up_to_a_bound() -> None:
    """Who comes after that is a cohort all the same."""
    armed = LockTimers()
    with patch.object(cohorts, "REQUESTS_MAX", 2):
        for token in range(3):
            armed.remember(armed.gather(leases([token]), 0), request(bytes([token])))

    assert (list(armed.requests), all(armed.known(range(3)))) == ([b"\0", b"\1"], True)


def test_the_members_of_a_leadership_that_is_over_are_freed_in_slices() -> None:
    """Not with the cohort that refers to them: a slice may have thousands of those."""
    alive: set[str] = set()

    class Name(str):
        __slots__ = ()

        def __del__(self) -> None:
            alive.remove(self)

    armed, left = LockTimers(), DeferredFree()
    for first in range(0, 50, 10):
        members: dict[int, OwnLease] = {n: (Name(n), TERMS) for n in range(first, first + 10)}
        alive.update(map(str, members))
        armed.remember(armed.gather(members, 0), request(bytes([first])))
    del members
    left.add(armed.parts())
    armed.clear()

    freed = [50 - len(alive)]
    with patch.object(deferred_free, "FREE_SLICE", 10):
        while left.parts:
            left.free()
            freed.append(50 - len(alive) - sum(freed))

    assert (max(freed), alive) == (10, set())
