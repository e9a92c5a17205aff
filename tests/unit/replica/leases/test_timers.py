"""Paged timers behave like a dict of deadlines, in bounded memory and bounded steps."""

import random
import tracemalloc
from collections.abc import Callable, Iterable, Iterator
from itertools import islice, pairwise
from typing import Any

import pytest

from raftlock.replica.apply import deferred_free
from raftlock.replica.apply.deferred_free import DeferredFree
from raftlock.replica.leases import timers as module
from raftlock.replica.leases.timers import NEVER_US, TICK_US, Timers

PAGE = 1 << module.PAGE_BITS
SPANS_US = (0, 1, TICK_US - 1, TICK_US, 3 * TICK_US, 50 * TICK_US, 86_400_000_000)


def each_due(timers: Any, now_us: int) -> Iterator[tuple[int, str]]:
    """Iterate over the due keys one by one."""
    return (pair for batch in timers.iter_due(now_us) for pair in batch.items())


class Model:
    """Random operations on timers and on a dict, which must agree after each one."""

    def __init__(self, seed: int, monkeypatch: pytest.MonkeyPatch, timers: Any) -> None:
        self.rng = rng = random.Random(seed)
        monkeypatch.setattr(module, "PAGE_BITS", rng.choice((0, 2, 4, 8)))
        monkeypatch.setattr(module, "TOMBSTONES_MIN", rng.choice((0, 4)))
        monkeypatch.setattr(module, "DUE_SLICE", rng.choice((1, 100, 20_000)))
        self.timers = timers
        self.deadlines: dict[int, int] = {}
        self.now_us = 0
        self.next_key = 240

    def run(self, operations: Iterable[Callable[[], None]]) -> None:
        """Take 300 steps, each one of these operations."""
        for operation in self.rng.choices(list(operations), k=300):
            operation()
            self.check()

    def common(self) -> list[Callable[[], None]]:
        """Return the operations that all timers have."""
        return [self.arm, self.arm_new, self.extend, self.disarm, self.expire]

    def key(self) -> int:
        """Return a key that was handed out, usually a recent one."""
        return max(0, self.next_key - 1 - self.rng.randrange(self.rng.choice((8, 40, 300))))

    def deadline_us(self) -> int:
        """Return a deadline around now or later."""
        return max(0, self.now_us + self.rng.choice(SPANS_US) - self.rng.randrange(2 * TICK_US))

    def arm(self) -> None:
        """Set any deadline, earlier or later."""
        key, deadline_us = self.key(), self.deadline_us()
        self.timers.arm(key, str(key), deadline_us)
        self.deadlines[key] = deadline_us

    def arm_new(self) -> None:
        """Arm a run of new keys, with gaps."""
        run = range(self.next_key, self.next_key + self.rng.randrange(1, 20))
        keys = [key for key in run if self.rng.random() < 0.9]
        deadlines = [self.deadline_us() for _ in keys]
        self.timers.arm_new(keys, list(map(str, keys)), deadlines)
        self.deadlines.update(zip(keys, deadlines, strict=True))
        self.next_key = run.stop

    def extend(self) -> None:
        """Extend a key, which never shortens or arms it."""
        key, deadline_us = self.key(), self.deadline_us()
        assert self.timers.extend(key, deadline_us) == (key in self.deadlines)
        if key in self.deadlines:
            self.deadlines[key] = max(self.deadlines[key], deadline_us)

    def disarm(self) -> None:
        """Disarm some keys, armed or not, and perhaps one of them twice."""
        keys = [self.key() for _ in range(self.rng.choice((1, 1, 4, 12)))]
        self.timers.disarm_all(keys)
        for key in keys:
            self.deadlines.pop(key, None)

    def expire(self) -> None:
        """Let time pass, and take or postpone some due keys: always one of the earliest tick."""
        self.now_us += self.rng.choice(SPANS_US[:-1])
        wanted, seen = self.rng.choice((1, 3, 1_000)), 0
        for key, item in islice(each_due(self.timers, self.now_us), wanted):
            seen += 1
            assert (item, self.end_us(self.deadlines[key])) == (str(key), self.first_end_us())
            assert self.first_end_us() <= self.now_us
            if self.rng.random() < 0.1:
                self.deadlines[key] = self.now_us + TICK_US
                self.timers.arm(key, item, self.now_us + TICK_US)
            elif seen < wanted or self.rng.random() < 0.5:
                del self.deadlines[key]
                self.timers.disarm_all((key,))
        assert seen == wanted or self.timers.behind or self.first_end_us() > self.now_us

    @staticmethod
    def end_us(deadline_us: int) -> int:
        """Return when a deadline counts as passed."""
        return (deadline_us // TICK_US + 1) * TICK_US

    def first_end_us(self) -> int:
        """Return when the first key is due."""
        return self.end_us(min(self.deadlines.values(), default=NEVER_US))

    def check(self) -> None:
        """Compare all that can be read."""
        timers, key = self.timers, self.key()
        assert sorted(timers.items()) == sorted(self.deadlines.items())
        assert len(timers) == len(self.deadlines)
        assert (key in timers, timers.get(key)) == (key in self.deadlines, self.deadlines.get(key))
        if self.deadlines:
            assert timers.next_us() <= self.first_end_us()
            assert 0 <= timers.dead <= 2 * (1 + module.TOMBSTONES_MIN) * len(timers)
        else:
            assert (timers.next_us(), timers.dead) == (None, 0)


def freed_per_slice(fill: Callable[[Callable[[int], str]], Any]) -> tuple[int, int]:
    """Hand the timers that `fill` makes to DeferredFree. Return the most names freed by one slice,
    and how many are never freed. `fill` gets the function that makes a name.
    """
    alive: set[str] = set()

    class Name(str):
        __slots__ = ()

        def __del__(self) -> None:
            alive.remove(self)

    def name(key: int) -> str:
        alive.add(str(key))
        return Name(key)

    timers, deferred = fill(name), DeferredFree()
    counts = [len(alive)]
    deferred.add(timers.parts())
    timers.clear()
    counts.append(len(alive))
    while deferred:
        deferred.free()
        counts.append(len(alive))
    return max(before - after for before, after in pairwise(counts)), len(alive)


def bytes_per_key(fill: Callable[[Timers[str]], None]) -> float:
    """Return the memory that timers hold for each key that `fill` leaves armed."""
    timers = Timers[str]()
    tracemalloc.start()
    try:
        fill(timers)
        return tracemalloc.get_traced_memory()[0] / len(timers)
    finally:
        tracemalloc.stop()


def arm_range(timers: Timers[str], keys: range, deadline_us: int = 0) -> None:
    """Arm new keys with one deadline and one item."""
    timers.arm_new(keys, ["item"] * len(keys), [deadline_us] * len(keys))


@pytest.mark.parametrize("seed", range(40))
def test_timers_agree_with_a_dict(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keys come due in the order of their ticks, never early, and none is lost (guarantee 4)."""
    model = Model(seed, monkeypatch, Timers[str]())
    model.run(model.common())


def test_overdue_timers_come_in_deadline_order() -> None:
    """A key that was extended does not come at its old time, before keys of other pages."""
    timers = Timers[str]()
    timers.arm(0, "extended", 0)
    timers.arm(PAGE, "earlier", TICK_US)
    timers.extend(0, 2 * TICK_US)

    assert timers.take_due(9 * TICK_US, 9) == [(PAGE, "earlier"), (0, "extended")]


def test_a_key_that_is_armed_again_has_its_new_item() -> None:
    """A slot's next wait must not be mistaken for the one that is over (R5)."""
    timers = Timers[str]()
    arm_range(timers, range(2), TICK_US)
    timers.disarm(0)
    previous = timers.arm(0, "second", 0), timers.arm(0, "third", 0)

    assert (previous, timers.take_due(TICK_US, 9)) == ((None, "second"), [(0, "third")])


def test_a_key_without_a_deadline_wakes_nobody() -> None:
    """It is armed all the same."""
    timers = Timers[str]()
    timers.arm(1, "member", NEVER_US)

    assert (timers.next_us(), timers.item(1)) == (None, "member")


def test_dense_keys_take_about_twenty_bytes() -> None:
    """Ten million held locks cost the leader 200 MB."""
    assert bytes_per_key(lambda timers: arm_range(timers, range(100 * PAGE))) < 22


def test_memory_follows_the_keys_that_are_left_after_churn() -> None:
    """Random releases leave old pages nearly empty, long before their deadline."""

    def churn(timers: Timers[str]) -> None:
        rng, held = random.Random(1), list(range(5_000))
        arm_range(timers, range(5_000))
        for first in range(5_000, 50_000, 100):
            arm_range(timers, range(first, first + 100))
            for key in range(first, first + 100):
                at = rng.randrange(len(held))
                timers.disarm(held[at])
                held[at] = key

    assert bytes_per_key(churn) < 55


def test_the_last_key_of_a_page_does_not_keep_the_memory_of_the_others() -> None:
    """This is the worst case: one long lease among 255 short ones."""

    def thin_out(timers: Timers[str]) -> None:
        arm_range(timers, range(100 * PAGE))
        for key in range(100 * PAGE):
            if key % PAGE:
                timers.disarm(key)

    assert bytes_per_key(thin_out) < 800


@pytest.mark.parametrize("step", [1, PAGE], ids=["dense", "sparse"])
def test_pages_that_were_renewed_are_visited_in_slices(
    step: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After an election, all leases of one TTL share a deadline, and are renewed before it."""
    monkeypatch.setattr(module, "DUE_SLICE", 2 * (PAGE // step + module.VISIT_WORK))
    timers, keys = Timers[str](), range(0, 10 * PAGE, step)
    arm_range(timers, keys)
    for key in keys:
        timers.extend(key, 5 * TICK_US)

    calls = [(timers.take_due(TICK_US, 9), timers.behind) for _ in range(5)]

    assert (calls, timers.next_us()) == ([([], True)] * 4 + [([], False)], 6 * TICK_US)


def test_the_items_of_a_former_leader_are_freed_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """A slice counts items, not pages."""
    monkeypatch.setattr(deferred_free, "FREE_SLICE", 10)

    def fill(name: Callable[[int], str]) -> Timers[str]:
        timers = Timers[str]()
        for key in range(3 * PAGE):
            timers.arm(key, name(key), 0)
        return timers

    assert freed_per_slice(fill) == (10, 0)
