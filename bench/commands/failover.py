"""Failover time: inject faults into the leader, and measure how long clients go without a grant.

  kill  SIGKILL and a later restart     stop  SIGSTOP and a later SIGCONT
  term  SIGTERM and a later restart     cut   a network partition (needs root, ip and nft)

The client gap is one client's longest wait for a grant around a fault; in the service gap no client
got one. The rejoin gap is the longest service gap while the node comes back. "first second" is the
grants in the second after the fault over those in the second before. On raftlock the clients also
check safety: no grant is lost, there are never two holders, and tokens increase.
"""

import argparse
import contextlib
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from typing import Any

import uvloop

from bench.comparison.failover import CLIENTS, HELD_S, inject_faults, show
from bench.harness import namespaces
from bench.harness.faults import SIGNALS, Fault, Partition
from bench.harness.logs import FAILOVER_EVENTS, following, logged
from bench.harness.servers import LOOPBACK, Place
from bench.loads.background import background_load
from bench.loads.closed_loop import PIPELINED
from bench.loads.idle import hold_locks
from bench.peers.base import Replicated
from bench.peers.raftlock import Raftlock
from bench.peers.selection import add_peer_options, installed
from bench.peers.warm_up import closed_loop, fresh_servers, leader_of, unmeasured
from bench.report.machine import machine_line
from bench.report.options import UsageError, count, names_in, positive
from bench.report.results import BenchError, write

UNPLANNED = ("kill", "stop", "cut")
FAULTS = (*UNPLANNED, "term")
REPLICATED_PEERS = ("etcd", "zookeeper")


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--fault", default="kill", help=f"some of {', '.join(FAULTS)}; or all: the first three")
    add("--kills", type=count, default=20, help="repetitions of each fault")
    add("--peers", default="etcd", help=f"{', '.join(REPLICATED_PEERS)}, or '' for none")
    add_peer_options(parser)
    add("--full", type=positive, default=20.0, help="seconds of full load first, to fill the log")
    add("--rest", type=positive, help="idle seconds after that, in which nodes may take snapshots")
    add("--held", type=count, metavar="LOCKS", help="idle locks in raftlock's lock table")
    add("--beside", type=positive, metavar="RATE", help="op/s of a background load on raftlock")
    add("--catch-up", action="store_true", help="wait for a restarted node to replay its log")
    add("--clients", type=count, default=CLIENTS, help="whose gaps are measured")
    add("--seed", type=int, default=1, help="for the pauses between faults")


def run(options: argparse.Namespace) -> int:
    wanted = names_in(options.peers, REPLICATED_PEERS, "--peers") if options.peers else []
    peers = [peer for peer in installed(wanted, options) if isinstance(peer, Replicated)]
    names = (
        list(UNPLANNED) if options.fault == "all" else names_in(options.fault, FAULTS, "--fault")
    )
    left_out = {}
    if "cut" in names and (problem := namespaces.enter()):
        if options.fault != "all":
            raise UsageError(f"cannot partition the network: {problem}")
        print(f"skipping the partition: {problem}", file=sys.stderr)
        left_out["cut"] = problem
        names.remove("cut")
    violations: list[str] = []
    with contextlib.ExitStack() as stack:
        places, known = list(LOOPBACK), dict(SIGNALS)
        if "cut" in names:
            # All systems and faults of a run then use this network, so that they are comparable.
            nodes = stack.enter_context(namespaces.bridged(range(1, len(LOOPBACK) + 1)))
            places = [Place(namespaces.address(n), node.prefix) for n, node in nodes.items()]
            known["cut"] = Partition(list(nodes.values()))
        faults = {name: known[name] for name in names}
        systems: list[Replicated] = [Raftlock(), *peers]
        results = {s.name: measure(s, places, faults, options, violations) for s in systems}
    show(results, names, violations)
    checked = results["raftlock"]["promises"]
    print(
        f"raftlock: checked {checked['answers']:,} answers and {checked['kept']:,} kept locks; "
        f"term {checked['term']} after {len(names) * options.kills} faults"
    )
    print(f"{options.clients} clients, each with all node addresses; {machine_line()}")
    write(options, {"systems": results, "violations": violations, "left_out": left_out})
    return 1 if violations else 0


def measure(
    system: Replicated,
    places: Sequence[Place],
    faults: Mapping[str, Fault],
    options: argparse.Namespace,
    violations: list[str],
) -> dict[str, Any]:
    """Run every fault on one system. Add raftlock's safety violations to `violations`."""
    results: dict[str, Any] = {"version": system.version}
    ours = isinstance(system, Raftlock)
    with fresh_servers(system, places) as running:
        if ours and options.held:
            leader = uvloop.run(leader_of(system, running))
            if errors := uvloop.run(hold_locks(leader, options.held)).errors:
                raise BenchError(f"--held: some locks were not granted: {dict(errors)}")
        # Without this a restarted node has no log to replay, which would flatter the result.
        unmeasured(system, uvloop.run(closed_loop(system, running, PIPELINED, options.full)))
        time.sleep(options.rest or 0)
        for name, fault in faults.items():
            with background_load(running.addresses, options.beside if ours else None) as achieved:
                job = inject_faults(
                    system,
                    running,
                    fault,
                    times=options.kills,
                    clients=options.clients,
                    seed=options.seed,
                    catch_up=ours and options.catch_up,
                )
                one = results[name] = uvloop.run(job)
            one |= achieved
            if ours:
                events = logged(running.servers.folder, FAILOVER_EVENTS)
                one["said"] = [following(events, at, HELD_S) for at in one["struck_at"]]
            print(progress_line(system.name, name, one), flush=True)
        if isinstance(system, Raftlock):
            violations += uvloop.run(system.violations(running))
            results["promises"] = uvloop.run(system.coverage(running))
    return results


def progress_line(system: str, fault: str, one: dict[str, Any]) -> str:
    """Summarise one kind of fault, with what the nodes logged during the longest gap."""
    text = (
        f"{system} {fault}: {one['faults']} times; client gap median {one['gap_median_ms']:.0f} ms, "
        f"max {one['gap_max_ms']:.0f} ms"
    )
    if "beside_per_second" in one:
        text += f"; background load {one['beside_per_second']:,} op/s"
    if took := one.get("caught_up_s"):
        text += f"; catch-up median {statistics.median(took):.1f} s, max {max(took):.1f}"
    if "said" in one:
        longest = [max(gaps, default=0.0) for gaps in one["gaps_ms"]].index(one["gap_max_ms"])
        text += f"; log after the worst fault: {', '.join(one['said'][longest]) or 'nothing was logged'}"
        began, length = one["service_gaps_began_ms"][longest], one["service_gaps_ms"][longest]
        text += f"; no client had a grant from {began:.0f} to {began + length:.0f} ms"
    return text
