"""Where names are placed. The vectors pin the result, since stored locks and other clients depend on it."""

from collections import Counter

import pytest

from raftlock.locks.store.grants import BUCKETS, number_of
from raftlock_wire.shards import mixed_keys, placement_key, shard_of, shard_of_prefix


@pytest.mark.parametrize(
    ("name", "key"),
    [
        ("order:1", "order:1"),
        ("{order:1}:pay", "order:1"),
        ("a{b}c{d}", "b"),
        ("{}x{y}", "{}x{y}"),
        ("{{a}}", "{a"),
        ("}a{", "}a{"),
    ],
)
def test_the_placement_key_is_the_first_part_in_braces(name, key):
    assert placement_key(name) == key


@pytest.mark.parametrize("count", [2, 3, 12, 64])
def test_consecutive_names_spread_evenly(count):
    sizes = Counter(shard_of(f"order:{n}", count) for n in range(1_000 * count))

    assert sorted(sizes) == list(range(count))
    assert 880 < min(sizes.values()) <= max(sizes.values()) < 1_120


def test_one_shards_names_use_all_buckets_of_its_table():
    names = (f"order:{n}" for n in range(200_000))

    assert len({number_of(name) for name in names if shard_of(name, 2) == 0}) == BUCKETS


def test_a_prefix_has_one_shard_only_if_it_contains_the_whole_key():
    assert shard_of_prefix("x{order:1}:", 64) == shard_of("order:1", 64)
    assert [shard_of_prefix(prefix, 64) for prefix in ("", "order:1", "{order:1", "{}")] == [
        None
    ] * 4


def test_names_on_one_shard_by_chance_cannot_be_acquired_together():
    assert shard_of("b", 2) == shard_of("c", 2)
    assert "'b' and 'c' have different placement keys" in mixed_keys(["b", "{b}:1", "c"])
    assert mixed_keys(["b", "{b}:1"]) == ""
