"""What a node says of itself is so: values of /metrics against what was done to real nodes."""

import asyncio
import contextlib
import os
import signal
import time
from pathlib import Path
from typing import Any

import pytest

from raftlock.admin.bootstrap import bootstrap
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.status import Status
from tests.e2e.conftest import Cluster
from tests.e2e.raw import RawClient
from tests.e2e.scrape import PATIENCE_S, scrape, settled
from tests.e2e.test_audit import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("metrics")]


def snapshot_sizes(folder: Path) -> set[int]:
    """Return the sizes of the snapshots that lie in a node's directory. One may go while it is looked at."""
    found: set[int] = set()
    for path in folder.rglob("*.snap*"):
        with contextlib.suppress(FileNotFoundError):
            found.add(path.stat().st_size)
    return found


def growth(before: dict[str, float], after: dict[str, float], prefix: str) -> dict[str, float]:
    """Return by how much series grew; what did not is left out."""
    return {
        name.removeprefix(prefix): value - before.get(name, 0)
        for name, value in after.items()
        if name.startswith(prefix) and value != before.get(name, 0)
    }


def sizes(cluster: Cluster) -> list[tuple[float, ...]]:
    """Return how many locks, waiters, sessions and logged leases each node counts."""
    names = ("locks", "waiters", "sessions", "logged_leases")
    return [
        tuple(found[f"raftlock_{name}"] for name in names)
        for found in (scrape(cluster.http(i)) for i in cluster.ids)
    ]


def work(client: RawClient) -> tuple[int, list[tuple[Any, ...]]]:
    """Do one of each kind. Return the session and the answers that a count depends on."""
    session = client.ask_until_final(Op.OPEN_SESSION, b"w" * 16, 300_000)[2]

    def acquire(slot: int, name: str, ttl_ms: int, wait_ms: int = 0) -> tuple[Any, ...]:
        return client.ask(Op.ACQUIRE, session, slot, 1, name, "o", ttl_ms, wait_ms, {"k": "v"})

    held = [acquire(slot, f"m:{slot}", 30_000) for slot in range(5)]
    logged = acquire(5, "m:logged", 600_000)
    refused = acquire(6, "m:0", 30_000)
    queued = acquire(7, "m:1", 30_000, 600_000)
    renewed = client.ask(Op.RENEW, [["m:0", held[0][3]], ["m:1", held[1][3]], ["m:9", 5]])
    released = client.ask(Op.RELEASE, "m:2", held[2][3])
    again = client.ask(Op.RELEASE, "m:2", held[2][3])
    client.ask(Op.CHECK, "m:0", held[0][3])
    client.ask(Op.GET, "m:0", False)
    client.ask(Op.LIST, ListBy.PREFIX, "m:", "", 10, False)
    client.ask(Op.KEEP_ALIVE, session)
    client.ask(Op.GET, "", False)
    return session, [*held, logged, refused, queued, renewed, released, again]


@pytest.mark.smoke
def test_metrics_match_the_operations_performed(cluster: Cluster) -> None:
    """Operations by kind and status, the table's size, batches, indexes, and the audit, on leader and followers."""
    leader = asyncio.run(cluster.leader())
    before = settled(cluster)
    with RawClient(cluster.endpoint(leader)) as client:
        _, answers = work(client)
        wait_for(lambda: sizes(cluster) == [(5, 1, 1, 1)] * 3, "nodes do not count what there is")
        # Without a logged lease the log stands still: its clock needs no entries.
        answers.append(client.ask(Op.RELEASE, "m:logged", answers[5][3]))
        after = settled(cluster)
    statuses = [Status(answer[0]) for answer in answers]

    assert statuses == [
        *[Status.OK] * 6, Status.HELD, Status.QUEUED, Status.OK, Status.OK, Status.NOT_HELD,
        Status.OK,
    ]  # fmt: skip
    operations = growth(before[leader], after[leader], "raftlock_operations_total")
    assert {name: count for name, count in operations.items() if "node_status" not in name} == {
        '{operation="open_session", status="ok"}': 1,
        '{operation="acquire", status="ok"}': 6,
        '{operation="acquire", status="held"}': 1,
        '{operation="acquire", status="queued"}': 1,
        '{operation="renew", status="ok"}': 2,
        '{operation="renew", status="not_held"}': 1,
        '{operation="release", status="ok"}': 2,
        '{operation="release", status="not_held"}': 1,
        '{operation="check", status="ok"}': 1,
        '{operation="get", status="ok"}': 1,
        '{operation="list", status="ok"}': 1,
        '{operation="keep_alive", status="ok"}': 1,
    }
    assert growth(before[leader], after[leader], "raftlock_refusals_total") == {
        '{reason="bad_request"}': 1
    }
    logged = 1 + 8 + 3
    batches = growth(before[leader], after[leader], "raftlock_batch_requests")
    assert batches["_sum"] >= logged
    entries = after[leader]["raftlock_applied_index"] - before[leader]["raftlock_applied_index"]
    for i in cluster.ids:
        grown = growth(before[i], after[i], "raftlock_")
        assert grown["entries_applied_total"] == grown["audit_entries_total"] == entries
        assert grown["audit_commands_total"] >= logged
        assert grown["wal_sync_duration_seconds_count"] >= 1
        assert grown["wal_written_bytes_total"] > 0
        assert after[i]["raftlock_audit_lag_entries"] == 0
    connections = growth(before[leader], after[leader], "raftlock_client_connections_total")
    assert set(connections) == {'{outcome="accepted"}'}


