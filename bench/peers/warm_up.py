"""Equal conditions for every system: fresh servers, a warm-up, and clients that talk to the leader.

On two cores ZooKeeper reaches only a tenth of its rate in its first seconds, and a follower that
forwards requests takes CPU time from the leader.
"""

import asyncio
import contextlib
import math
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import cycle, islice
from pathlib import Path

import uvloop

from bench.harness.servers import LOOPBACK, Place, Running
from bench.harness.timeouts import within
from bench.loads.closed_loop import WARM_UP_S, WORKLOADS, Result, Shape
from bench.peers.base import Peer, Replicated

SETTLE_S = 60.0
POLL_S = 0.05
SHORT_LOAD_S = 1.0


@contextlib.contextmanager
def fresh_servers(peer: Peer, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
    """Run a system on an empty temporary directory."""
    with (
        tempfile.TemporaryDirectory(prefix=f"raftlock-peers-{peer.name}-") as folder,
        peer.running(Path(folder), places) as running,
    ):
        yield running


async def leader_of(peer: Peer, running: Running) -> str:
    """Wait until all nodes answer and exactly one leads, and return its address."""
    if not isinstance(peer, Replicated):
        return running.addresses[0]
    async with within(SETTLE_S, f"all {peer.name} nodes to be up"):
        while True:
            roles = await asyncio.gather(*map(peer.role, running.addresses))
            if None not in roles and roles.count(True) == 1:
                return running.addresses[roles.index(True)]
            await asyncio.sleep(POLL_S)


async def closed_loop(peer: Peer, running: Running, shape: Shape, seconds: float) -> Result:
    return await peer.measure(await leader_of(peer, running), shape, seconds)


def unmeasured(peer: Peer, result: Result) -> None:
    """Check a warm-up result: print its errors, and raise RuntimeError for tokens out of order."""
    if errors := result.get("errors"):
        print(f"{peer.name}, during warm-up: errors {errors}")
    if wrong := result.get("token_errors"):
        raise RuntimeError(f"{peer.name}, during warm-up: {wrong} tokens out of order")


@contextlib.contextmanager
def warmed_up(peer: Peer, *, at_most_s: float = math.inf) -> Iterator[Running]:
    """Run fresh servers, after `warm_up_s` of short loads that cycle through all workloads.

    One long load is not enough: when new clients replace its own, a JVM recompiles for 20 s.
    """
    loads = math.ceil(min(peer.warm_up_s, at_most_s) / (WARM_UP_S + SHORT_LOAD_S))
    with fresh_servers(peer) as running:
        for shape in islice(cycle(WORKLOADS.values()), loads):
            unmeasured(peer, uvloop.run(closed_loop(peer, running, shape, SHORT_LOAD_S)))
        yield running


async def rehearsed(peer: Peer, work: Callable[[], Awaitable[Result]]) -> Result:
    """Return the result of `work`, after the system's unmeasured rehearsals of it."""
    for _ in range(peer.rehearsals):
        unmeasured(peer, await work())
    return await work()
