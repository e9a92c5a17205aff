"""Reads and writes under a FencingGuard (P5), also after it has forgotten a resource."""

import random

import pytest

from raftlock.client import FencingGuard, StaleToken
from raftlock_wire.shards import shard_of


def accepts(guard, resource, token, *, read):
    try:
        (guard.check_read if read else guard.check)(resource, token)
    except StaleToken:
        return False
    return True


def test_readers_do_not_fence_each_other_but_do_fence_an_older_writer():
    guard = FencingGuard()
    guard.check("r", 5)
    guard.check_read("r", 8)
    guard.check_read("r", 7)
    with pytest.raises(StaleToken, match="highest token seen is 8"):
        guard.check("r", 5)
    guard.check("r", 9)
    with pytest.raises(StaleToken, match="last write had token 9"):
        guard.check_read("r", 8)


def test_eviction_of_readers_does_not_fence_other_readers():
    guard = FencingGuard(resources_max=1)
    guard.check_read("r", 8)
    guard.check_read("s", 9)

    assert (accepts(guard, "r", 7, read=True), accepts(guard, "r", 7, read=False)) == (True, False)


@pytest.mark.parametrize("resources_max", [1, 2, 4])
def test_a_guard_never_accepts_a_stale_token(resources_max):
    """With room for all four resources it also accepts everything else."""
    rng, guard = random.Random(resources_max), FencingGuard(resources_max=resources_max)
    seen, written = dict.fromkeys("abcd", 0), dict.fromkeys("abcd", 0)
    for newest in range(10, 2_000):
        resource, token, read = rng.choice("abcd"), newest - rng.randrange(9), rng.random() < 0.6
        fresh = token >= (written if read else seen)[resource]
        accepted = accepts(guard, resource, token, read=read)
        assert accepted == fresh if resources_max == 4 else accepted <= fresh
        if accepted:
            seen[resource] = max(seen[resource], token)
            written[resource] = written[resource] if read else token


@pytest.mark.parametrize("count", [2, 3, 63, 64])
def test_evicted_tokens_of_one_shard_do_not_fence_another(count):
    guard = FencingGuard(resources_max=1)
    names = [f"name-{n}" for n in range(5_000)]
    tokens = {name: (count - shard_of(name, count)) * 10**6 + n for n, name in enumerate(names)}

    assert all(accepts(guard, name, tokens[name], read=False) for name in names)
    assert not any(accepts(guard, name, tokens[name] - 1, read=False) for name in names)
    after_recovery = max(tokens.values()) + 1
    assert all(accepts(guard, name, after_recovery, read=False) for name in names)
