"""How sets form and change (S3): the rule's commands, applied to real tables."""

import random
from itertools import product

import pytest

from raftlock.locks import LockTable, Placement
from raftlock.server.shards.rule import decide, why_stop
from raftlock_wire.limits import TTL_MS_MAX
from raftlock_wire.requests import ReplaceShard, SetShards, Shard
from tests.unit.server.shards.kit import COUNT, Member, formed, settle


def test_new_clusters_form_one_set_without_a_wait():
    members = formed()

    assert len({(m.place.set_id, m.place.shards) for m in members}) == 1
    assert [(m.place.serves, m.table.refuses_ms, m.step()) for m in members] == [
        (True, 0, None)
    ] * 3


@pytest.mark.parametrize("lost", range(COUNT))
def test_a_cluster_that_lost_its_data_does_not_rejoin_by_itself(lost):
    members = formed()
    members[lost] = Member("empty", lost)

    settle(members)

    assert (members[lost].place.serves, members[lost].step().why) == (False, "set_exists")


@pytest.mark.parametrize(("wait_ms", "waits_ms"), [(None, TTL_MS_MAX), (5_000, 5_000), (0, 0)])
def test_a_replacement_waits_from_the_time_that_it_joins(wait_ms, waits_ms):
    members = formed()
    old, new = members[0], Member("new", 0, wait_ms=wait_ms)
    members[0] = new
    members[2].apply(ReplaceShard(1, 0, "a", "new", "lost"))
    new.heard = {2: members[2].report()}

    new.step()

    assert (new.table.refuses_ms, new.table.token) == (waits_ms, new.table.wall_us)
    settle(members)
    assert {m.place.shards[0] for m in members} == {Shard("new", 1, 1, ("new",), ("new",))}
    old.heard = {1: members[1].report()}
    old.step()
    assert not old.place.serves
    assert "cluster new has replaced" in why_stop(old.place, Placement(0, COUNT))


def mixes(count):
    """Return each way for the clusters to be empty (None), or recovered with or without a wait."""
    return product(*([None, 0, 5_000 + number] for number in range(count)))


@pytest.mark.parametrize("count", [2, 3, 4])
def test_every_mix_of_recovered_and_empty_clusters_waits_for_its_predecessors(count):
    rng = random.Random(count)
    for waits in mixes(count):
        members = [Member(f"c{n}", n, count=count, wait_ms=ms) for n, ms in enumerate(waits)]
        joined = {}
        while len(joined) < count:
            member, other = rng.sample(members, 2)
            member.heard[other.place.shard] = other.report()
            knew_all = len(member.heard) == count - 1
            is_first = not any(one.place.set_id for one in members)
            member.step()
            table = member.table
            if member.place.serves and member not in joined:
                assert not is_first or (member is members[0] and knew_all)
                joined[member] = table.refuses_ms, table.token == table.wall_us

        # If any cluster was recovered, the service is older than this set, and so is every name.
        is_new = set(waits) == {None}
        expected = [
            (0, False) if is_new else (TTL_MS_MAX if ms is None else ms, True) for ms in waits
        ]
        assert [joined[member] for member in members] == expected, waits
        assert len({member.place.set_id for member in members}) == 1
        generations = [int(ms is None and not is_new) for ms in waits]
        assert [shard.generation for shard in members[0].place.shards] == generations


@pytest.mark.parametrize(("count", "other_count"), list(product([2, 3, 4], repeat=2)))
def test_another_set_changes_nothing_in_a_shard_or_in_a_new_cluster(count, other_count):
    strangers = formed(other_count, "wxyz")
    strangers[0].apply(ReplaceShard(1, 1, "x", "newer", "lost"))
    for number, heard_as, stranger in product(range(count), range(count), strangers):
        for member in (formed(count)[number], Member("new", number, count=count)):
            before = member.place
            member.restart()
            member.heard = {heard_as: stranger.report()} if heard_as != number else {}

            member.step()

            assert (member.place, member.is_confirmed) == (before, False)


@pytest.mark.parametrize("count", [2, 3, 4])
def test_no_mix_of_new_clusters_forms_a_set_beside_a_shard_of_an_old_one(count):
    for survivor, waits in product(range(count), mixes(count - 1)):
        numbers = [number for number in range(count) if number != survivor]
        new = [
            Member(f"c{n}", n, count=count, wait_ms=ms)
            for n, ms in zip(numbers, waits, strict=True)
        ]

        settle([*new, formed(count)[survivor]])

        assert {(one.place.set_id, one.step().why) for one in new} == {("", "set_exists")}


@pytest.mark.parametrize("count", [2, 3, 4])
def test_no_set_forms_with_a_cluster_that_expects_another_place(count):
    places = [None, *(Placement(shard, of) for of in range(2, 6) for shard in range(of))]
    for number, place in product(range(1, count), places):
        first, *others = (Member(f"c{n}", n, count=count) for n in range(count))
        others[number - 1].table.placement = place
        first.heard = {n: other.report() for n, other in enumerate(others, 1)}

        step = first.step()

        assert (
            first.place.serves if place == Placement(number, count) else step.why == "misconfigured"
        )


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ((0, "a", "x"), "shard"),
        ((3, "b", "x"), "shard"),
        ((1, "z", "x"), "changed"),
        ((1, "b", "c"), "in_use"),
    ],
)
def test_a_wrong_replacement_is_refused(fields, cause):
    first = formed()[0]
    before = first.place

    answer = first.apply(ReplaceShard(1, *fields, "why"))

    assert (answer.cause, first.place) == (cause, before)


def test_a_snapshot_keeps_the_place():
    table = formed()[1].table
    loader, stream = LockTable.loader(), table.begin_snapshot()
    while (chunk := stream.next_chunk()) is not None:
        if chunk:
            loader.feed(chunk)

    assert loader.finish().placement == table.placement


@pytest.mark.parametrize("seed", range(40))
def test_shards_agree_after_moves_and_replacements_whatever_is_delayed(seed):
    """Reports and commands arrive late, twice and out of order. A cluster that nobody asked for never serves."""
    rng = random.Random(seed)
    members, strangers = formed(), [Member(f"stranger-{n}", n) for n in range(COUNT)]
    reports = [[member.report()] for member in members]
    commands = []
    for turn in range(60):
        number, other = rng.sample(range(COUNT), 2)
        member = rng.choice([members[number], strangers[number]])
        if rng.random() < 0.1:
            member.address = f"moved-{turn}"
        elif rng.random() < 0.1:
            # As `raftlock shards replace` does, the last replacement has waited until every shard had it.
            settle(members)
            reports = [
                [report for report in old if report.placement.set_id] + [new.report()]
                for old, new in zip(reports, members, strict=True)
            ]
            for stranger in strangers:
                stranger.heard.clear()
            members[other].apply(
                ReplaceShard(1, number, members[number].name, f"new-{turn}", "lost")
            )
            members[number] = Member(f"new-{turn}", number)
        member.heard[other] = rng.choice(reports[other])
        if isinstance(step := decide(member.report(), member.heard), SetShards):
            commands.append((member, step))
        if commands:
            target, command = rng.choice(commands)
            target.apply(command)
        reports[number].append(members[number].report())

    settle(members)

    assert not any(stranger.place.serves for stranger in strangers)
    for member in members:
        listed = [(shard.cluster_id, shard.client_addresses) for shard in member.place.shards]
        assert (member.place.serves, listed) == (True, [(m.name, (m.address,)) for m in members])
