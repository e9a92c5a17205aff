"""`raftlock top`: what it prints, and how it merges shards."""

import json

import pytest
from msgspec import to_builtins

from raftlock.client.top import merge
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from raftlock_wire.top import Group, Ranking, Rankings
from tests.unit.cli.test_command_line import raftlock
from tests.unit.client.fake_node import FakeNode


def shard(*groups, is_complete=True, sampled=False):
    ranking = Ranking(
        groups=groups, is_complete=is_complete, sampled=[sampled, False, False], floor=400 * sampled
    )
    return Rankings(id=0, age_ms=0, rankings=[ranking] * 3)


def group(name, locks, rate=0, limit=None):
    return Group(
        name=name, locks=locks, waiters=0, sessions=1, rate=rate, limits=[limit, *[None] * 3]
    )


class Node(FakeNode):
    is_old = False

    def answer(self, request):
        if request[0] != Op.TOP:
            return super().answer(request)
        if self.is_old:
            return (int(Status.BAD_REQUEST), False, "code", "66 is not a known request")
        counted = shard(group("", 3), group("svc\x1b", 2_000, limit=2_500), sampled=True)
        is_first = len(self.seen(Op.TOP)) <= 1
        return (int(Status.OK), True, 7_100, [] if is_first else to_builtins(counted.rankings))

    def top(self, *flags):
        return raftlock("top", "--endpoints", self.endpoint, "--timeout", "1m", *flags)


@pytest.fixture
def node():
    node = Node()
    yield node
    node.close()


def test_it_waits_for_the_count_and_marks_estimates(node):
    assert node.top("--by", "principal").stdout.splitlines() == [
        "PRINCIPAL     LOCKS  WAITERS  SESSIONS  REQUESTS/S  QUOTA",
        "svc\\x1b      ~2,000        0         1           0  ~80% of 2,500 locks",
        "(anonymous)      ~3        0         1           0",
        "",
        "~ marks an estimate. The sample may miss rows with fewer than about 400 locks."
        " The count began 7 s ago.",
    ]
    first = json.loads(node.top("--json").stdout)["owner"][0]
    assert (first["locks"], first["estimated"]) == (2_000, ["locks"])


def test_old_node_is_named_as_the_cause(node):
    node.is_old = True
    result = node.top()
    assert (result.exit_code, "too old" in result.stderr) == (1, True)


def test_merge_adds_shards_and_marks_what_one_may_have_left_out():
    results = {
        0: shard(group("a", 90, limit=100), group("b", 5)),
        1: shard(group("a", 10, limit=100), is_complete=False),
        2: "no leader",
    }
    report = merge(results, "principal")

    shown = [(row.name, str(row.figures["locks"]), row.quota) for row in report.tables["principal"]]
    assert shown == [("a", "100", "90% of 100 locks"), ("b", "~5", "")]
    assert report.missing == {2: "no leader"}


def test_busiest_group_is_shown_although_it_holds_nothing():
    groups = [group(f"g{n}", n + 1) for n in range(20)]
    rows = merge({0: shard(*groups, group("flood", 0, rate=900))}, None).tables["owner"]
    assert [row.name for row in rows] == [*(f"g{n}" for n in range(19, 10, -1)), "flood"]
