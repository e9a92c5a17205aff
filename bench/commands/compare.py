"""raftlock beside etcd, ZooKeeper and Redis, on the same workloads and the same machine.

  pipelined, closed_N  acquire and release, as in `throughput`
  failover_ms          a client's median gap after SIGKILL of the leader
  contended            handovers per second among 64 clients of one lock
  after_release_ms     the time from a release until the waiter holds the lock
  native               each system's own load generator

Each round runs every system once, alone, so that noise hits all alike. Figures are medians, spread
is (max - min) / median, and a ratio above 1 means that raftlock is better. The systems do not give
the same guarantees; the differences are printed. The JSON has one entry per workload at its top,
and is rewritten after each group of workloads.
"""

import argparse
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from bench.comparison import closed_loops, contention, failover, native
from bench.loads.closed_loop import WORKLOADS
from bench.peers.base import Peer
from bench.peers.raftlock import Raftlock
from bench.peers.selection import PEERS, add_peer_options, installed
from bench.report.machine import machine
from bench.report.options import add_seconds, count, names_in
from bench.report.results import write

ALL = (*WORKLOADS, "failover_ms", "contended", "after_release_ms", "native")
DEFAULT = "pipelined,closed_1000,closed_1,failover_ms"
QUICK_PEERS = "etcd,redis,zookeeper"
QUICK_S, QUICK_KILLS = 1.5, 3
QUICK_LIMIT_S = 110.0
"""After this a quick run starts no extra kills, so that it ends within three minutes."""
type Part = Callable[[dict[str, Any]], bool]
"""Measures and prints some workloads, adds them to the results, and says if raftlock failed."""


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--workloads", default=DEFAULT, help=f"{', '.join(ALL)}, or all")
    add("--peers", help=f"{', '.join(PEERS)} (default: all; with --quick {QUICK_PEERS})")
    add_peer_options(parser)
    add("--rounds", type=count, default=3, help="interleaved rounds")
    add("--kills", type=count, default=5, help="of each leader, over all rounds")
    add("--curve", action="store_true", help="also sweep the pipeline depth, for `plot`")
    add(
        "--quick", action="store_true", help="a check in under 3 minutes: 1 round of 1.5 s, 3 kills"
    )
    add_seconds(parser, 5.0)


def run(options: argparse.Namespace) -> int:
    until = time.monotonic() + QUICK_LIMIT_S if options.quick else None
    if options.peers is None:
        options.peers = QUICK_PEERS if options.quick else ",".join(PEERS)
    if options.quick:
        options.seconds, options.rounds, options.kills = QUICK_S, 1, QUICK_KILLS
    names = names_in(options.workloads, (*ALL, "all"), "--workloads")
    peers = installed(names_in(options.peers, PEERS, "--peers"), options)
    systems: list[Peer] = [Raftlock(), *peers]
    about = {peer.name: {"version": peer.version, "differs": peer.differs} for peer in systems}
    results: dict[str, Any] = {"systems": about, "parts": {}}
    for name, part in parts(
        list(ALL) if "all" in names else names, systems, options, until
    ).items():
        results["parts"][name] = {"failed": part(results), "machine": machine()}
        write(options, results, {key: results[key] for key in ALL if key in results})
    return int(any(part["failed"] for part in results["parts"].values()))


def parts(
    names: list[str], systems: list[Peer], options: argparse.Namespace, until: float | None
) -> dict[str, Part]:
    found: dict[str, Part] = {}
    if options.curve or any(name in WORKLOADS for name in names):
        found["closed"] = partial(closed_loops.measure, names, systems, options)
    if "contended" in names or "after_release_ms" in names:
        found["one_lock"] = partial(contention.measure, names, systems, options.rounds)
    if "native" in names:
        found["native"] = partial(native.measure, systems, options.rounds)
    if "failover_ms" in names:
        found["failover"] = partial(failover.measure, systems, options.kills, options.rounds, until)
    return found
