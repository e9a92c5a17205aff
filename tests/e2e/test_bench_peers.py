"""The benchmark's drivers on real servers. Peers that are not installed are skipped."""

import asyncio
from collections.abc import Iterator
from functools import partial

import pytest

from bench.harness.servers import Running
from bench.loads.waiters import Waiter, connected
from bench.peers.base import Peer
from bench.peers.raftlock import Raftlock
from bench.peers.selection import PEERS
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
