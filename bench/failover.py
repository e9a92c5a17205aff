"""`python -m bench failover`: strike the leader under load, and see how long a client goes without, and whether it lies.

Faults: kill -9, SIGSTOP, and a cut network (in namespaces that the run makes for itself; root). The gap is the longest
time around a fault in which a client was granted nothing, counted for each client. On raftlock every promise is checked
meanwhile: nothing acknowledged is lost, never two holders, tokens only grow. Peers stand beside it.
"""

import argparse
import asyncio
import contextlib
import gc
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import uvloop

from bench import namespaces
from bench.faults import NAMES, Cut, Fault, Kill, Stop, Term
from bench.gaps import Probe, Struck, summary
from bench.hold import hold_locks
from bench.logged import OF_FAILOVER, following, logged
from bench.peers.base import LOOPBACK, Replicated, Running, add_peer_options, at_hand
from bench.peers.etcd import Etcd
from bench.peers.footing import closed_loop, leader_first, leader_of, unmeasured
from bench.peers.raftlock import Raftlock
from bench.peers.zookeeper import ZooKeeper
from bench.process import statuses
from bench.report import NoResult, add_common, count, machine_line, positive, table, write
from bench.steady_load import beside
from bench.throughput import WORKLOADS
from bench.waiting import within
from raftlock_wire.limits import PROMOTE_BEHIND_MAX

HELP = "strike the leader under load (kill -9, SIGSTOP, a cut network): gaps, and every promise checked"
OURS = "raftlock"
SYSTEMS: dict[str, Callable[[], Replicated]] = {
    "raftlock": Raftlock,
    "etcd": Etcd,
    "zookeeper": ZooKeeper,
}
CLIENTS = 8
WARM_UP_S = 1.0
SERVED_WITHIN_S = 30.0
CAUGHT_UP_WITHIN_S = 120.0
HELD_S = 1.5
"""How long a fault lasts at least; longer until every client is served again."""
BETWEEN_S = (0.5, 1.5)
POLL_S = 0.05


async def _served(probe: Probe, struck_at: float) -> None:
    """Return when every client is served again, but not before the fault has lasted for a while."""
    await asyncio.sleep(HELD_S)
    while time.monotonic() < struck_at + SERVED_WITHIN_S:
        if probe.served(time.monotonic()):
            return
        await asyncio.sleep(POLL_S)


async def _caught_up(running: Running) -> None:
    """Return when each raftlock node has applied nearly all that any knows to be committed."""
    async with within(CAUGHT_UP_WITHIN_S, "all nodes to catch up"):
        while True:
            nodes = (await statuses(running.addresses)).values()
            if len(nodes) == len(running.addresses):
                committed = max(node.commit_index for node in nodes)
                if all(committed - node.applied_index <= PROMOTE_BEHIND_MAX for node in nodes):
                    return
            await asyncio.sleep(POLL_S)


async def struck(
    system: Replicated,
    running: Running,
    fault: Fault,
    *,
    times: int,
    victims: str = "leader",
    clients: int = CLIENTS,
    seed: int = 1,
    until: float | None = None,
    catch_up: bool = False,
) -> dict[str, Any]:
    """Strike the leader (or all nodes at once) some times under load. Begin none after `until`, but the first.

    With `catch_up`, for raftlock, a fault is over only when the node has applied its log again.
    """
    probe, rng, faults, returns = Probe(), random.Random(seed), list[Struck](), list[Struck]()
    caught_up_s: list[float] = []
    load = asyncio.create_task(system.acquire_all_the_time(running, probe, clients))
    try:
        await asyncio.sleep(WARM_UP_S)
        for _ in range(times):
            if faults and until is not None and time.monotonic() > until:
                break
            await asyncio.sleep(rng.uniform(*BETWEEN_S))
            # Asked last: on a busy machine another may lead a second later.
            leader = await leader_of(system, running)
            hit = [leader] if victims == "leader" else list(range(len(running.addresses)))
            if load.done():
                await load
            # All clients are in this process. A full collection over the locks that they have kept so far stops them for
            # up to 250 ms, which would pass for a gap of the servers.
            gc.freeze()
            at = time.monotonic()
            for number in hit:
                fault.strike(running, number)
            # All at once: nobody serves before they are back.
            if victims == "leader":
                await _served(probe, at)
            healed = time.monotonic()
            for number in hit:
                fault.heal(running, number)
            await leader_of(system, running)
            if catch_up:
                await _caught_up(running)
                caught_up_s.append(round(time.monotonic() - healed, 2))
            await _served(probe, time.monotonic())
            over = time.monotonic()
            # What a node does to the others as it comes back is no part of the time until they served again.
            faults.append(Struck(at, healed if victims == "leader" else over))
            returns.append(Struck(healed, over))
        probe.over.set()
        await load
    finally:
        load.cancel()
        await asyncio.gather(load, return_exceptions=True)
    to_wall = time.time() - time.monotonic()
    times_of = {"struck_at": [one.at + to_wall for one in faults], "caught_up_s": caught_up_s}
    return summary(probe, faults, returns) | times_of


