"""The checks of a chaos run on a set of shards."""

import json

import pytest

from chaos import shards
from chaos.checks import all_checks
from chaos.raw import STRAY
from chaos.report import Fault
from chaos.workloads import exclusive, nested, streams
from chaos.workloads.base import Records
from chaos.workloads.streams import Scope, Seen
from raftlock_wire.shards import shard_of
from tests.unit.chaos.test_chaos import event
from tests.verification.linearizability import operations

ZERO, ONE = (exclusive.name_on(number, 2) for number in range(2))


def acquire(name, ms, token=0, *, status="OK", process="w"):
    kind = "ok" if token else "fail"
    return [
        event(process, "invoke", "acquire", ms, name),
        event(process, kind, "acquire", ms + 1, status=status, token=token),
    ]


@pytest.mark.parametrize("count", [2, 3])
def test_the_workloads_reach_every_shard_and_nest_across_two(count):
    assert {shard_of(name, count) for name in exclusive.NAMES} == set(range(count))
    assert shard_of(nested.APART, count) != shard_of(nested.NAMES[0], count)


@pytest.mark.parametrize(("second", "passes"), [(ONE, True), (f"{{{ZERO}}}:other", False)])
@pytest.mark.parametrize("token", [4, 5])
def test_tokens_must_grow_only_within_a_shard(tmp_path, second, passes, token):
    events = [*acquire(ZERO, 0, 5), *acquire(second, 10, token), *acquire(f"{{{ONE}}}:", 20, 9)]

    checks, _ = all_checks(events, tmp_path, node_problems=[], afterwards=[], faults=1, shards=2)

    assert (checks[0].name, checks[0].passed) == ("linearizable", passes)


@pytest.mark.parametrize(("shard", "passes"), [(1, True), (0, False)])
def test_a_watch_is_compared_only_with_those_of_its_shard(tmp_path, shard, passes):
    for number, (on, name) in enumerate([(0, ZERO), (shard, (f"{{{ZERO}}}:", ONE)[shard])]):
        lines = [Scope(None, "", on, 2), Seen("reset"), Seen("synced", 1, 0)]
        lines.append(Seen("granted", 2, 1, name, 5))
        text = "".join(json.dumps(line) + "\n" for line in lines)
        (tmp_path / f"watch-{number}.jsonl").write_text(text)

    assert (streams.judge(Records([], [], tmp_path, 2)).problems == []) is passes


@pytest.mark.parametrize(
    ("refusals", "last", "problem"),
    [
        (10, {"status": "BAD_REQUEST"}, ""),
        (10, {"token": 5}, "another shard served"),
        (10, {"status": "TIMEOUT"}, "another shard served"),
        (0, {"status": "BAD_REQUEST"}, "undecided: only 1 ref"),
    ],
)
def test_request_to_the_wrong_shard_must_be_refused(refusals, last, problem):
    answers = [*[{"status": "BAD_REQUEST"}] * refusals, last]
    events = [
        one
        for at, told in enumerate(answers)
        for one in acquire(ZERO, 10 * at, process=f"w0.{STRAY}0", **told)
    ]

    _, foreign = shards.checks(operations(events), [])

    assert [found[: len(problem)] for found in foreign.problems] == ([problem] if problem else [])


def test_problems_during_an_outage_fail_the_run():
    outages = [shards.Outage(Fault("down", "", 0, 1), found) for found in ([], ["no grant"])]

    alone, _ = shards.checks([], outages)

    assert (alone.name, alone.problems) == (shards.ALONE, ["no grant"])
