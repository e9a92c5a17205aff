"""Real nodes whose data directories have lost something: none of them passes for healthy."""

import asyncio
import json
import shutil
import signal
import subprocess
import sys

import pytest

from raftlock.client import AsyncClient
from raftlock.client.async_client import fetch_status
from tests.e2e.conftest import Cluster
from tests.e2e.node import events, log_of, wait_until
from tests.e2e.test_members import change
from tests.e2e.test_recover import recover

pytestmark = pytest.mark.e2e


def stop(cluster: Cluster, node_id: int) -> None:
    """Stop a node in good order."""
    cluster.signal(node_id, signal.SIGTERM)
    cluster.processes[node_id].wait()


def why_it_ends(cluster: Cluster, node_id: int) -> str:
    """Start a node, wait for it to fail, and return its message."""
    cluster.start(node_id)
    wait_until(lambda: cluster.processes[node_id].poll() is not None)
    assert cluster.processes[node_id].poll() == 1
    assert "Traceback" not in log_of(cluster, node_id)
    return events(log_of(cluster, node_id), "failed")[-1]["why"]


def copy(cluster: Cluster, node_id: int) -> None:
    """Keep a copy of a stopped node's directory."""
    shutil.copytree(cluster.folder / f"node-{node_id}", cluster.folder / f"copy-{node_id}")


def roll_back(cluster: Cluster, node_id: int) -> None:
    """Put the copy in its place."""
    shutil.rmtree(cluster.folder / f"node-{node_id}")
    shutil.move(cluster.folder / f"copy-{node_id}", cluster.folder / f"node-{node_id}")


async def work(cluster: Cluster, prefix: str, count: int) -> None:
    """Take some locks, and wait until the leader has had every running node's answer."""
    async with AsyncClient(cluster.endpoints, request_timeout=60) as client:
        for number in range(count):
            await client.acquire(f"{prefix}:{number}", ttl=30, renew=False)
        running = {i for i in cluster.ids if cluster.processes[i].poll() is None}
        while any(m.behind for m in (await client.members()).members if m.node_id in running):
            await asyncio.sleep(0.02)


def status(cluster: Cluster) -> dict:
    """Return what `raftlock status --json` prints."""
    command = ["status", "--json", "--endpoints", ",".join(cluster.endpoints)]
    done = subprocess.run(
        [sys.executable, "-m", "raftlock.cli.main", *command], capture_output=True, check=False
    )
    return json.loads(done.stdout)


async def test_a_node_without_its_log_does_not_start(cluster: Cluster) -> None:
    """The message names the file and the remedy."""
    await work(cluster, "a", 1)
    cluster.kill(2)
    for segment in (cluster.folder / "node-2").glob("wal-*.log"):
        segment.unlink()

    why = why_it_ends(cluster, 2)

    assert "wal-0000000000000001.log" in why
    assert "raftlock members remove 2" in why


@pytest.mark.slow
async def test_a_follower_on_an_older_copy_halts_and_is_replaced(cluster: Cluster) -> None:
    """The leader reports it in its log, its status and a metric; the remedy in the message works."""
    leader = await cluster.leader()
    old = 1 + leader % 3
    await work(cluster, "a", 1)
    stop(cluster, old)
    copy(cluster, old)
    cluster.start(old)
    await work(cluster, "b", 5)
    stop(cluster, old)
    roll_back(cluster, old)

    why = why_it_ends(cluster, old)
    again = why_it_ends(cluster, old)
    warnings = status(cluster)["warnings"]
    metrics = cluster.get(leader, "/metrics")[1]
    await change(cluster, "remove", str(old))
    shutil.rmtree(cluster.folder / f"node-{old}")
    cluster.start(old)
    await change(cluster, "add", cluster.peer(old), "--promote")

    assert "is an older copy" in why
    assert f"raftlock members remove {old}" in why
    assert again == why
    assert [e["member"] for e in events(log_of(cluster, leader), "member_rolled_back")] == [old]
    assert f'raftlock_member_rolled_back{{peer="{old}"}} 1.0' in metrics
    assert "one more failure would stop the cluster" in warnings[0]
    assert f"node {old} has lost log entries" in warnings[1]
    wait_until(lambda: status(cluster)["warnings"] == [])


@pytest.mark.slow
async def test_the_intact_node_halts_beside_two_older_copies(cluster: Cluster) -> None:
    """It keeps its log, and `raftlock recover` begins a new cluster from it."""
    await work(cluster, "a", 1)
    for node_id in cluster.ids:
        cluster.kill(node_id)
        copy(cluster, node_id)
    for node_id in cluster.ids:
        cluster.start(node_id)
    await work(cluster, "lost", 5)
    before = await fetch_status(cluster.endpoint(await cluster.leader()), timeout=60)
    await asyncio.to_thread(
        wait_until, lambda: (now := cluster.status(3)) and now.commit_index >= before.commit_index
    )
    # These go first: a leader that is stopped beside them hands over, and its term rises.
    for node_id in (1, 2):
        cluster.kill(node_id)
        roll_back(cluster, node_id)
    intact = await fetch_status(cluster.endpoint(3), timeout=60)
    stop(cluster, 3)
    for node_id in (1, 2):
        cluster.start(node_id)
    # In an earlier term their leader would be deposed by the intact node.
    while (
        await fetch_status(cluster.endpoint(leader := await cluster.leader()), timeout=60)
    ).term < intact.term:
        cluster.kill(leader)
        cluster.start(leader)
    await work(cluster, "other", 8)
    data = cluster.folder / "node-3"
    log = {path.name: path.read_bytes() for path in data.glob("wal-*.log")}

    why = why_it_ends(cluster, 3)

    assert "contradicts this node's committed history" in why
    assert "raftlock recover" in why
    assert {path.name: path.read_bytes() for path in data.glob("wal-*.log")} == log
    done = recover("--from", data, "--data-dir", cluster.folder / "new", "--json")
    assert json.loads(done.stdout)["index"] > before.commit_index