async def _hold(system: Raftlock, running: Running, number: int) -> None:
    """Leave so many idle locks in the table. Raise NoResult if one is refused."""
    leader, *_ = await leader_first(system, running)
    if errors := (await hold_locks(leader, number)).errors:
        raise NoResult(f"--held: not all of {number:,} locks were granted: {dict(errors)}")


def measure(
    options: argparse.Namespace, systems: tuple[str, ...], names: tuple[str, ...]
) -> tuple[dict[str, Any], list[str]]:
    """Strike each system with each fault, one system at a time. Return the results and the broken promises."""
    results: dict[str, Any] = {}
    broken: list[str] = []
    with contextlib.ExitStack() as stack:
        places, network = list(LOOPBACK), None
        if "cut" in names:
            # All systems and faults of a run are on the same network.
            network = stack.enter_context(namespaces.network(len(LOOPBACK)))
            places = network.places
        faults: dict[str, Fault] = {"kill": Kill(), "stop": Stop(), "term": Term()}
        if network is not None:
            faults["cut"] = Cut(network)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftlock-failover-")))
        for name in systems:
            system = SYSTEMS[name]()
            system.missing()
            results[name] = {}
            (folder / name).mkdir()
            with system.running(folder / name, places) as running:
                if options.held and isinstance(system, Raftlock):
                    uvloop.run(_hold(system, running, options.held))
                # Without it a node that is started again has no log to apply, and may lead at once.
                load = closed_loop(system, running, WORKLOADS["pipelined"], options.full)
                unmeasured(system, uvloop.run(load))
                time.sleep(options.rest or 0)
                for fault in names:
                    measured = struck(
                        system,
                        running,
                        faults[fault],
                        times=options.kills,
                        victims=options.victims,
                        clients=options.clients,
                        seed=options.seed,
                        catch_up=options.catch_up and name == OURS,
                    )
                    rate = options.beside if name == OURS else None
                    with beside(running.addresses, rate) as carried:
                        one = results[name][fault] = uvloop.run(measured)
                    one |= carried
                    if isinstance(system, Raftlock):
                        events = logged(folder / name, OF_FAILOVER)
                        one["said"] = [following(events, at, HELD_S) for at in one["struck_at"]]
                    print(line(name, fault, one), flush=True)
                if isinstance(system, Raftlock):
                    broken = uvloop.run(system.broken(running))
                    results[name]["promises"] = uvloop.run(system.account(running))
                results[name]["version"] = system.version
    return results, broken


def line(system: str, fault: str, one: dict[str, Any]) -> str:
    """Say what one fault did to a system, while the run goes on, and what its nodes said in the longest gap."""
    text = (
        f"{system} {fault}: {one['faults']} times; a client's gap median {one['gap_median_ms']:.0f} ms, "
        f"max {one['gap_max_ms']:.0f} ms"
    )
    if "beside_per_second" in one:
        text += f"; the load beside it did {one['beside_per_second']:,} op/s"
    if took := one.get("caught_up_s"):
        text += f"; a node caught up in {statistics.median(took):.1f} s, max {max(took):.1f}"
    if "said" in one:
        longest = [max(gaps, default=0.0) for gaps in one["gaps_ms"]].index(one["gap_max_ms"])
        text += f"; after that fault: {', '.join(one['said'][longest]) or 'nothing was logged'}"
        began, length = one["service_gaps_began_ms"][longest], one["service_gaps_ms"][longest]
        text += f"; no client had a grant from {began:.0f} to {began + length:.0f} ms"
    return text


