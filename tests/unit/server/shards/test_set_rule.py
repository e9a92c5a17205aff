"""How sets form and change (S3): the rule's commands, applied to real tables."""

import random

import pytest

from raftlock.locks import LockTable, Placement
from raftlock.server.shards.rule import Report, decide, why_stop
from raftlock_wire.limits import TTL_MS_MAX
from raftlock_wire.requests import ReplaceShard, SetShards, Shard, ShardGenesis

COUNT = 3
HOUR_US = 3_600_000_000


class Member:
    """A cluster whose log is its table. Each entry is an hour after the last."""

    def __init__(self, name, number, *, count=COUNT, wait_ms=None):
        self.name = self.address = name
        self.table, self.heard = LockTable(), {}
        self.apply(ShardGenesis(0, 1, 60_000, number, count))
        if wait_ms is not None:
            self.table.placement = Placement(number, count, wait_ms)

    @property
    def place(self):
        return self.table.placement

    def apply(self, command):
        index = self.table.applied_index + 1
        now_us = index * HOUR_US
        return self.table.apply(index, now_us, now_us, [("", "", command)]).answers[0][0]

    def report(self):
        return Report(True, self.place, Shard(self.name, 0, 0, (self.address,), (self.address,)))

    def step(self):
        step = decide(self.report(), self.heard)
        if isinstance(step, SetShards):
            self.apply(step)
        return step


def settle(members):
    for _ in range(4):
        for member in members:
            member.heard = {n: m.report() for n, m in enumerate(members) if m is not member}
            member.step()
    return members


def formed():
    return settle([Member(name, number) for number, name in enumerate("abc")])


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


def test_an_empty_cluster_beside_recovered_ones_waits_for_the_longest_lease():
    members = [Member("a", 0, wait_ms=5_000), Member("b", 1), Member("c", 2, wait_ms=5_000)]
    for member in members:
        member.heard = {n: m.report() for n, m in enumerate(members) if m is not member}
        member.step()

    assert [m.table.refuses_ms for m in members] == [5_000, TTL_MS_MAX, 5_000]


@pytest.mark.parametrize("wrong", [Placement(2, COUNT), Placement(1, 4), None])
def test_no_set_forms_with_a_cluster_that_expects_another_place(wrong):
    first, second, third = (Member(name, number) for number, name in enumerate("abc"))
    second.table.placement = wrong
    first.heard = {1: second.report(), 2: third.report()}

    assert first.step().why == "misconfigured"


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
