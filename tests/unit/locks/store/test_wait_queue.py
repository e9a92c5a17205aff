"""A resource's queue and its copies, against lists."""

import tracemalloc
from itertools import pairwise
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.locks.model import Waiter
from raftlock.locks.store import wait_queue
from raftlock.locks.store.wait_queue import WaitQueue
from tests.unit.instructions import counted

LONG = 50_000


def waiter(slot: int, wall_us: int) -> Waiter:
    """Return an acquire of session 1."""
    return Waiter(1, slot, 1, "r", "owner", 1_000, 1_000, None, "", "", wall_us)


@given(
    steps=st.lists(st.sampled_from(["pop", "copy", "later", *range(16)]), min_size=40),
    block_max=st.sampled_from([1, 4, 6]),
)
def test_queue_and_its_copies_behave_like_lists(steps: list[str | int], block_max: int) -> None:
    """A slot joins, or leaves if it waits. No two blocks side by side are sparse."""
    with patch.object(wait_queue, "BLOCK_MAX", block_max):
        twin, wall_us = [waiter(slot, slot // 6) for slot in range(16)], 2
        queue = WaitQueue(twin)
        pairs = [(queue, twin)]
        for step in steps:
            if known := next((one for one in twin if one.slot == step), None):
                queue.remove(known)
                twin.remove(known)
            elif isinstance(step, int):
                twin.append(waiter(step, wall_us))
                queue.append(twin[-1])
            elif step == "copy":
                pairs.append((queue.copy(), twin.copy()))
            elif step == "pop" and twin:
                assert queue.first == twin[0]
                queue.remove(twin.pop(0))
            else:
                wall_us += 1
            assert all((list(one), len(one)) == (other, len(other)) for one, other in pairs)
            assert all(len(a) + len(b) > block_max // 2 for a, b in pairwise(queue._blocks))
        assert [list(queue.behind(one)) for one in twin] == [
            twin[k + 1 :] for k in range(len(twin))
        ]
        assert all(queue.position(a) < queue.position(b) for a, b in pairwise(twin))
        assert list(queue.since(2)) == [one for one in twin if one.wall_us >= 2]


def test_removing_an_absent_waiter_fails() -> None:
    """The table would count a waiter less than it has."""
    with pytest.raises(IndexError):
        _ = WaitQueue().first
    with pytest.raises(KeyError):
        WaitQueue([waiter(0, 0)]).remove(waiter(1, 0))


def test_long_queue_is_copied_and_changed_without_per_waiter_memory() -> None:
    """A list of them would take eight bytes each."""
    queue = WaitQueue(waiter(slot, slot) for slot in range(LONG))

    tracemalloc.start()
    try:
        copied = queue.copy()
        queue.remove(queue.first)
        queue.append(waiter(LONG, LONG))
        _, peak_size = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak_size < len(copied)


def test_waiter_is_found_without_scanning_every_block() -> None:
    """An entry may take hundreds out."""
    queue = WaitQueue(waiter(slot, slot) for slot in range(LONG))

    with counted() as instructions:
        queue.remove(waiter(LONG // 2, LONG // 2))

    assert instructions.count < LONG // wait_queue.BLOCK_MAX
