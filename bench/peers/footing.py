"""The same footing for every system: it is measured after a warm-up, and its clients talk to its leader.

On two cores ZooKeeper does a tenth of its rate in its first seconds, and a follower that forwards takes time from the leader.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable, Iterator
from itertools import cycle, islice
from typing import Any, cast

import uvloop

from bench.peers.base import WARM_UP_S, Peer, Replicated, Running, alone
from bench.throughput import WORKLOADS

SETTLE_S = 60.0
POLL_S = 0.05
SHORT_LOAD_S = 1.0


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


def unmeasured(peer: Peer, seen: dict[str, Any]) -> None:
    """Take the result of work that is in no figure. Print its refusals; raise RuntimeError for a token out of order."""
    if errors := seen.get("errors"):
        print(f"{peer.name}, warming up: errors {errors}")
    if wrong := seen.get("token_errors"):
        raise RuntimeError(f"{peer.name}, warming up: {wrong} tokens out of order")


@contextlib.contextmanager
def warmed(peer: Peer, *, at_most_s: float = math.inf) -> Iterator[Running]:
    """Run a system `alone`, and give it after its `warm_up_s` of short loads, of each shape in turn.

    One long load would not do: when its clients leave and others come, a JVM compiles again for 20 s.
    """
    loads = math.ceil(min(peer.warm_up_s, at_most_s) / (WARM_UP_S + SHORT_LOAD_S))
    with alone(peer) as running:
        for shape in islice(cycle(WORKLOADS.values()), loads):
            unmeasured(peer, uvloop.run(closed_loop(peer, running, shape, SHORT_LOAD_S)))
        yield running


async def rehearsed(peer: Peer, work: Callable[[], Awaitable[dict[str, Any]]]) -> dict[str, Any]:
    """Return the result of some work, after the system's `rehearsals` of it."""
    for _ in range(peer.rehearsals):
        unmeasured(peer, await work())
    return await work()
