"""What `status` and the page say about the access files that nodes and gateways have loaded."""

from dataclasses import MISSING, fields

import pytest

from raftlock.cli.shards.access import summary
from raftlock.client import NodeStatus
from raftlock.client.health import judge_access

REQUIRED = {one.name: one.type() for one in fields(NodeStatus) if one.default is MISSING}


def node(number, access, *gateways, **others):
    return NodeStatus(**{**REQUIRED, "id": number, **others}, access=access, gateways=gateways)


def warnings(*statuses):
    return [one.text for one in judge_access(statuses)]


def test_a_gateway_of_all_shards_counts_once():
    gateways = ("", "aa", False), ("edge:7420", "aa", False)
    statuses = [node(1, "aa", *gateways, shard=shard, shard_count=2) for shard in (0, 1)]
    lines, values = summary(statuses)

    assert lines == ["access file aa is loaded by all: 2 nodes and 3 gateways"]
    assert (values["access"]["same"], warnings(*statuses)) == (True, [])


@pytest.mark.parametrize(
    ("access", "named"),
    [
        ("bb", "bb"),
        ("", "none (or version 0.2.0)"),
        ("hidden", "one that does not give you the permission `members`"),
    ],
)
def test_the_node_that_differs_is_named(access, named):
    statuses = [node(1, access if n == 1 else "aa", shard=n, shard_count=3) for n in range(3)]

    assert warnings(*statuses) == [
        f"the access files differ: {named} on node 1 of shard 1; aa on the rest"
    ]
    assert summary(statuses)[1]["access"]["same"] is False


def test_without_the_permission_only_failed_reloads_are_known():
    statuses = [node(1, "hidden", ("", "hidden", True)), node(2, "hidden")]
    (warning,), (lines, values) = warnings(*statuses), summary(statuses)

    assert warning.startswith("the gateway of node 1 could not reload its access file")
    assert (values["access"]["same"], "needs a key" in lines[0]) == (None, True)


def test_nothing_is_said_without_access_files():
    assert (summary([node(1, "")]), warnings(node(1, ""), node(2, ""))) == (([], {}), [])
