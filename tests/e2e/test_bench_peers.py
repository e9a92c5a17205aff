"""What the comparison takes for a lock on other systems is one, on their real servers. Those not installed are skipped."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
import redis.asyncio

from bench.compare import PEERS
from bench.contest import connected
from bench.peers.base import Running, Waiter, alone
from bench.peers.calls import Refused, callers
from bench.peers.footing import leader_first
from bench.peers.many_leases import Leases
from bench.peers.raftlock import Raftlock

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("bench peers")]
type System = tuple[Any, Running]
LOOK_S = 0.05


@pytest.fixture(scope="module")
def systems() -> Iterator[tuple[ExitStack, dict[str, System]]]:
    """Give what keeps the systems that were started, for all tests."""
    with ExitStack() as stack:
        yield stack, {}


@pytest.fixture
def system(name: str, systems: tuple[ExitStack, dict[str, System]]) -> System:
    """Return a peer, and its servers."""
    stack, started = systems
    if name not in started:
        peer = {**PEERS, "raftlock": Raftlock}[name]()
        if why := peer.missing():
            pytest.skip(why)
        started[name] = peer, stack.enter_context(alone(peer))
    return started[name]


async def follower_and_leader(system: System) -> list[str]:
    """Return these two addresses, once all nodes know one leader."""
    leader, follower, _ = await leader_first(*system)
    return [follower, leader]


@pytest.mark.parametrize("name", ["etcd", "zookeeper"])
async def test_an_acquire_excludes_others_until_its_release(system: System) -> None:
    """A follower's linearizable read shows each step at once."""
    lock = os.urandom(4).hex()
    async with callers(system[0], await follower_and_leader(system), 2) as (other, holder):
        grant = await holder.acquire(lock)
        held = await other.is_held(lock, stale=False)
        with pytest.raises(Refused):
            await other.acquire(lock)
        await holder.release(lock, grant)

        assert (held, await other.is_held(lock, stale=False)) == (True, False)
        assert await other.acquire(lock) > 0


@pytest.mark.parametrize("name", ["etcd"])
async def test_a_release_of_an_earlier_grant_frees_nothing(system: System) -> None:
    """The revision is a fencing token, as the table of what differs says."""
    lock = os.urandom(4).hex()
    async with callers(system[0], await follower_and_leader(system), 1) as (caller,):
        first = await caller.acquire(lock)
        await caller.release(lock, first)
        second = await caller.acquire(lock)
        with pytest.raises(Refused):
            await caller.release(lock, first)

        assert (second > first, await caller.is_held(lock, stale=False)) == (True, True)


@pytest.mark.parametrize("name", ["zookeeper"])
async def test_a_closed_session_leaves_no_node(system: System) -> None:
    """Else the nodes of one measurement would end during the next."""
    lock, addresses = os.urandom(4).hex(), await follower_and_leader(system)
    async with callers(system[0], addresses, 1) as (other,):
        async with callers(system[0], addresses, 1) as (holder,):
            await holder.acquire(lock)

        assert not await other.is_held(lock, stale=False)


async def renewed_and_left(leases: Leases) -> tuple[int, int]:
    """Take three long leases, which nobody else gets, and five short ones. Renew all when these have ended."""
    try:
        await leases.take(range(3), 600)
        await leases.take(range(3, 8), 2)
        with pytest.raises(Refused):
            await leases.take(range(1), 600)
        while await leases.count() > 3:
            await asyncio.sleep(LOOK_S)
        return await leases.renew(range(8)), await leases.count()
    finally:
        await leases.close()


@pytest.mark.parametrize("name", ["etcd", "redis", "zookeeper"])
async def test_leases_end_each_by_itself_and_only_those_left_are_renewed(system: System) -> None:
    """A renewal brings none back."""
    peer, running = system

    assert await renewed_and_left(await peer.leases(running.addresses[0])) == (3, 3)


async def held_in_turn(waiters: list[Waiter]) -> list[str]:
    """Let each hold the lock for a moment. Return their steps in and out."""
    steps: list[str] = []

    async def hold(waiter: Waiter) -> None:
        await waiter.lock()
        steps.append("in")
        await asyncio.sleep(LOOK_S)
        steps.append("out")
        await waiter.unlock()

    await asyncio.gather(*map(hold, waiters))
    return steps


@pytest.mark.parametrize("name", ["raftlock", "etcd", "zookeeper", "redis"])
async def test_those_who_wait_for_one_lock_have_it_one_at_a_time(system: System) -> None:
    """Else handovers a second would count something that is no lock."""
    leader, *_ = await leader_first(*system)
    async with connected(system[0], leader, 3) as waiters:
        assert await held_in_turn(waiters) == ["in", "out"] * 3


@pytest.mark.parametrize(("name", "log"), [("redis", "yes"), ("redis_memory", "no")])
async def test_redis_syncs_before_each_answer_where_the_table_says_so(
    system: System, log: str
) -> None:
    """By the server's own word."""
    host, _, port = system[1].addresses[0].rpartition(":")
    async with redis.asyncio.Redis(host=host, port=int(port)) as client:
        said = await client.config_get("append*")

    assert (said["appendonly"], said["appendfsync"]) == (log, "always")
