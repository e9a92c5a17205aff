"""Fault injection under a light load, on any replicated system, and the table of its gaps."""

import asyncio
import gc
import random
import statistics
import time
from collections.abc import Sequence
from typing import Any

import uvloop

from bench.harness.faults import KILL, Fault
from bench.harness.process import statuses
from bench.harness.servers import Running
from bench.harness.timeouts import within
from bench.peers.base import Peer, Replicated
from bench.peers.raftlock import Raftlock
from bench.peers.warm_up import fresh_servers, leader_of
from bench.report.table import records_table
from bench.stats.gaps import FaultWindow, Probe, pooled, summary
from bench.stats.ratios import entry
from bench.stats.rounds import interleaved, shares
from raftlock_wire.limits import PROMOTE_BEHIND_MAX

CLIENTS = 8
WARM_UP_S = 1.0
SERVED_WITHIN_S = 30.0
CAUGHT_UP_WITHIN_S = 120.0
HELD_S = 1.5
"""A fault lasts at least this long, and until every client is served again."""
BETWEEN_S = (0.5, 1.5)
POLL_S = 0.05
VIOLATIONS_SHOWN = 20
NO_FAILOVER = "one node, no replication: the service is down until it restarts"
COLUMNS = {
    "fault": "fault",
    "system": "system",
    "faults": "times",
    "gap_median_ms": "client gap ms",
    "gap_max_ms": "max ms",
    "service_gap_median_ms": "service gap ms",
    "service_gap_max_ms": "max ms",
    "return_gap_max_ms": "rejoin gap ms",
    "grants": "grants",
    "refused": "refused",
    "first_second": "first second",
}


async def _served(probe: Probe, since: float) -> None:
    """Wait until every client is served again, but at least HELD_S."""
    await asyncio.sleep(HELD_S)
    while time.monotonic() < since + SERVED_WITHIN_S:
        if probe.served(time.monotonic()):
            return
        await asyncio.sleep(POLL_S)


async def _caught_up(running: Running) -> None:
    """Wait until each raftlock node has applied nearly everything that is committed."""
    async with within(CAUGHT_UP_WITHIN_S, "all nodes to catch up"):
        while True:
            nodes = (await statuses(running.addresses)).values()
            if len(nodes) == len(running.addresses):
                committed = max(node.commit_index for node in nodes)
                if all(committed - node.applied_index <= PROMOTE_BEHIND_MAX for node in nodes):
                    return
            await asyncio.sleep(POLL_S)


async def inject_faults(
    system: Replicated,
    running: Running,
    fault: Fault,
    *,
    times: int,
    clients: int = CLIENTS,
    seed: int = 1,
    until: float | None = None,
    catch_up: bool = False,
) -> dict[str, Any]:
    """Inject a fault into the leader `times` times. After `until`, only the first is started.

    With `catch_up` (raftlock only), each fault waits for the last node to replay its log.
    """
    probe, rng, faults, returns = (
        Probe(),
        random.Random(seed),
        list[FaultWindow](),
        list[FaultWindow](),
    )
    caught_up_s: list[float] = []
    load = asyncio.create_task(system.run_probe(running, probe, clients))
    try:
        await asyncio.sleep(WARM_UP_S)
        for _ in range(times):
            if faults and until is not None and time.monotonic() > until:
                break
            await asyncio.sleep(rng.uniform(*BETWEEN_S))
            # Asked as late as possible: on a busy machine the leader may change.
            leader = running.addresses.index(await leader_of(system, running))
            if load.done():
                await load
            # All clients live in this process. A full garbage collection over the locks that they
            # have kept would pause them for up to 250 ms, and look like a server gap.
            gc.freeze()
            at = time.monotonic()
            fault.inject(running.servers, leader)
            await _served(probe, at)
            healed = time.monotonic()
            fault.heal(running.servers, leader)
            await leader_of(system, running)
            if catch_up:
                await _caught_up(running)
                caught_up_s.append(round(time.monotonic() - healed, 2))
            await _served(probe, time.monotonic())
            faults.append(FaultWindow(at, healed))
            returns.append(FaultWindow(healed, time.monotonic()))
        probe.over.set()
        await load
    finally:
        load.cancel()
        await asyncio.gather(load, return_exceptions=True)
    to_wall = time.time() - time.monotonic()
    times_of = {"struck_at": [one.at + to_wall for one in faults], "caught_up_s": caught_up_s}
    return summary(probe, faults, returns) | times_of


def show(systems: dict[str, Any], faults: Sequence[str], violations: Sequence[str]) -> None:
    rows = [
        {"fault": fault, "system": system, **one}
        | {"first_second": statistics.median(one["first_seconds"])}
        for fault in faults
        for system, by_fault in systems.items()
        if (one := by_fault.get(fault))
    ]
    print(records_table(COLUMNS, rows))
    for violation in violations[:VIOLATIONS_SHOWN]:
        print(f"VIOLATION: {violation}")


def measure(
    systems: Sequence[Peer], kills: int, rounds: int, until: float | None, results: dict[str, Any]
) -> bool:
    """Kill each leader, spread over the rounds. Return whether raftlock violated a guarantee."""
    left_out = {peer.name: NO_FAILOVER for peer in systems if not isinstance(peer, Replicated)}
    measured: dict[str, list[dict[str, Any]]] = {peer.name: [] for peer in systems}
    violations: list[str] = []
    times_by_round = shares(kills, rounds)
    for times, order in zip(times_by_round, interleaved(systems, len(times_by_round)), strict=True):
        for peer in order:
            if peer.name in left_out or not isinstance(peer, Replicated):
                continue
            with fresh_servers(peer) as running:
                try:
                    job = inject_faults(peer, running, KILL, times=times, until=until)
                    measured[peer.name].append(uvloop.run(job))
                except TimeoutError as error:
                    # A peer that does not recover has no figure; raftlock would fail the run.
                    if isinstance(peer, Raftlock):
                        raise
                    left_out[peer.name] = str(error)
                if isinstance(peer, Raftlock):
                    violations += uvloop.run(peer.violations(running))
    gaps = {s: {"kill": pooled(each)} for s, each in measured.items() if s not in left_out}
    medians = {system: one["kill"]["gap_median_ms"] for system, one in gaps.items()}
    results["failover_ms"] = entry("failover_ms", medians)
    results["failover"] = {"systems": gaps, "violations": violations, "left_out": left_out}
    show(gaps, ["kill"], violations)
    print(f"each peer's median gap over raftlock's: {results['failover_ms']['ratio']}")
    for name, why in left_out.items():
        print(f"{name}: no failover figure: {why}")
    return bool(violations)
