"""Two of three disks are gone for good: `raftlock recover` begins a new cluster with the third."""

import json
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftlock.client import AsyncClient, Unavailable
from tests.e2e.conftest import Cluster
from tests.e2e.test_audit import wait_for
from tests.e2e.test_members import change

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("members")]


def recover(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run the command."""
    command = [sys.executable, "-m", "raftlock.cli.main", "recover", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)


def new_lives(data: Path) -> list[dict[str, Any]]:
    """Return the records of new lives in a node's audit."""
    asked = ("audit", "query", "--data", str(data), "--operation", "new_life", "--format", "json")
    done = subprocess.run(
        [sys.executable, "-m", "raftlock.cli.main", *asked],
        capture_output=True, text=True, check=False, timeout=60,
    )  # fmt: skip
    return list(json.loads(done.stdout or "[]"))


@pytest.mark.slow
async def test_recover_creates_a_cluster_from_the_surviving_disk(cluster: Cluster) -> None:
    """No old lock is held in it, none is granted while an old holder may believe in his, and all tokens are new."""
    async with AsyncClient(cluster.endpoints) as client:
        old = await client.acquire("order:1", ttl=10)
    leader = await cluster.leader()
    other = 1 + leader % 3
    left, spare = cluster.folder / f"node-{leader}", cluster.folder / f"node-{other}"
    busy = recover("--from", left, "--data-dir", cluster.folder / "new")
    for node_id in cluster.ids:
        cluster.kill(node_id)
    shutil.rmtree(spare)
    cluster.ids = (leader,)
    lives = []
    for number, flag in enumerate((("--longest-ttl", "10m"), ("--accept-overlap",))):
        before = cluster.folder / f"life-{number}"
        shutil.move(left, before)
        done = recover("--from", before, "--data-dir", left, *flag, "--json")
        lives.append(json.loads(done.stdout))
        cluster.start(leader)
        await cluster.leader()
        if number == 0:
            async with AsyncClient(cluster.endpoints, request_timeout=1) as client:
                with pytest.raises(Unavailable, match="restore"):
                    await client.acquire("order:1", ttl=10)
                assert not await client.check("order:1", old.token)
            assert cluster.get(leader, "/readyz")[0] == 503
            assert "raftlock_recovery_wait_seconds 0.0" not in cluster.get(leader, "/metrics")[1]
            cluster.kill(leader)
    async with AsyncClient(cluster.endpoints) as client:
        new = await client.acquire("order:1", ttl=10)
        assert cluster.get(leader, "/readyz")[0] == 200
        assert "raftlock_recovery_wait_seconds 0.0" in cluster.get(leader, "/metrics")[1]
        cluster.start(other)
        await change(cluster, "add", cluster.peer(other), "--promote")
        members = await client.members()
    again = recover("--from", before, "--data-dir", left)
    wait_for(lambda: new_lives(left), "the audit does not show the new life")

    assert (busy.returncode, "another process has" in busy.stderr) == (1, True), busy.stderr
    assert [life["refuses_for_s"] for life in lives] == [600.0, 0.0]
    assert "--accept-overlap" in new_lives(left)[0]["reason"]
    assert new.token > lives[1]["token_floor"] > lives[0]["token_floor"] > old.token
    assert members.cluster_id == lives[1]["cluster_id"] != lives[0]["cluster_id"]
    assert {m.node_id for m in members.members if m.voter} == {leader, other}
    assert (again.returncode, "is not empty" in again.stderr) == (2, True), again.stderr


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (("--old-stopped-at", "2999-01-01"), "is in the future"),
        (("--peer", "here"), "--peer: 'here' is not host:port"),
        (("--longest-ttl", "25h"), "25h is too long: use 0 to 24h"),
    ],
)
def test_a_wrong_flag_is_named(tmp_path: Path, arguments: tuple[str, ...], problem: str) -> None:
    """Before anything is read or written."""
    done = recover("--from", tmp_path, "--data-dir", tmp_path / "new", *arguments)

    assert (done.returncode, problem in done.stderr, list(tmp_path.iterdir())) == (2, True, [])


@pytest.mark.parametrize(("holds", "problem"), [([], "it is empty"), (["photo"], "contains photo")])
def test_recover_refuses_a_non_node_directory(
    tmp_path: Path, holds: list[str], problem: str
) -> None:
    """And nothing is made."""
    for name in holds:
        (tmp_path / name).touch()
    done = recover("--from", tmp_path, "--data-dir", tmp_path / "new")

    assert (done.returncode, problem in done.stderr) == (1, True), done.stderr
    assert [path.name for path in tmp_path.iterdir()] == holds


def test_recover_accepts_a_target_with_only_lost_and_found(tmp_path: Path) -> None:
    """A new file system has a `lost+found`: the node may begin there, and so may this."""
    new = tmp_path / "new"
    for folder in (tmp_path / "old", new / "lost+found"):
        folder.mkdir(parents=True)
    done = recover("--from", tmp_path / "old", "--data-dir", new)

    assert (done.returncode, "old: it is empty" in done.stderr) == (1, True), done.stderr
