"""`raftlock shorten-wait` on a recovered cluster."""

import asyncio
import json
import shutil

import pytest

from raftlock.client import Client
from tests.e2e.conftest import Cluster
from tests.e2e.test_audit import wait_for
from tests.e2e.test_cli import CommandLine
from tests.e2e.test_recover import recover

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("members"), pytest.mark.slow]


def test_an_operator_shortens_the_wait_and_the_audit_says_why(cluster: Cluster) -> None:
    """It takes a reason, and cannot make the wait longer again."""
    with Client(cluster.endpoints) as client:
        client.acquire("order:1", ttl=10)
    left = asyncio.run(cluster.leader())
    for node_id in cluster.ids:
        cluster.kill(node_id)
    cluster.ids = (left,)
    data, old = cluster.folder / f"node-{left}", cluster.folder / "old"
    shutil.move(data, old)
    recover("--from", old, "--data-dir", data).check_returncode()
    cluster.start(left)
    asyncio.run(cluster.leader())
    raftlock = CommandLine(cluster)

    unexplained = raftlock("shorten-wait", "--to", "0")
    shorter = raftlock("shorten-wait", "--to", "1h", "--reason", "no ttl is above 1h")
    longer = raftlock.json("shorten-wait", "--to", "2h", "--reason", "to be safe")[1]
    over = raftlock("shorten-wait", "--to", "0", "--reason", "all clients are stopped")
    granted = raftlock("acquire", "order:1", "--ttl", "1m")

    def records() -> list[tuple[int, str]]:
        asked = ("audit", "query", "--operation", "shorten_recovery_wait", "--format", "json")
        return [(row["wait_ms"], row["reason"]) for row in json.loads(raftlock(*asked)[1] or "[]")]

    wait_for(lambda: len(records()) == 3, "the audit lacks a record")
    assert (unexplained[0], shorter[:2]) == (2, (0, "the cluster grants locks in 3600 s\n"))
    assert 0 < longer["refuses_for_s"] <= 3_600
    assert (over[:2], granted[0]) == ((0, "the cluster grants locks now\n"), 0)
    assert records() == [
        (3_600_000, "no ttl is above 1h"),
        (7_200_000, "to be safe"),
        (0, "all clients are stopped"),
    ]
