"""Which shards are confirmed after all their nodes have restarted (S4)."""

import random
from itertools import product

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from raftlock.server.shards.rule import Report
from raftlock_wire.requests import ReplaceShard
from tests.unit.server.shards.kit import Member, formed, settle


@pytest.mark.parametrize("count", [2, 3, 4])
def test_a_restarted_shard_needs_one_confirmed_shard_or_all_of_them(count):
    for fates in product(["ran on", "restarted", "down"], repeat=count):
        members = formed(count)
        up = [member for member, fate in zip(members, fates, strict=True) if fate != "down"]
        for member, fate in zip(members, fates, strict=True):
            if fate == "restarted":
                member.restart()

        settle(up)

        expected = "ran on" in fates or "down" not in fates
        assert [member.is_confirmed for member in up] == [expected] * len(up), fates


def test_the_wait_names_the_missing_shard_and_the_command():
    first, second, _ = formed()
    first.restart()
    second.restart()
    first.heard = {1: second.report(), 2: "c:7411: connection refused"}

    why, *texts = first.step()

    assert why == "unconfirmed"
    assert texts[0].endswith("meanwhile. shard 2: c:7411: connection refused")
    assert "`raftlock shards confirm 0 " in texts[1]


def test_a_follower_confirms_nothing_because_it_may_lag():
    first, second = formed(2)
    first.restart()
    first.heard = {1: replace(second.report(), leads=False)}

    assert first.step().why == "unconfirmed"


def test_a_shard_does_not_confirm_a_cluster_that_it_has_not_heard_of():
    recorder, _, unaware = formed()
    new = Member("new", 1)
    recorder.apply(ReplaceShard(1, 1, "b", "new", "lost"))
    new.heard = {0: recorder.report()}
    new.step()
    new.heard = {2: unaware.report()}
    new.step()

    assert "shard 2: it does not list the same clusters" in new.step().detail


def test_a_shard_of_an_older_release_counts_as_unconfirmed():
    first, *others = formed()
    first.restart()
    fields = [msgpack.decode(msgpack.encode(other.report()))[:3] for other in others]
    old = [msgpack.decode(msgpack.encode(one), type=Report) for one in fields]

    first.heard = {1: old[0]}
    assert first.step().why == "unconfirmed"
    first.heard[2] = old[1]
    assert first.step().by == "all shards"


def replace_one(rng, old, current, running):
    """Replace a stopped shard, if another can log that. Only the shards that run learn of it."""
    number, name, ids = old.place.shard, f"{old.name}+", [member.name for member in current]
    others = [member for member in current if member in running]
    able = [m for m in others if [shard.cluster_id for shard in m.place.shards] == ids]
    if not able:
        return False
    recorder = rng.choice(able)
    recorder.apply(ReplaceShard(1, number, old.name, name, "lost"))
    current[number] = new = Member(name, number, count=len(current))
    running[new] = None
    for member in (*others, new):
        if member is not recorder:
            member.heard = {recorder.place.shard: recorder.report()}
            member.step()
    return True


@pytest.mark.parametrize("seed", range(30))
def test_replaced_cluster_is_never_confirmed_under_any_schedule(seed):
    rng = random.Random(seed)
    current, replaced = formed(rng.choice([2, 3, 3, 4])), []
    running = dict.fromkeys(current)
    for _ in range(300):
        member, chance = rng.choice(current + replaced), rng.random()
        if chance < 0.02:
            lost = rng.sample(current, rng.randrange(1, len(current)))
            for old in lost:
                running.pop(old, None)
                old.restart()
            for old in lost:
                if rng.random() < 0.8 and replace_one(rng, old, current, running):
                    replaced.append(old)
        elif chance < 0.08:
            running.pop(member, None)
            member.restart()
        elif member not in running:
            running[member] = None
        elif not member.place.is_replaced:
            # Mostly, old clusters reach only each other: they share the old machines.
            near = [m for m in running if (m in replaced) == (member in replaced)]
            other = rng.choice(near if rng.random() < 0.8 else list(running))
            if other.place.shard != member.place.shard:
                member.heard[other.place.shard] = other.report()
            member.step()
        assert [old.name for old in replaced if old.is_confirmed] == []

    for member in current:
        member.restart()
    assert all(member.is_confirmed for member in settle(current))
