"""Columns against a dict: small blocks, so that they split, empty and are passed over often."""

from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from raftlock.replica.leases import far_timers
from raftlock.replica.leases.far_timers import NEVER_US, FarTimers
from tests.properties import examples

keys = st.integers(0, 40)
times = st.integers(0, 30)


class AgainstTwin(RuleBasedStateMachine):
    """FarTimers and a dict of key to deadline, side by side. The item of a key is its name."""

    def __init__(self) -> None:
        super().__init__()
        self.far: FarTimers[str] = FarTimers()
        self.twin: dict[int, int] = {}
        self._patch = pytest.MonkeyPatch()
        self._patch.setattr(far_timers, "BLOCK_MAX", 4)
        self._patch.setattr(far_timers, "ONE_BY_ONE_MAX", 2)
        self._patch.setattr(far_timers, "LOOKS_MAX", 2)

    def teardown(self) -> None:
        """Put the bounds back."""
        self._patch.undo()

    @rule(some=st.dictionaries(keys, times, min_size=1))
    def add(self, some: dict[int, int]) -> None:
        """Take what is not here yet."""
        new = {key: due for key, due in sorted(some.items()) if key not in self.twin}
        if new:
            self.far.add([(key, str(key), due) for key, due in new.items()])
            self.twin |= new

    @rule(key=keys, deadline=times)
    def extend(self, key: int, deadline: int) -> None:
        """An earlier deadline changes nothing."""
        assert self.far.extend(key, deadline) == (key in self.twin)
        if key in self.twin:
            self.twin[key] = max(self.twin[key], deadline)

    @rule(some=st.sets(keys))
    def remove(self, some: set[int]) -> None:
        """Forget keys, here or not."""
        for key in some:
            self.far.remove(key)
            self.twin.pop(key, None)

    @rule(until=times)
    def take(self, until: int) -> None:
        """Whoever comes for as long as `next_us` says so has all that is due, and nothing that is not."""
        while self.far.next_us <= until:
            for key, item, deadline in self.far.take(until):
                assert (self.twin.pop(key), item) == (deadline, str(key))
                assert deadline <= until
        assert all(deadline > until for deadline in self.twin.values())

    @invariant()
    def they_are_the_same(self) -> None:
        """Both know the same deadlines, and nobody who waits until `next_us` is late."""
        assert dict(self.far.items()) == self.twin
        assert [self.far.get(key) for key in range(41)] == [self.twin.get(k) for k in range(41)]
        assert len(self.far) == len(self.twin)
        assert (
            self.far.next_us <= max(min(self.twin.values(), default=NEVER_US), 0) or not self.twin
        )


TestAgainstTwin: Any = AgainstTwin.TestCase
TestAgainstTwin.settings = settings(max_examples=examples(300), stateful_step_count=50)


def test_what_is_due_soon_is_taken_out_a_block_at_a_time() -> None:
    """One lease of each of many clients is due: no call looks at all blocks, and none is looked at twice."""
    far: FarTimers[int] = FarTimers()
    far.add([(key, key, key % 1_000) for key in range(far_timers.BLOCK_MAX * 8)])

    calls = [len(far.take(0)) for _ in range(9)]

    assert (sum(calls), max(calls), far.next_us) == (17, 2, 1)
