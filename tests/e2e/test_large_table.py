"""A table that is large enough for increments, on real processes and real files."""

import asyncio
import json
from pathlib import Path

from bench.leases import filled
from raftlock.client import AsyncClient
from raftlock.locks.changes import LARGE_FROM
from tests.e2e.conftest import Cluster


async def acquired(cluster: Cluster, count: int) -> dict[str, int]:
    """Take so many locks for an hour. Return their tokens by name."""
    fillers, _ = await filled(cluster.endpoint(await cluster.leader()), count, ttl_ms=3_600_000)
    for filler in fillers:
        filler.close()
    return dict(grant for filler in fillers for grant in filler.grants)


def ends_in_increments(cluster: Cluster, node_id: int) -> bool:
    """Return whether the last three snapshots of a node were increments."""
    whole_lines = (cluster.folder / f"node-{node_id}.log").read_text().split("\n")[:-1]
    saved = [json.loads(line) for line in whole_lines if '"snapshot_saved"' in line]
    return [one["written"] < one["size"] for one in saved[-3:]] == [True] * 3


async def test_all_nodes_come_back_from_their_increments(tmp_path: Path) -> None:
    """After kill -9 of all, what was granted is held under its token, and what was ended is not."""
    cluster = Cluster(tmp_path)
    for node_id in cluster.ids:
        cluster.environment[node_id] = {"RAFTLOCK_SNAPSHOT_LOG_SIZE": str(32 << 10)}
    try:
        await asyncio.to_thread(cluster.start_all)
        held = await acquired(cluster, LARGE_FROM)
        async with AsyncClient(cluster.endpoints) as client:
            while not all(ends_in_increments(cluster, node_id) for node_id in cluster.ids):
                oldest = next(iter(held))
                await client.force_release(oldest, held.pop(oldest), reason="test", now=True)
                held |= await acquired(cluster, 200)

        cluster.stop_all()
        for node_id in cluster.ids:
            cluster.start(node_id)
        await cluster.leader()

        async with AsyncClient(cluster.endpoints) as client:
            found = {lock.resource: lock.token for lock in await client.list()}
    finally:
        cluster.stop_all()

    assert found.items() ^ held.items() == set()
