"""A node with default audit settings on a disk far smaller than `audit_size`, with and without a store."""

import asyncio
import base64
import json
import random
import struct
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgpack
import pytest

from raftlock.audit.segments.reader import Directory
from raftlock.audit.segments.verify import verify
from raftlock.audit.sources.beginning import beginning_of_directory
from raftlock.cli.times import shown
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.e2e.conftest import Cluster
from tests.e2e.node import events, log_of, wait_until
from tests.e2e.raw import RawClient
from tests.e2e.scrape import becomes, scrape, settled
from tests.e2e.test_audit import cli
from tests.e2e.test_full_disks import on_small_disks

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("full_disks"), pytest.mark.slow]

DISK_MIB = 224
PER_FRAME = 500
FRAMES = 2 * DISK_MIB + 50
"""A frame has half a MiB that cannot be compressed: together they are more than the disk holds."""


def one_node(folder: Path) -> Cluster:
    """Return a cluster of one node that is not started yet."""
    cluster = Cluster(folder)
    cluster.ids, cluster.segment_size = (1,), 16 << 20
    return cluster


def refusals(client: RawClient, session: int) -> Iterator[set[str]]:
    """Send frames of acquires of a lock that is held. Yield for each why any were refused before the log."""
    rng = random.Random(1)
    for n in range(2, FRAMES + 2):
        requests = [
            (Op.ACQUIRE, 10_000 + slot, session, slot, n, "held", "o", 30_000, 0, {"k": noise(rng)})
            for slot in range(1, PER_FRAME + 1)
        ]
        payload = msgpack.packb(requests)
        client.send_bytes(struct.pack(">I", len(payload)) + payload)
        answers: list[tuple[Any, ...]] = []
        while len(answers) < PER_FRAME:
            frame = client.frame()
            assert frame is not None
            answers += frame[1:]
        yield {answer[4] for answer in answers if answer[1] == Status.OVERLOADED}


def noise(rng: random.Random) -> str:
    """Return 1,000 random characters."""
    return base64.b64encode(rng.randbytes(750)).decode()


def hold(client: RawClient) -> tuple[int, int]:
    """Take a lock whose renewals go through the log. Return the session and the token."""
    session = client.ask_until_final(Op.OPEN_SESSION, b"d" * 16, 300_000)[2]
    token = client.ask_until_final(Op.ACQUIRE, session, 0, 1, "held", "o", 600_000, 0, None)[3]
    return session, token


def says_where_records_begin(cluster: Cluster, directory: Directory) -> bool:
    """Return whether the metric, HTTP, `status` and `history` all name the oldest record on the disk."""
    beginning = beginning_of_directory(directory)
    assert beginning is not None
    with urllib.request.urlopen(f"{cluster.http(1)}/api/v1/audit?limit=1", timeout=20) as response:
        oldest = json.load(response)["oldest"]
    metric_s = scrape(cluster.http(1))["raftlock_audit_oldest_record_timestamp_seconds"]
    asked = ("--endpoints", cluster.endpoint(1))
    return (
        (oldest["index"], metric_s)
        == (beginning.entry_index, pytest.approx(beginning.time.timestamp(), abs=0.001))
        and shown(beginning.time) in cli("status", *asked).stdout
        and shown(beginning.time) in cli("history", "unknown", *asked).stderr
    )


def test_without_a_store_old_segments_make_room_and_no_acquire_is_refused(tmp_path: Path) -> None:
    """The log never finds the disk full, and what is left of the audit has no gap, and the node says where that begins."""
    with on_small_disks(one_node(tmp_path), size_mib=DISK_MIB) as cluster:
        with RawClient(cluster.endpoint(asyncio.run(cluster.leader()))) as client:
            reasons = set().union(*refusals(client, hold(client)[0]))
        settled(cluster)
        directory = Directory(tmp_path / "node-1" / "audit")
        wait_until(lambda: says_where_records_begin(cluster, directory))
        report = verify(directory)

    assert (reasons, events(log_of(cluster, 1), "disk_full")) == (set(), [])
    assert (report.first > 1, report.gaps) == (True, [])


def test_with_a_store_that_is_away_nothing_is_deleted_and_only_acquires_wait(
    tmp_path: Path,
) -> None:
    """Unshipped segments outgrow `audit_size` until the disk is short. Holders go on, and room ends the refusal."""
    cluster = one_node(tmp_path)
    (tmp_path / "store").write_text("not a directory")
    cluster.environment[1] = {
        "RAFTLOCK_AUDIT_TIER": (tmp_path / "store" / "audit").as_uri(),
        "RAFTLOCK_AUDIT_SIZE": str(1 << 20),
    }
    with (
        on_small_disks(cluster, size_mib=DISK_MIB),
        RawClient(cluster.endpoint(asyncio.run(cluster.leader()))) as client,
    ):
        session, token = hold(client)
        reasons = next(filter(None, refusals(client, session)))
        renewed = client.ask_until_final(Op.RENEW, [["held", token]])
        released = client.ask_until_final(Op.RELEASE, "held", token)
        report = verify(Directory(tmp_path / "node-1" / "audit"))
        subprocess.run(["mount", "-o", "remount,size=1g", tmp_path / "node-1"], check=True)
        becomes(cluster.http(1), "raftlock_audit_full", 0)
        again = client.ask_until_final(Op.ACQUIRE, session, 0, 2, "held", "o", 30_000, 0, None)

    assert (reasons, events(log_of(cluster, 1), "disk_full")) == ({"audit"}, [])
    assert (renewed[2][0][0], released[0], again[0]) == (Status.OK, Status.OK, Status.OK)
    assert (report.first, report.gaps, report.segments > 0) == (1, [], True)
