"""The page of a node that has restarted alone, in a set of shards."""

import asyncio
import shutil

import aiohttp
import pytest

from raftlock.client import AsyncClient
from tests.e2e.node import wait_until
from tests.e2e.routed.conftest import Api, logs_of
from tests.e2e.shard_set import ShardSet

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


async def test_a_node_without_its_majority_shows_the_other_shards(tmp_path):
    """It has no snapshot, so only the other shards can tell its gateway that the set has formed."""
    shards = ShardSet(tmp_path, count=2, nodes=2)
    down, (lost, kept) = shards.shards[0], [shards.name_on(number) for number in (0, 1)]
    try:
        await asyncio.to_thread(shards.start_all)
        async with AsyncClient(shards.endpoints) as client:
            for name in (lost, kept):
                await client.acquire(name, ttl=600, renew=False, owner="keeper")
            for node_id in down.ids:
                down.kill(node_id)
            down.start(1)
            async with aiohttp.ClientSession() as session:
                page = Api(session, down.http(1))
                await asyncio.to_thread(wait_until, lambda: down.status(1))

                overview = await page.shown("2 shards 1 of 2 unavailable")
                await page.shown(f"{kept} Held keeper", "shard 0 are missing", view="locks")
                await page.shown("Held", "keeper", lock=kept)
                await page.shown("Unavailable node 1 has not loaded its locks yet", lock=lost)

                # The set does not list a new cluster at the same addresses, which must not adopt it.
                down.kill(1)
                for node_id in down.ids:
                    shutil.rmtree(down.folder / f"node-{node_id}")
                await asyncio.to_thread(down.start_all)
                await page.shown("Shard 0 this node Not granting", "has not joined", "not formed")

        assert "Locks held Not loaded yet" in overview
        assert "joined" not in overview
        assert "Traceback" not in logs_of(shards)
    finally:
        shards.stop_all()