def test_follower_counts_forwarded_requests(cluster: Cluster) -> None:
    """Requests that came to a follower are counted there as sent on, and answered on the leader."""
    leader = asyncio.run(cluster.leader())
    follower = next(i for i in cluster.ids if i != leader)
    before = settled(cluster)
    with RawClient(cluster.endpoint(follower)) as client:
        for _ in range(7):
            assert client.ask_until_final(Op.GET, "nobody", False)[0] == Status.OK
    after = settled(cluster)

    get = 'raftlock_operations_total{operation="get", status="ok"}'
    assert after[follower]["raftlock_forwarded_requests_total"] >= 7
    assert after[leader][get] - before[leader].get(get, 0) == 7
    assert get not in after[follower]


def test_a_stall_and_the_election_that_it_costs_are_seen(cluster: Cluster) -> None:
    """A leader that is stopped for a second: its longest stall says so, and the others count an election."""
    leader = asyncio.run(cluster.leader())
    began = time.monotonic()
    before = {i: scrape(cluster.http(i)) for i in cluster.ids}
    os.kill(cluster.processes[leader].pid, signal.SIGSTOP)
    stopped = time.monotonic()
    asyncio.run(cluster.leader(other_than=leader))
    time.sleep(max(0.0, stopped + 1 - time.monotonic()))
    os.kill(cluster.processes[leader].pid, signal.SIGCONT)
    asyncio.run(cluster.leader())
    after = settled(cluster)
    watched_s = time.monotonic() - began

    stall = "raftlock_loop_longest_stall_seconds"
    assert 0.9 <= after[leader][stall] <= max(watched_s, before[leader][stall])
    won = sum(
        after[i]["raftlock_elections_total"] - before[i]["raftlock_elections_total"]
        for i in cluster.ids
    )
    assert won >= 1
    assert after[leader]["raftlock_step_downs_total"] >= 1
    assert len({found["raftlock_term"] for found in after.values()}) == 1
    roles = {i: found['raftlock_role{role="leader"}'] for i, found in after.items()}
    assert sorted(roles.values()) == [0, 0, 1]
    assert {found["raftlock_leader_id"] for found in after.values()} == {
        i for i, leads in roles.items() if leads
    }


def test_a_snapshot_is_timed_and_measured(tmp_path: Path) -> None:
    """A node that saves small snapshots: their number, time and size are there, and the size is the file's."""
    cluster = Cluster(tmp_path)
    cluster.environment[1] = {"RAFTLOCK_SNAPSHOT_LOG_SIZE": "4096"}
    try:
        cluster.start(1)
        bootstrap({1: cluster.peer(1)}, wait_s=60)
        with RawClient(cluster.endpoint(1)) as client:
            session = client.ask_until_final(Op.OPEN_SESSION, b"s" * 16, 300_000)[2]
            saved = 'raftlock_snapshots_total{outcome="saved"}'
            until = time.monotonic() + PATIENCE_S
            n = 0
            while (found := scrape(cluster.http(1)))[saved] < 2:
                assert found["raftlock_snapshot_duration_seconds_count"] == found[saved]
                assert time.monotonic() < until
                n += 1
                fields = (session, 0, n, f"s:{n}", "o", 30_000, 0, {"k": "x" * 900})
                token = client.ask_until_final(Op.ACQUIRE, *fields)[3]
                client.ask_until_final(Op.RELEASE, f"s:{n}", token)
        # One may be under way: it is counted when it is whole.
        size = "raftlock_snapshot_size_bytes"
        wait_for(
            lambda: scrape(cluster.http(1))[size] in snapshot_sizes(tmp_path / "node-1"),
            "no snapshot has the size that is counted",
        )
        found = scrape(cluster.http(1))
    finally:
        cluster.stop_all()

    assert found["raftlock_snapshot_duration_seconds_count"] == found[saved]
    assert found["raftlock_snapshot_duration_seconds_sum"] > 0
    assert found["raftlock_wal_size_bytes"] > 0
