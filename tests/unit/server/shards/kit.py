"""Clusters that follow the rule of a set, with real tables and no network."""

from raftlock.locks import LockTable, Placement
from raftlock.server.shards.rule import Confirm, Report, decide
from raftlock_wire.requests import SetShards, Shard, ShardGenesis

COUNT = 3
HOUR_US = 3_600_000_000


class Member:
    """A cluster whose log is its table. Each entry is an hour after the last."""

    def __init__(self, name, number, *, count=COUNT, wait_ms=None):
        self.name = self.address = name
        self.table = LockTable()
        self.restart()
        self.apply(ShardGenesis(0, 1, 60_000, number, count))
        if wait_ms is not None:
            self.table.placement = Placement(number, count, wait_ms)

    def restart(self):
        self.heard, self.is_confirmed = {}, False

    @property
    def place(self):
        return self.table.placement

    def apply(self, command):
        index = self.table.applied_index + 1
        now_us = index * HOUR_US
        return self.table.apply(index, now_us, now_us, [("", "", command)]).answers[0][0]

    def report(self):
        cluster = Shard(self.name, 0, 0, (self.address,), (self.address,))
        return Report(True, self.place, cluster, self.is_confirmed)

    def step(self):
        step = decide(self.report(), self.heard)
        if isinstance(step, SetShards):
            before = self.place
            self.apply(step)
            assert self.place != before, "a command that changes nothing would be proposed for ever"
        self.is_confirmed |= isinstance(step, Confirm)
        return step


def settle(members):
    for _ in range(5):
        for member in members:
            member.heard = {m.place.shard: m.report() for m in members if m is not member}
            member.step()
    return members


def formed(count=COUNT, names="abcde"):
    return settle([Member(name, n, count=count) for n, name in enumerate(names[:count])])
