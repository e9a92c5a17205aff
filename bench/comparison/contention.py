"""One contended lock on every system: handovers per second, and the delay after a release."""

from collections.abc import Collection, Sequence
from functools import partial
from operator import itemgetter
from typing import Any

import uvloop

from bench.harness.servers import Running
from bench.loads import contention
from bench.loads.closed_loop import Result
from bench.loads.contention import CLIENTS
from bench.loads.waiters import after_release, connected, contest
from bench.peers.base import Peer
from bench.peers.warm_up import leader_of, rehearsed, warmed_up
from bench.report.table import table
from bench.stats.ratios import OURS, entry
from bench.stats.rounds import interleaved, median_round, spread

CONTEST_S = 5.0
RELEASES = 40


def measure(
    names: Collection[str], systems: Sequence[Peer], rounds: int, results: dict[str, Any]
) -> bool:
    """Measure the named workloads and add them to `results`. Return whether raftlock failed."""
    measured: dict[str, list[Result]] = {peer.name: [] for peer in systems}
    for order in interleaved(systems, rounds):
        for peer in order:
            with warmed_up(peer) as running:
                job = rehearsed(peer, partial(_round, peer, running, names))
                measured[peer.name].append(uvloop.run(job))
    results["one_lock"] = {"clients": CLIENTS, "rounds": measured}
    if "contended" in names:
        results["contended"] = _show_contests(measured)
    if "after_release_ms" in names:
        results["after_release_ms"] = _show_waits(measured)
    for peer in systems:
        print(f"{peer.name}: {peer.recipe}", flush=True)
    return any(
        one.get(key) for one in measured[OURS] for key in ("errors", "overtaken", "token_errors")
    )


async def _round(peer: Peer, running: Running, names: Collection[str]) -> Result:
    leader = await leader_of(peer, running)
    connect = partial(peer.waiters, leader)
    measured: Result = {"after_release": {}}
    if "contended" in names and peer.name == OURS:
        # This load also checks FIFO order and the tokens.
        measured |= await contention.measure([leader], clients=CLIENTS, seconds=CONTEST_S)
    elif "contended" in names:
        async with connected(connect, CLIENTS) as waiters:
            measured |= await contest(waiters, CONTEST_S)
    if "after_release_ms" in names:
        async with connected(connect, 2) as (first, second):
            measured["after_release"] = await after_release(first, second, rounds=RELEASES)
    return measured


def _show_contests(measured: dict[str, list[Result]]) -> dict[str, Any]:
    rate, rows, medians = itemgetter("handovers_per_second"), [], {}
    for system, rounds in measured.items():
        one = median_round(rounds, rate)
        errors = str([each["errors"] for each in rounds if each["errors"]] or "none")
        grants = f"{one['grants_min']} to {one['grants_max']}"
        rows.append((system, rate(one), spread([*map(rate, rounds)]), one["jain"], grants, errors))
        medians[system] = rate(one)
    print(table(("system", "handovers/s", "spread", "fairness", "grants/client", "errors"), rows))
    return entry("contended", medians)


def _show_waits(measured: dict[str, list[Result]]) -> dict[str, Any]:
    p50 = itemgetter("p50_ms")
    waits = {s: [one["after_release"] for one in rounds] for s, rounds in measured.items()}
    medians = {s: median_round(rounds, p50, higher_is_better=False) for s, rounds in waits.items()}
    rows = [
        (s, p50(one), spread([*map(p50, waits[s])]), one["p99_ms"]) for s, one in medians.items()
    ]
    print(table(("release to next grant", "p50 ms", "spread", "p99 ms"), rows))
    return entry("after_release_ms", {system: p50(one) for system, one in medians.items()})
