"""The workloads of `bench.singles` on the peers, each of them alone, and one table a workload with raftlock's row above theirs.

A peer that has no such thing as the workload is about is left out, with the reason.
"""

import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, cast

import uvloop

from bench import goals, latency
from bench.open_loop import OpenTally
from bench.peers import calls, many_leases
from bench.peers.base import Peer, Running, alone
from bench.peers.calls import Called, Refused
from bench.peers.many_leases import Leases, Leasing
from bench.peers.redis import Redis
from bench.peers.redis_open import open_loop_on_redis
from bench.ratios import OURS
from bench.report import table

CONNECTIONS = 8
OPEN_S = 60.0
FILL_S = 20.0
RENEW_S = 10.0
OTHERS_RATE, OTHERS_CONNECTIONS = 1_000.0, 4
READ_DEPTH, READ_S = 32, 5.0
Result = dict[str, Any]


async def _open_loop(
    peer: Peer, running: Running, rate: float, connections: int, seconds: float, tally: OpenTally
) -> None:
    if isinstance(peer, Redis):
        await open_loop_on_redis(
            running.addresses[0], rate=rate, connections=connections, seconds=seconds, tally=tally
        )
        return
    async with calls.callers(cast("Called", peer), running.addresses, connections) as opened:
        await calls.open_loop_of_calls(opened, rate=rate, seconds=seconds, tally=tally)


async def _open(peer: Peer, running: Running) -> Result:
    tally, rate = OpenTally(), goals.OPEN_RATE
    await _open_loop(peer, running, rate, CONNECTIONS, latency.WARM_UP_S + OPEN_S, tally)
    return latency.figures(tally, rate=rate, connections=CONNECTIONS, seconds=OPEN_S)


async def _leader_first(peer: Peer, running: Running) -> list[str]:
    if len(running.addresses) == 1:
        return running.addresses
    leads = dict(zip(running.addresses, await cast("Called", peer).roles(running), strict=True))
    return sorted(leads, key=lambda address: not leads[address])


@contextlib.asynccontextmanager
async def _leases(peer: Peer, running: Running) -> AsyncIterator[list[Leases]]:
    leader, *_ = await _leader_first(peer, running)
    async with contextlib.AsyncExitStack() as stack:
        opened = []
        for _ in range(many_leases.AT_ONCE):
            opened.append(await cast("Leasing", peer).leases(leader))
            stack.push_async_callback(opened[-1].close)
        yield opened


async def _renew(peer: Peer, running: Running) -> Result:
    async with _leases(peer, running) as opened:
        return await many_leases.renew(opened, most=goals.LEASES, fill_s=FILL_S, seconds=RENEW_S)


async def _expiry(peer: Peer, running: Running) -> Result:
    async def others(seconds: float, tally: OpenTally) -> None:
        await _open_loop(peer, running, OTHERS_RATE, OTHERS_CONNECTIONS, seconds, tally)

    async with _leases(peer, running) as opened:
        return await many_leases.expiry(opened, others, most=goals.LEASES, fill_s=FILL_S)


async def _followers(peer: Peer, running: Running) -> Result:
    leader, *others = await _leader_first(peer, running)
    async with (
        calls.callers(cast("Called", peer), [leader], 1) as (holder,),
        calls.callers(cast("Called", peer), others, CONNECTIONS) as readers,
    ):
        return await calls.reads(holder, readers, depth=READ_DEPTH, seconds=READ_S)


def _open_row(one: Result) -> tuple[Any, ...]:
    if one["overflowed"]:
        return (None, None, None, "given up: the rate is beyond it")
    return (one["operations_per_second"], one["p50_ms"], one["p99_ms"], one["errors"])


def _renew_row(one: Result) -> tuple[Any, ...]:
    return (one["leases"], one["renewals_per_second"], one.get("generator_cores"), one["errors"])


def _expiry_row(one: Result) -> tuple[Any, ...]:
    others = one["others_meanwhile"]
    late = one["last_late_ms"], one.get("left")
    return (one["leases"], *late, others["p50_ms"], others["p99_ms"], one["errors"])


def _followers_row(one: Result) -> tuple[Any, ...]:
    kinds = one["linearizable"], one["stale"]
    errors = {why: n for kind in kinds for why, n in kind.get("errors", kind.get("statuses")).items()}  # fmt: skip
    return (*(kind["operations_per_second"] for kind in kinds), errors)


@dataclass(frozen=True, slots=True)
class Workload:
    """How one workload is measured on a peer, and shown."""

    measure: Callable[[Peer, Running], Coroutine[Any, Any, Result]]
    needs: tuple[str, ...]
    """A peer with none of these methods is left out."""
    lacking: str
    heads: tuple[str, ...]
    row: Callable[[Result], tuple[Any, ...]]


NO_LEASES = "its locks have no leases of their own"
WORKLOADS = {
    "open_67000": Workload(_open, ("caller", "leases"), "it has no client: its load is inside a node", ("answered/s", "p50 ms", "p99 ms", "errors"), _open_row),
    "renew": Workload(_renew, ("leases",), NO_LEASES, ("leases", "renewals/s", "generator's cores", "errors"), _renew_row),
    "expiry": Workload(_expiry, ("leases",), NO_LEASES, ("leases", "last late ms", "left after a minute", "others p50 ms", "p99 ms", "errors"), _expiry_row),
    "followers": Workload(_followers, ("caller",), "it has no followers that clients could ask", ("linearizable/s", "stale/s", "errors"), _followers_row),
}  # fmt: skip


def measure(name: str, peers: Sequence[Peer]) -> dict[str, Result]:
    """Return each peer's result of a workload, or under `left_out` why it has none."""
    workload = WORKLOADS[name]
    found: dict[str, Result] = {}
    for peer in peers:
        if not any(hasattr(peer, method) for method in workload.needs):
            found[peer.name] = {"left_out": workload.lacking}
            continue
        with alone(peer) as running:
            try:
                found[peer.name] = uvloop.run(workload.measure(peer, running))
            except Refused as why:
                found[peer.name] = {"left_out": f"it refused: {why}"}
    return found


def show(name: str, ours: Mapping[str, Any], theirs: Mapping[str, Result]) -> str:
    """Return a workload's table. `ours` is what raftlock's command wrote; a run that failed has no row."""
    workload, systems = WORKLOADS[name], dict(theirs)
    if "failed" not in ours and "not_kept" not in ours["results"]:
        results = ours["results"]
        systems = {OURS: results[0] if isinstance(results, list) else results} | systems
    rows = [(who, *workload.row(one)) for who, one in systems.items() if "left_out" not in one]
    left_out = [f"{who}: left out: {one['left_out']}" for who, one in systems.items() if "left_out" in one]  # fmt: skip
    return "\n".join([table((name, *workload.heads), rows), *left_out])
