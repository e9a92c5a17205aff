"""One lock that many want, on every system of a comparison: handovers a second, and the wait of the next after a release.

raftlock's contest is that of `bench contended`, which also checks the order and the tokens.
"""

import operator
from collections.abc import Collection, Sequence
from functools import partial
from typing import Any, cast

import uvloop

from bench import contended
from bench.contest import CLIENTS, CONTEST_S, on_one_lock
from bench.peers.base import Peer, Queued, Running
from bench.peers.footing import leader_first, rehearsed, warmed
from bench.peers.raftlock import Raftlock
from bench.ratios import OURS, figure
from bench.report import table
from bench.rounds import interleaved, median_round, spread

type Result = dict[str, Any]


def measure(
    names: Collection[str], systems: Sequence[Peer], rounds: int, results: dict[str, Any]
) -> bool:
    """Let many want one lock, and measure a pair of clients. Return whether raftlock made an error in any round."""
    measured: dict[str, list[Result]] = {peer.name: [] for peer in systems}
    for order in interleaved(systems, rounds):
        for peer in order:
            with warmed(peer) as running:
                job = rehearsed(peer, partial(_round, peer, running, names))
                measured[peer.name].append(uvloop.run(job))
    results["one_lock"] = {"clients": CLIENTS, "rounds": measured}
    if "contended" in names:
        results["contended"] = _show_contests(measured)
    if "after_release_ms" in names:
        results["after_release_ms"] = _show_waits(measured)
    for peer in systems:
        print(f"{peer.name}: {cast('Queued', peer).recipe}", flush=True)
    return any(one.get(key) for one in measured[OURS] for key in ("errors", "overtaken", "token_errors"))  # fmt: skip


def _show_contests(measured: dict[str, list[Result]]) -> dict[str, Any]:
    """Print each system's median contest. Return the workload's entry."""
    rate = operator.itemgetter("handovers_per_second")
    medians = {system: median_round(rounds, rate) for system, rounds in measured.items()}
    rows = [
        (
            system, rate(one), spread([*map(rate, measured[system])]), one["jain"], one["grants_min"], one["grants_max"],
            str([each["errors"] for each in measured[system] if each["errors"]] or "none"),
        )
        for system, one in medians.items()
    ]  # fmt: skip
    print(table(("one lock", "handovers/s", "spread", "Jain", "least", "most", "errors"), rows))
    return figure("contended", {system: rate(one) for system, one in medians.items()})


def _show_waits(measured: dict[str, list[Result]]) -> dict[str, Any]:
    """Print each system's median wait after a release. Return the workload's entry."""
    p50 = operator.itemgetter("p50_ms")
    waits = {s: [one["after_release"] for one in rounds] for s, rounds in measured.items()}
    medians = {s: median_round(rounds, p50, higher_is_better=False) for s, rounds in waits.items()}
    rows = [(s, p50(one), spread([*map(p50, waits[s])]), one["p99_ms"]) for s, one in medians.items()]  # fmt: skip
    print(table(("after a release", "p50 ms", "spread", "p99 ms"), rows))
    return figure("after_release_ms", {system: p50(one) for system, one in medians.items()})


async def _round(peer: Peer, running: Running, names: Collection[str]) -> Result:
    leader, *_ = await leader_first(peer, running)
    if isinstance(peer, Raftlock) and "contended" in names:
        contest = await contended.measure([leader], clients=CLIENTS, seconds=CONTEST_S)
        return contest | await on_one_lock(peer, leader, set(names) - {"contended"})
    return await on_one_lock(cast("Queued", peer), leader, names)
