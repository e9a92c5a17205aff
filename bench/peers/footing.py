"""The same footing for every system: it is measured after a warm-up, and its clients talk to its leader.

On two cores ZooKeeper does a tenth of its rate in its first seconds, and a follower that forwards takes time from the leader.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Iterator
from typing import Any, cast

import uvloop

from bench.peers.base import Peer, Replicated, Running, alone
from bench.throughput import WORKLOADS

SETTLE_S = 60.0
POLL_S = 0.05


async def leader_of(system: Replicated, running: Running) -> int:
    """Wait until all nodes answer and one leads. Return its number; raise TimeoutError after SETTLE_S."""
    until = time.monotonic() + SETTLE_S
    while time.monotonic() < until:
        roles = await system.roles(running)
        if None not in roles and roles.count(True) == 1:
            return roles.index(True)
        await asyncio.sleep(POLL_S)
    raise TimeoutError(f"the nodes of {system.name} were not all up within {SETTLE_S:g} s")


async def leader_first(peer: Peer, running: Running) -> list[str]:
    """Return the addresses of all nodes, the leader's first. A single node leads."""
    addresses = running.addresses
    leader = await leader_of(cast("Replicated", peer), running) if len(addresses) > 1 else 0
    return addresses[leader:] + addresses[:leader]


async def closed_loop(
    peer: Peer, running: Running, shape: tuple[int, int], seconds: float
) -> dict[str, Any]:
    """Measure the node that leads now. `shape` is the connections, and the requests in flight on each."""
    leader, *_ = await leader_first(peer, running)
    connections, depth = shape
    return await peer.measure(leader, connections=connections, depth=depth, seconds=seconds)


@contextlib.contextmanager
def warmed(peer: Peer, *, at_most_s: float = math.inf) -> Iterator[Running]:
    """Run a system `alone`, and give it after its `warm_up_s` of pipelined load."""
    with alone(peer) as running:
        uvloop.run(
            closed_loop(peer, running, WORKLOADS["pipelined"], min(peer.warm_up_s, at_most_s))
        )
        yield running
