"""What a node lacks of its audit is fetched from the others, on real processes."""

import asyncio
import contextlib
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftlock.audit.segments.verify import verify
from raftlock.replica import handshake
from raftlock_wire.ids import NodeId
from tests.e2e.clock import WallClock, clocked
from tests.e2e.conftest import Cluster
from tests.e2e.node import events, log_of
from tests.e2e.raw import RawClient
from tests.e2e.strangers import send_frame
from tests.e2e.test_audit import cli, directory, fill, segments, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("gaps_filled"), pytest.mark.slow]


FRAMES = 30
"""More than the log that is kept behind a snapshot."""


@pytest.fixture
def clock(tmp_path: Path) -> Iterator[WallClock]:
    """The clock of three nodes that serve."""
    with clocked(tmp_path, RAFTLOCK_SNAPSHOT_LOG_SIZE=str(4 << 20)) as clock:
        yield clock


def test_a_gap_is_filled_from_the_other_nodes(clock: WallClock) -> None:
    """The segments are the same bytes as on the others, verify finds no gap, and a stranger gets no part."""
    cluster = clock.cluster
    leader = asyncio.run(cluster.leader())
    away = next(i for i in cluster.ids if i != leader)
    cluster.kill(away)
    fill(cluster.endpoint(leader), FRAMES // 2)
    clock.hour()
    fill(cluster.endpoint(leader), FRAMES // 2)
    # The first one ended when the version was raised.
    wait_for(lambda: len(segments(cluster, leader)) == 2, "a segment")

    cluster.start(away)
    wait_for(lambda: events(log_of(cluster, away), "snapshot_installed"), "a snapshot")
    clock.hour()
    fill(cluster.endpoint(asyncio.run(cluster.leader())), 1)
    wait_for(lambda: events(log_of(cluster, away), "audit_gap"), "a gap")
    wait_for(lambda: segments(cluster, away) == segments(cluster, leader), "the gap")

    report = verify(directory(cluster, away))
    assert (report.damages, report.gaps, report.first) == ([], [], 1)
    said = cli("audit", "verify", "--json", "--data", cluster.folder / f"node-{away}")
    assert json.loads(said.stdout)["gaps"] == []
    assert _stranger(cluster, leader) is None


def _stranger(cluster: Cluster, node_id: int) -> object:
    ask = handshake.AuditAsk(NodeId(9), "9" * 32, NodeId(node_id), "c", 0, 1, 0)
    with RawClient(cluster.peer(node_id), hello=False) as caller:
        send_frame(caller, handshake.encode(ask))
        with contextlib.suppress(ConnectionResetError):
            return caller.frame()
    return None
