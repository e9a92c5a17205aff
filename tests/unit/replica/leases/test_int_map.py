"""Dicts for ranges of keys are one dict to their user, and none of them is large."""

from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

from raftlock.replica.leases import int_map as key_ranges
from raftlock.replica.leases.int_map import ShardedIntMap

RANGE_MAX = 16
keys = st.one_of(
    st.lists(st.integers(0, 200), max_size=20),
    st.builds(lambda first, count: [*range(first, first + count)], *[st.integers(0, 100)] * 2),
)


@given(steps=st.lists(st.tuples(st.booleans(), keys), max_size=20))
@patch.object(key_ranges, "RANGE_MAX", RANGE_MAX)
@patch.object(key_ranges, "SAMPLE", 5)
def test_ranges_hold_what_one_dict_does(steps: list[tuple[bool, list[int]]]) -> None:
    """Through splits and merges; and when there is nothing left to balance, the dicts are small and not many."""
    ranges: ShardedIntMap[int] = ShardedIntMap()
    twin: dict[int, int] = {}
    for number, (adds, some) in enumerate(steps):
        found = list(map(dict.get, ranges.of_all(some), some, strict=True))
        assert found == [ranges.of(key).get(key) for key in some] == list(map(twin.get, some))
        if adds:
            ranges.update(dict.fromkeys(some, number))
            twin.update(dict.fromkeys(some, number))
        else:
            for key in some:
                ranges.of(key).pop(key, None)
                twin.pop(key, None)
        for _ in range(len(some)):
            ranges.balance()

        assert (sorted(ranges.items()), len(ranges)) == (sorted(twin.items()), len(twin))
        assert max(map(len, ranges.dicts)) < RANGE_MAX
        assert len(ranges.dicts) <= max(1, len(twin) * key_ranges.SPARSE // RANGE_MAX)


@patch.object(key_ranges, "RANGE_MAX", RANGE_MAX)
def test_keys_that_only_grow_are_never_moved() -> None:
    """A split of a full dict was the longest slice of a leader whose table filled."""
    ranges: ShardedIntMap[int] = ShardedIntMap()
    homes = []
    for key in range(100):
        ranges.of(key)[key] = 0
        homes.append(ranges.of(key))
        ranges.balance()

    assert [key for key, home in enumerate(homes) if ranges.of(key) is not home] == []
