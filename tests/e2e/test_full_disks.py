"""Nodes whose disks are full: what is refused, what goes on, and how they start."""

import asyncio
import contextlib
import itertools
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.e2e.conftest import Cluster
from tests.e2e.node import events, log_of, wait_until
from tests.e2e.raw import RawClient
from tests.e2e.scrape import becomes, scrape

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("full_disks"), pytest.mark.slow]


@contextlib.contextmanager
def on_small_disks(cluster: Cluster, *, size_mib: int) -> Iterator[Cluster]:
    """Run a cluster whose nodes have a disk of this size each."""
    if os.geteuid() != 0:
        pytest.skip("mounting a small tmpfs needs root")
    folders = [cluster.folder / f"node-{i}" for i in cluster.ids]
    mounted: list[Path] = []
    try:
        for folder in folders:
            folder.mkdir()
            done = subprocess.run(
                ["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs", str(folder)],
                capture_output=True,
                check=False,
            )
            if done.returncode:
                pytest.skip(f"tmpfs cannot be mounted here: {done.stderr.decode().strip()}")
            mounted.append(folder)
        cluster.start_all()
        yield cluster
    finally:
        cluster.stop_all()
        for folder in mounted:
            subprocess.run(["umount", str(folder)], check=False)


@pytest.fixture
def small_disks(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes with a disk of 24 MiB each, and a log that soon wants its next segment."""
    cluster = Cluster(tmp_path)
    cluster.segment_size = 1 << 20
    with on_small_disks(cluster, size_mib=24):
        yield cluster


def fill(folder: Path) -> Path:
    """Use up the room of a disk. Return the file that does it."""
    filler = folder / "filler"
    with filler.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while file.write(bytes(64 << 10)):
            pass
    return filler


def acquire_until(
    client: RawClient, session: int, enough: Callable[[tuple[int, str]], bool]
) -> tuple[int, str]:
    """Acquire and release locks with 1 KiB of metadata until (status, reason) of an acquire is enough. Return it."""
    metadata = {"k": "x" * 1_000}
    for n in itertools.count(2):
        answer = client.ask(Op.ACQUIRE, session, 1, n, f"full:{n}", "o", 600_000, 0, metadata)
        got = (int(answer[0]), str(answer[3]) if answer[0] == Status.OVERLOADED else "")
        if enough(got):
            break
        if answer[0] == Status.OK:
            client.ask_until_final(Op.RELEASE, f"full:{n}", answer[3])
    return got


def test_a_full_disk_refuses_new_locks_and_keeps_the_old(small_disks: Cluster) -> None:
    """All disks full: acquire is OVERLOADED for reason disk; renew, release and get go on; freed room heals it."""
    cluster = small_disks
    with RawClient(cluster.endpoint(asyncio.run(cluster.leader()))) as client:
        session = client.ask_until_final(Op.OPEN_SESSION, b"d" * 16, 300_000)[2]
        # Leases of the logged class: their renewals need the disk.
        held = [
            client.ask_until_final(Op.ACQUIRE, session, slot, 1, name, "o", 600_000, 0, None)[3]
            for slot, name in ((10, "renewed"), (11, "released"))
        ]
        fillers = [fill(cluster.folder / f"node-{i}") for i in cluster.ids]
        acquire_until(client, session, lambda got: got == (Status.OVERLOADED, "disk"))
        renewed = client.ask_until_final(Op.RENEW, [["renewed", held[0]]])
        released = client.ask_until_final(Op.RELEASE, "released", held[1])
        shown = client.ask_until_final(Op.GET, "renewed", False)
        full = [scrape(cluster.http(i)) for i in cluster.ids]
        for filler in fillers:
            filler.unlink()
        acquire_until(client, session, lambda got: got == (Status.OK, ""))

    assert (renewed[2][0][0], released[0], shown[0]) == (Status.OK, Status.OK, Status.OK)
    assert sum(node['raftlock_refusals_total{reason="disk"}'] for node in full) >= 1
    assert min(node["raftlock_wal_room"] for node in full) == 0
    for node_id in cluster.ids:
        becomes(cluster.http(node_id), "raftlock_wal_room", 1)
    assert {i: p.poll() for i, p in cluster.processes.items()} == {1: None, 2: None, 3: None}
    for name in ("disk_full", "disk_has_room"):
        assert any(events(log_of(cluster, i), name) for i in cluster.ids)


def test_a_cluster_starts_again_on_full_disks(small_disks: Cluster) -> None:
    """All disks full to the last block, and all nodes killed: they start, and who held a lock renews it."""
    cluster = small_disks
    with RawClient(cluster.endpoint(asyncio.run(cluster.leader()))) as client:
        session = client.ask_until_final(Op.OPEN_SESSION, b"s" * 16, 300_000)[2]
        held = client.ask_until_final(Op.ACQUIRE, session, 10, 1, "held", "o", 600_000, 0, None)[3]
        for i in cluster.ids:
            fill(cluster.folder / f"node-{i}")
        acquire_until(client, session, lambda got: got == (Status.OVERLOADED, "disk"))
        # The nodes group the same entries into other records, so a follower may not have begun its spare segment yet.
        # That one would have room after a start. Renewals are all that still grows its log.
        while any(scrape(cluster.http(i))["raftlock_wal_room"] for i in cluster.ids):
            assert client.ask_until_final(Op.RENEW, [["held", held]])[2][0][0] == Status.OK
    for i in cluster.ids:
        cluster.kill(i)
    for i in cluster.ids:
        fill(cluster.folder / f"node-{i}")
        cluster.start(i)
    with RawClient(cluster.endpoint(asyncio.run(cluster.leader()))) as client:
        renewed = client.ask_until_final(Op.RENEW, [["held", held]])

    assert renewed[2][0][0] == Status.OK
    for i in cluster.ids:
        becomes(cluster.http(i), "raftlock_wal_room", 0)


def test_a_full_disk_of_the_leader_costs_no_service(small_disks: Cluster) -> None:
    """The leader's disk alone is full: it hands over, and locks are granted by another node."""
    cluster = small_disks
    leader = asyncio.run(cluster.leader())
    other = next(i for i in cluster.ids if i != leader)
    fill(cluster.folder / f"node-{leader}")
    with RawClient(cluster.endpoint(other)) as client:
        session = client.ask_until_final(Op.OPEN_SESSION, b"l" * 16, 300_000)[2]
        acquire_until(client, session, lambda _: bool(events(log_of(cluster, leader), "disk_full")))
        wait_until(lambda: events(log_of(cluster, leader), "stepped_down"))
        after = client.ask_until_final(Op.ACQUIRE, session, 2, 1, "after", "o", 10_000, 0, None)
        metrics = scrape(cluster.http(leader))

    assert after[0] == Status.OK
    # It has no room yet, so it was another one that granted this. (A busy machine may have had elections of its own.)
    assert metrics["raftlock_wal_room"] == 0
    assert metrics["raftlock_step_downs_total"] >= 1
