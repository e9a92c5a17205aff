"""The workloads of `bench.singles` on the peers, each of them alone.

A peer that has no such thing as the workload is about is left out, with the reason.
"""

import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

import uvloop

from bench import goals, latency
from bench.open_loop import OpenTally
from bench.peers import calls, many_leases
from bench.peers.base import Peer, Running, alone
from bench.peers.calls import Called, Refused
from bench.peers.footing import leader_first, rehearsed, warmed
from bench.peers.many_leases import OTHERS_CONNECTIONS, OTHERS_RATE, Leases, Leasing
from bench.peers.pysyncobj import PySyncObj
from bench.peers.redis import Redis
from bench.peers.redis_open import open_loop_on_redis

CONNECTIONS = 8
OPEN_S = 60.0
FILL_S = 20.0
RENEW_S = 10.0
READ_DEPTH, READ_S = 32, 5.0
type Result = dict[str, Any]


async def _open_loop(
    peer: Peer, running: Running, rate: float, connections: int, seconds: float, tally: OpenTally
) -> None:
    leader, *_ = await leader_first(peer, running)
    if isinstance(peer, Redis):
        await open_loop_on_redis(
            leader, rate=rate, connections=connections, seconds=seconds, tally=tally
        )
        return
    async with calls.callers(cast("Called", peer), [leader], connections) as opened:
        await calls.open_loop_of_calls(opened, rate=rate, seconds=seconds, tally=tally)


async def _open(peer: Peer, running: Running) -> Result:
    tally, rate = OpenTally(), goals.OPEN_RATE
    if isinstance(peer, PySyncObj):
        return await peer.inside("open_loop", rate=rate, connections=CONNECTIONS, seconds=OPEN_S)
    await _open_loop(peer, running, rate, CONNECTIONS, latency.WARM_UP_S + OPEN_S, tally)
    return latency.figures(tally, rate=rate, connections=CONNECTIONS, seconds=OPEN_S)


@contextlib.asynccontextmanager
async def _leases(peer: Peer, running: Running) -> AsyncIterator[list[Leases]]:
    leader, *_ = await leader_first(peer, running)
    async with contextlib.AsyncExitStack() as stack:
        opened = []
        for _ in range(many_leases.AT_ONCE):
            opened.append(await cast("Leasing", peer).leases(leader))
            stack.push_async_callback(opened[-1].close)
        yield opened


async def _renew(peer: Peer, running: Running) -> Result:
    if isinstance(peer, PySyncObj):
        return await peer.with_many_leases(
            "renew", most=goals.LEASES, fill_s=FILL_S, seconds=RENEW_S
        )
    async with _leases(peer, running) as opened:
        return await many_leases.renew(opened, most=goals.LEASES, fill_s=FILL_S, seconds=RENEW_S)


async def _expiry(peer: Peer, running: Running) -> Result:
    if isinstance(peer, PySyncObj):
        return await peer.with_many_leases("expiry", most=goals.LEASES, fill_s=FILL_S)
    others = partial(_open_loop, peer, running, OTHERS_RATE, OTHERS_CONNECTIONS)
    async with _leases(peer, running) as opened:
        return await many_leases.expiry(opened, others, most=goals.LEASES, fill_s=FILL_S)


async def _followers(peer: Peer, running: Running) -> Result:
    return await rehearsed(peer, partial(_reads, peer, running))


async def _reads(peer: Peer, running: Running) -> Result:
    leader, *others = await leader_first(peer, running)
    async with (
        calls.callers(cast("Called", peer), [leader], 1) as (holder,),
        calls.callers(cast("Called", peer), others, CONNECTIONS) as readers,
    ):
        return await calls.reads(holder, readers, depth=READ_DEPTH, seconds=READ_S)


@dataclass(frozen=True, slots=True)
class Workload:
    """How one workload is measured on a peer."""

    measure: Callable[[Peer, Running], Coroutine[Any, Any, Result]]
    needs: tuple[str, ...]
    """A peer with none of these methods is left out."""
    lacking: str
    start: Callable[[Peer], contextlib.AbstractContextManager[Running]] = alone
    """The open loop has a warm-up of its own. A mass expiry counts all locks, so none may be there before."""


NO_LEASES = "its locks have no leases of their own"
WORKLOADS = {
    "open_67000": Workload(_open, ("caller", "leases", "inside"), "it has no client"),
    "renew": Workload(_renew, ("leases", "inside"), NO_LEASES, warmed),
    "expiry": Workload(_expiry, ("leases", "inside"), NO_LEASES),
    "followers": Workload(
        _followers, ("caller",), "it has no followers that clients could ask", warmed
    ),
}


def measure(name: str, peer: Peer) -> Result:
    """Return a peer's result of a workload, or under `left_out` why it has none."""
    workload = WORKLOADS[name]
    if not any(hasattr(peer, method) for method in workload.needs):
        return {"left_out": workload.lacking}
    with workload.start(peer) as running:
        try:
            return uvloop.run(workload.measure(peer, running))
        except Refused as why:
            return {"left_out": f"it refused: {why}"}
