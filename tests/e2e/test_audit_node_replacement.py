"""The audit log outlives the nodes that wrote it."""

import asyncio
import shutil

import pytest

from raftlock.audit.segments.reader import Follower
from raftlock.audit.segments.verify import verify
from raftlock.client import Client
from tests.e2e.clock import clocked
from tests.e2e.node import events, log_of
from tests.e2e.test_audit import cli, directory, fill, wait_for
from tests.e2e.test_members import change, keeps_up

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("audit_moves"), pytest.mark.slow]


def test_replacing_every_node_keeps_the_whole_audit_log(tmp_path):
    with clocked(tmp_path, RAFTLOCK_SNAPSHOT_LOG_SIZE=str(4 << 20)) as clock:
        cluster = clock.cluster
        for owner in ("last-hour", "this-hour"):
            clock.hour()
            with Client(cluster.endpoints, owner=owner) as client:
                client.acquire("nightly", ttl=60).release()
        fill(cluster.endpoint(asyncio.run(cluster.leader())), 30)

        for node in cluster.ids:
            for each in cluster.ids:
                asyncio.run(keeps_up(cluster, each))
            asyncio.run(change(cluster, "remove", str(node)))
            cluster.kill(node)
            shutil.rmtree(cluster.folder / f"node-{node}")
            cluster.start(node)
            asyncio.run(change(cluster, "add", cluster.peer(node), "--promote"))

        for node in cluster.ids:
            files = directory(cluster, node)
            wait_for(
                lambda files=files: verify(files).segments > 1 and not verify(files).gaps,
                "fetching",
            )
            assert events(log_of(cluster, node), "snapshot_installed")
            indexes = [record.entry.index for record in Follower(files).poll()]
            assert indexes == list(range(1, len(indexes) + 1))
            shown = cli("history", "nightly", "--data", cluster.folder / f"node-{node}").stdout
            assert ("last-hour" in shown, "this-hour" in shown) == (True, True)
        # The leader stepped down first, since one of an earlier release would not have waited.
        assert (
            "transfer-leader" in cli("audit", "query", "--data", cluster.folder / "node-1").stdout
        )
