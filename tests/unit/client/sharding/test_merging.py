"""Lists and watches of several shards, as one."""

import random
from types import SimpleNamespace

import pytest

from raftlock.client import Unavailable
from raftlock.client.core.changes import change_of
from raftlock.client.observe.merger import Merger
from raftlock.client.sharding.lists import merged
from raftlock_wire.messages import ListBy
from raftlock_wire.watching import Change, Cursor


@pytest.mark.parametrize("seed", range(5))
async def test_a_merged_list_is_sorted_and_holds_one_page_of_each_shard(seed):
    rng = random.Random(seed)
    shards = [sorted(f"{rng.randrange(300):03}/{n}" for _ in range(n * 100)) for n in range(4)]
    fetched, names = [], []

    async def pages(left):
        while left:
            size = rng.randrange(10)
            page, left = left[:size], left[size:]
            fetched.extend(page)
            assert len(fetched) - len(names) < 4 * 10
            yield [SimpleNamespace(resource=name) for name in page]

    async for page in merged([pages(shard) for shard in shards], ListBy.HOLDERS_BY_PREFIX):
        names += [info.resource for info in page]

    assert names == sorted(name for shard in shards for name in shard)


async def test_no_page_comes_unless_every_shard_answers():
    async def pages(error):
        if error:
            raise error
        yield [SimpleNamespace(resource="a")]

    with pytest.raises(Unavailable, match="shard 1"):
        await anext(merged([pages(None), pages(Unavailable("shard 1"))], ListBy.HOLDERS_BY_PREFIX))


def add(merger, cluster, index, *texts):
    """Give it changes such as "granted x" from cluster a or b. All have the same token."""
    changes = []
    for position, text in enumerate(texts, 1):
        kind, _, name = text.partition(" ")
        at = {} if kind in ("reset", "holder") else {"log_index": index, "position": position}
        changes.append(change_of(Change(kind, name, token=7, **at), cluster))
    shown, stale = merger.add("ab".index(cluster), changes, f"{cluster}:{index}:{len(texts)}")
    return [(f"{c.kind} {c.resource}".strip(), c.cursor) for c in shown], stale


def test_each_change_has_the_cursor_of_all_shards():
    merger = Merger([Cursor("a", 1, 0), Cursor("b", 1, 0)])

    assert add(merger, "b", 2) == ([], [])
    assert add(merger, "a", 5, "granted x", "ended x")[0] == [
        ("granted x", "a:5:1,b:2:0"),
        ("ended x", "a:5:2,b:2:0"),
    ]


def test_changes_during_another_shards_reset_become_holders():
    merger = Merger([Cursor("a", 1, 0), Cursor("b", 1, 0)])

    assert add(merger, "a", 5, "reset", "holder stale", "synced") == ([], [1])
    assert add(merger, "a", 6, "reset", "holder x", "holder gone", "synced") == ([], [])
    assert (add(merger, "a", 7, "ended gone", "granted z"), merger.cursor) == (([], []), None)
    assert add(merger, "b", 3, "reset", "holder y", "synced")[0] == [
        ("reset", None),
        *((f"holder {name}", None) for name in "xyz"),
        ("synced", "a:7:2,b:3:3"),
    ]
