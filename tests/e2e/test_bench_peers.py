"""The benchmark's drivers on real servers. Peers that are not installed are skipped."""

import asyncio
from collections.abc import Iterator
from functools import partial

import pytest

from bench.comparison import turnover
from bench.harness.servers import Refused, Running
from bench.loads.turnover import HeldLocks
from bench.loads.waiters import Waiter, connected
from bench.peers.base import Peer
from bench.peers.raftlock import Raftlock
from bench.peers.selection import PEERS
from bench.peers.tables import TABLES
from bench.peers.warm_up import closed_loop, fresh_servers, leader_of

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("bench peers"), pytest.mark.slow]
type System = tuple[Peer, Running]


@pytest.fixture(scope="module", params=["raftlock", "etcd", "redis", "zookeeper"])
def system(request: pytest.FixtureRequest) -> Iterator[System]:
    peer = {**PEERS, "raftlock": Raftlock}[request.param]()
    if why := peer.missing():
        pytest.skip(why)
    with fresh_servers(peer) as running:
        yield peer, running


async def test_the_closed_loop_acquires_and_releases_without_errors(system: System) -> None:
    """A release that freed nothing would make the slot's next acquire fail."""
    result = await closed_loop(*system, (2, 4), 1.0)

    assert (result["operations_per_second"] > 0, result["errors"]) == (True, {})


async def test_waiters_hold_the_lock_one_at_a_time(system: System) -> None:
    steps: list[str] = []

    async def hold(waiter: Waiter) -> None:
        await waiter.lock()
        steps.append("in")
        await asyncio.sleep(0.05)
        steps.append("out")
        await waiter.unlock()

    async with connected(partial(system[0].waiters, await leader_of(*system)), 3) as waiters:
        await asyncio.gather(*map(hold, waiters))

    assert steps == ["in", "out"] * 3


@pytest.mark.parametrize("name", TABLES)
def test_a_table_holds_what_the_turnover_believes_and_refuses_the_rest(name: str) -> None:
    async def check(running: Running) -> None:
        async with TABLES[name](await leader_of(peer, running), 2) as tables:
            await turnover.fill(tables, held)
            tally, _ = await turnover.turn_over(tables, held, 1.0)
            assert (bool(tally.latencies), tally.statuses) == (True, {})
            assert await tables[0].count() == len(held)

            token = await tables[0].acquire("one")
            with pytest.raises(Refused):
                await tables[1].acquire("one")
            await tables[1].release("one", token)
            with pytest.raises(Refused):
                await tables[0].release("one", token)

    peer, held = PEERS[name](), HeldLocks(2_500, ttl_s=60)
    if why := peer.missing():
        pytest.skip(why)
    with fresh_servers(peer) as running:
        asyncio.run(check(running))