def show(results: dict[str, Any], names: tuple[str, ...]) -> str:
    """Return the table."""
    rows = []
    for fault in names:
        for system, one in results.items():
            if fault in one:
                keys = ("gap_median_ms", "gap_max_ms", "service_gap_median_ms", "service_gap_max_ms", "return_gap_max_ms", "grants", "refused")  # fmt: skip
                first = statistics.median(one[fault]["first_seconds"])
                rows.append((fault, system, one[fault]["faults"], *(one[fault][key] for key in keys), first))  # fmt: skip
    heads = ("fault", "system", "times", "client's gap ms", "max ms", "any client's ms", "max ms", "as it comes back, max ms", "grants", "refused", "first second")  # fmt: skip
    return table(heads, rows)


def chosen(options: argparse.Namespace) -> list[str] | None:
    """Return the peers that are there. None, after naming them, if one is missing and that is not allowed."""
    names = [name for name in options.peers.split(",") if name]
    for name in names:
        if name not in SYSTEMS or name == OURS:
            others = ", ".join(other for other in SYSTEMS if other != OURS)
            print(f"--peers: {name!r} is none of {others}", file=sys.stderr)
            return None
    found = at_hand([SYSTEMS[name]() for name in names], options)
    return None if found is None else [peer.name for peer in found]


def run(options: argparse.Namespace) -> int:
    """Strike raftlock and the peers; print and write what was seen. Return 1 if a promise was broken."""
    peers = chosen(options)
    if peers is None:
        return 2
    left_out = {}
    if options.fault in ("cut", "all"):
        problem = namespaces.enter()
        if problem:
            print(f"a network cannot be cut here: {problem}", file=sys.stderr)
            if options.fault == "cut":
                return 2
            left_out["cut"] = problem
    asked = NAMES if options.fault == "all" else (options.fault,)
    names = tuple(name for name in asked if name not in left_out)
    results, broken = measure(options, (OURS, *peers), names)
    print(show(results, names))
    print(
        f"{options.clients} clients that know all nodes; a gap: the longest time without a grant that ends after the fault; "
        f"any client's: in which no client had one; first second: its grants over those of the second before; {machine_line()}"
    )
    promises = results[OURS]["promises"]
    print(
        f"raftlock: {promises['answers']:,} answers; {promises['kept']:,} kept locks all looked for; "
        f"term {promises['term']} after {len(names) * options.kills} faults"
    )
    for violation in broken[:20]:
        print(f"VIOLATION: {violation}")
    write(options, {"systems": results, "violations": broken, "left_out": left_out})
    return 1 if broken else 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    parser.add_argument(
        "--fault", choices=(*NAMES, "all", Term.name), default="kill",
        help="all: the first three; term: an orderly stop by SIGTERM (default: kill)",
    )  # fmt: skip
    parser.add_argument(
        "--kills", type=count, default=20, help="how often each fault (default: 20)"
    )
    parser.add_argument(
        "--victims", choices=("leader", "all"), default="leader", help="default: leader"
    )
    parser.add_argument(
        "--peers", default="etcd", help="of etcd, zookeeper; '' for none (default: etcd)"
    )
    add_peer_options(parser)
    parser.add_argument(
        "--full", type=positive, default=20.0, metavar="SECONDS",
        help="of full load before the first fault: so long is the log that a restarted node applies (default: 20)",
    )  # fmt: skip
    parser.add_argument(
        "--rest", type=positive, metavar="SECONDS",
        help="without load between that and the first fault, in which nodes may save their tables (default: none)",
    )  # fmt: skip
    parser.add_argument(
        "--held", type=count, metavar="LOCKS",
        help="idle locks in raftlock's table, which each new leader has to look through (default: none)",
    )  # fmt: skip
    parser.add_argument(
        "--beside", type=positive, metavar="RATE",
        help="operations a second on raftlock all the while, by an open loop that follows the leader (default: none)",
    )  # fmt: skip
    parser.add_argument(
        "--catch-up", action="store_true",
        help="strike raftlock again only when the last node has applied its log (default: as soon as it answers)",
    )  # fmt: skip
    parser.add_argument("--clients", type=count, default=CLIENTS, help=f"default: {CLIENTS}")
    parser.add_argument("--seed", type=int, default=1, help="of the pauses (default: 1)")
    add_common(parser, endpoints=False)
