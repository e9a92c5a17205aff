"""A column against a list, with distances at the edges of each width."""

import tracemalloc
from bisect import bisect_left

from hypothesis import given
from hypothesis import strategies as st

from raftlock.replica.leases.column import Column
from raftlock.replica.leases.far_timers import FarTimers

BASE = 1_800_000_000_000_000
EDGES = (0, 1 << 15, -(1 << 15), 1 << 31, -(1 << 31))
values = st.sampled_from([*(BASE + e + by for e in EDGES for by in (0, -1, 1)), 0, (1 << 63) - 1])
lists = st.lists(values, min_size=1, max_size=4)


@given(lists, st.lists(st.tuples(st.sampled_from("sid"), st.integers(0, 9), values)))
def test_a_column_is_a_list(first: list[int], steps: list[tuple[str, int, int]]) -> None:
    """Whatever is set, inserted and deleted, above its base or below."""
    column, twin = Column(first), list(first)
    for kind, position, value in steps:
        at = position % len(twin)
        for one in (column, twin):
            if kind == "s":
                one[at] = value
            elif kind == "i":
                one.insert(position % (len(one) + 1), value)
            elif len(one) > 1:
                del one[at]

    assert (list(column), column[-1], column.least()) == (twin, twin[-1], min(twin))


@given(lists.map(sorted), values)
def test_a_sorted_column_is_searched_as_a_list_is(twin: list[int], value: int) -> None:
    """Also for a value that would not fit into it."""
    column = Column(twin)

    assert column.bisect(value) == bisect_left(twin, value)
    assert column.find(value) == (twin.index(value) if value in twin else None)


def test_a_far_deadline_takes_under_fifteen_bytes() -> None:
    """Of leases that were granted one after the other, each at its own time: ten million are 150 MB."""
    entries = [(BASE + n, "name", BASE + n * 1_000) for n in range(100_000)]
    far: FarTimers[str] = FarTimers()

    tracemalloc.start()
    far.add(entries)
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert size / len(far) < 15
