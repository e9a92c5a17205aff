"""Leases that share a timer behave as if each had its own."""

import sys
from collections.abc import Callable, Iterable
from itertools import islice

import pytest

from raftlock.locks import OwnLease, Terms
from raftlock.replica.apply import deferred_free
from raftlock.replica.leases import renewal_groups as module
from raftlock.replica.leases.renewal_groups import KnownRequest, LockTimers, RenewalGroup
from raftlock.replica.leases.timers import TICK_US
from tests.unit.replica.leases.test_timers import Model, each_due, freed_per_slice

TERMS = Terms(1, 1_000, "")


def leases(tokens: Iterable[int], name: Callable[[int], str] = str) -> dict[int, OwnLease]:
    """Return leases whose resource is their token as text."""
    return {token: (name(token), TERMS) for token in tokens}


def request(encoded: bytes) -> KnownRequest:
    """Return a request of which only the bytes matter."""
    return KnownRequest(encoded, (), (), (), ())


class GroupModel(Model):
    """Adds groups to the model: each with the members that it was formed of."""

    def __init__(self, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(seed, monkeypatch, LockTimers())
        self.groups: list[tuple[RenewalGroup, set[int]]] = []

    def gather(self) -> None:
        """Form a group of keys that are armed in any way, or not at all."""
        tokens, deadline_us = (
            {self.key() for _ in range(self.rng.randint(1, 6))},
            self.deadline_us(),
        )
        assert self.timers.latest_us(tokens) == max(self.deadlines.get(key, 0) for key in tokens)
        group = self.timers.gather(leases(tokens), deadline_us)
        self.timers.remember(group, request(b"%d" % len(self.groups)))
        assert self.timers.known(list(tokens)) == list(leases(tokens).values())
        self.deadlines.update(dict.fromkeys(tokens, deadline_us))
        self.groups.append((group, tokens))

    def extend_group(self) -> None:
        """Repeat a known request, which extends all that it names."""
        if self.timers.requests:
            encoded = self.rng.choice(list(self.timers.requests))
            deadline_us = self.deadline_us()
            self.timers.extend_group(self.timers.requests[encoded], deadline_us)
            for token in self.groups[int(encoded)][1]:
                self.deadlines[token] = max(self.deadlines[token], deadline_us)

    def set_apart(self) -> None:
        """Set a lease apart: it keeps its deadline, and its terms are forgotten."""
        token = self.key()
        self.timers.set_apart(token)
        assert self.timers.known([token]) == [None]

    def check(self) -> None:
        """Also check that a group is intact, and its request known, until a member leaves."""
        super().check()
        whole = [group for group, first in self.groups if set(group.members) == first]
        assert [group for group, _ in self.groups if group.is_intact] == whole
        assert list(self.timers.requests.values()) == whole


@pytest.mark.parametrize("seed", range(40))
def test_leases_in_groups_agree_with_a_dict(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Groups and single leases come due in one order (guarantee 4)."""
    model = GroupModel(seed, monkeypatch)
    model.run([*model.common(), model.gather, model.extend_group, model.set_apart])


def test_a_turn_ends_no_more_groups_than_its_entry_needs() -> None:
    """A thousand of them may be due, with a million members."""
    timers = LockTimers()
    groups = [timers.gather(leases(range(first, first + 4)), 0) for first in range(0, 40, 4)]

    for token, _ in islice(each_due(timers, TICK_US), 5):
        timers.disarm_all((token,))

    assert sum(not group.is_intact for group in groups) == 2


def test_shrunken_group_frees_its_memory() -> None:
    """Otherwise requests that share all leases but one would each leave that much behind."""
    timers = LockTimers()
    group = timers.gather(leases(range(1_000)), 0)

    timers.gather(leases(range(1, 1_000)), 0)

    assert sys.getsizeof(group.members) == sys.getsizeof(leases([0]))


def test_requests_are_kept_up_to_a_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    """Later requests still form groups."""
    monkeypatch.setattr(module, "REQUESTS_MAX", 2)
    timers = LockTimers()
    for token in range(3):
        timers.remember(timers.gather(leases([token]), 0), request(bytes([token])))

    assert (list(timers.requests), all(timers.known(range(3)))) == ([b"\0", b"\1"], True)


def test_the_members_of_a_former_leader_are_freed_in_slices(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They do not go all at once with their group."""
    monkeypatch.setattr(deferred_free, "FREE_SLICE", 10)

    def fill(name: Callable[[int], str]) -> LockTimers:
        timers = LockTimers()
        for first in range(5):
            group = timers.gather(leases(range(first, 250, 5), name), 0)
            timers.remember(group, request(bytes([first])))
        return timers

    assert freed_per_slice(fill) == (10, 0)
