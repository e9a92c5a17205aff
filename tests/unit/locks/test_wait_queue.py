"""A resource's queue, against the standard library's."""

from collections import OrderedDict
from unittest.mock import patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftlock.locks import wait_queue
from raftlock.locks.records import Waiter
from raftlock.locks.wait_queue import LOOK_AHEAD, WaitQueue


def waiter(slot: int, n: int) -> Waiter:
    """Return an acquire of session 1."""
    return Waiter(1, slot, n, "r", "owner", 1_000, 1_000, None, "", "", 0)


@given(st.lists(st.none() | st.integers(0, 5), min_size=20), st.integers(1, 4))
@example([0, 1, 2, None, 1, 1, None], 3)  # slot 1 was seen at the front, left, and waits again
def test_waiters_come_out_as_of_an_ordered_dict(steps: list[int | None], ahead: int) -> None:
    """None serves the first; a slot joins, or leaves if it waits."""
    queue, twin = WaitQueue(), OrderedDict[tuple[int, int], Waiter]()
    with patch.object(wait_queue, "LOOK_AHEAD", ahead):
        for n, slot in enumerate(steps):
            if slot is None and twin:
                assert queue.pop_first() == twin.popitem(last=False)[1]
            elif slot is None:
                with pytest.raises(IndexError):
                    queue.pop_first()
            elif (1, slot) in twin:
                del queue[1, slot], twin[1, slot]
            else:
                queue[1, slot] = twin[1, slot] = waiter(slot, n)
            assert list(queue.items()) == list(twin.items())


def test_one_look_for_the_front_serves_many() -> None:
    """A look passes over the places of all who were served."""
    queue = WaitQueue()
    queue.update(((1, slot), waiter(slot, 1)) for slot in range(3 * LOOK_AHEAD))

    with patch.object(WaitQueue, "values", wraps=queue.values) as look:
        while queue:
            queue.pop_first()

    assert look.call_count == 3
