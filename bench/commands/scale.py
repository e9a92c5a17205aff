"""Throughput, memory, stalls and recovery time as idle state grows. Each size gets a new cluster.

  locks           12-hour leases         renewed      10 s leases, renewed in batches
  in-sessions     1,000 locks a session  connections  idle, each with a session
  waiters         10 on each lock        sessions     many on each connection
  waiters-of-few  100,000 on each lock

The pipelined load runs before and after the fill, and in short slices against an empty twin
("x twin"), which cancels changes in the machine's speed. The cost of renewals and keep-alives is
measured by pausing them. "B/item" is the growth of the largest node. "restart" and "join" are the
times until a killed follower and an empty learner have caught up. An election fails the run.

With --json, each size is saved as it finishes, and sizes already in the file are skipped.
"""

import argparse
import contextlib
import sys
import time

import uvloop

from bench.comparison import idle_cost
from bench.comparison.idle_cost import SNAPSHOT, Pair, idle_cores
from bench.harness.cluster import STALL, LocalCluster, local_cluster
from bench.harness.process import available, node_pids, peak_rss, rss, statuses
from bench.harness.recovery import catch_up, restart, settled
from bench.loads.closed_loop import PIPELINED, Result, measure
from bench.loads.idle import HOLD, Holding
from bench.loads.leases import RenewalsBehind
from bench.report.machine import commit, machine, machine_line
from bench.report.options import add_seconds, count
from bench.report.results import BenchError, reading, write
from bench.report.table import records_table
from raftlock.loadgen.load import find_leader

SIZES = {
    "locks": (10_000, 100_000, 1_000_000),
    "renewed": (100_000,),
    "in-sessions": (100_000,),
    "waiters": (100, 10_000, 100_000),
    "waiters-of-few": (100, 10_000, 100_000),
    "connections": (10, 1_000),
    "sessions": (1_000, 100_000),
}
FULL_SIZE_FACTOR = 10
"""--full adds this multiple of the largest size, except of sessions."""
COUNTED_AS = {
    "renewed": "locks",
    "in-sessions": "locks",
    "waiters-of-few": "waiters",
    "connections": "sessions",
}
BYTES_PER_ITEM = 1_000
"""An estimate for three nodes, used to skip sizes that would not fit in memory."""
IDLE_S = 2.0
COLUMNS = {
    "fill_per_second": "fill/s",
    "empty_operations_per_second": "op/s empty",
    "operations_per_second": "op/s",
    "of_twin": "x twin",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "idle_cores": "idle cores",
    "longest_stall_ms": "stall ms",
    "rss_bytes_per_item": "B/item",
    "peak_rss_bytes": "peak RSS",
    "snapshot_s": "snapshot s",
    "restart_s": "restart s",
    "catch_up_s": "join s",
    "terms_passed": "elections",
    "errors": "errors",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--hold", nargs="+", choices=HOLD, default=["locks"], metavar="KIND", help="see above")
    add("--sizes", type=count, nargs="+", metavar="N", help="instead of each kind's usual sizes")
    add("--full", action="store_true", help="add the largest sizes, such as 10 million locks")
    add("--cycle", action="store_true", help="also CPU time over whole snapshot cycles (slow)")
    add("--memory-left", type=count, default=4 << 30, help="skip sizes that leave fewer bytes free")
    add("--snapshot-log-size", type=count, default=32 << 20, help="log bytes between snapshots")
    add_seconds(parser, 5.0)


def run(options: argparse.Namespace) -> int:
    settings = {"RAFTLOCK_SNAPSHOT_LOG_SIZE": str(options.snapshot_log_size)}
    results: dict[str, dict[str, Result]] = {}
    if options.json:
        with contextlib.suppress(BenchError), reading(options.json, ["scale"]) as earlier:
            results = earlier["results"]
    for kind in options.hold:
        done, sizes = results.setdefault(kind, {}), list(options.sizes or SIZES[kind])
        if options.full and not options.sizes and kind != "sessions":
            sizes.append(FULL_SIZE_FACTOR * sizes[-1])
        for size in (size for size in sizes if str(size) not in done):
            skipped = f"{kind} {size:,}: skipped"
            if (needed := size * BYTES_PER_ITEM + options.memory_left) > available():
                print(f"{skipped}: it needs {needed >> 20:,} MiB of free memory", file=sys.stderr)
                continue
            try:
                with local_cluster(settings) as cluster, local_cluster(settings) as twin:
                    one = uvloop.run(measure_size((cluster, twin), kind, size, options))
                done[str(size)] = one | {"commit": commit(), "machine": machine()}
            except RenewalsBehind as error:
                print(f"{skipped}: renewals fell behind at {error.leases:,}", file=sys.stderr)
            write(options, results)
    for kind, done in results.items():
        show(kind, sorted(done.values(), key=lambda one: one["size"]))
    print(f"pipelined load for {options.seconds:g} s; {machine_line()}")
    return int(any(failed(kind, one) for kind, done in results.items() for one in done.values()))


def failed(kind: str, one: Result) -> bool:
    """Return whether anything was refused or lost, a node stayed behind, or the leader changed."""
    lost = one["counted"][COUNTED_AS.get(kind, kind)] < one["size"]
    behind = None in (one["restart_s"], one["catch_up_s"])
    return bool(one["errors"] or one["terms_passed"] or lost or behind)


def show(kind: str, rows: list[Result]) -> None:
    print(records_table({"size": kind, **COLUMNS}, rows))
    for one in rows:
        for key, of in ("of_throughput", "throughput"), ("of_processors", "an idle machine"):
            if cost := one.get("keeping"):
                low, high = cost["intervals"][key]
                share = f"{cost[key]:.1%} of {of} (95%: {low:.1%} to {high:.1%})"
                print(f"keeping {one['size']:,} alive costs {share}")
        for key, names in ("cycle", "reused"), ("cycle_new_names", "new"):
            if cycle := one.get(key):
                cpu = f"{cycle['us']:g} us, {cycle['us'] / cycle['twin_us']:.2f} times the twin's"
                print(f"beside {one['size']:,}, CPU time per operation on {names} names is {cpu}")


async def measure_size(pair: Pair, kind: str, size: int, options: argparse.Namespace) -> Result:
    """Fill the first cluster of a new pair, and measure it."""
    (cluster, twin), seconds = pair, options.seconds
    term = max(node.term for node in (await settled(cluster)).values())
    first = await _pipelined(cluster, seconds)
    empty = {endpoint: rss(node.pid) for endpoint, node in (await settled(cluster)).items()}
    began = time.perf_counter()
    held = await HOLD[kind](await find_leader(cluster.endpoints), size)
    fill_s = time.perf_counter() - began
    with contextlib.closing(held):
        full = {endpoint: rss(node.pid) for endpoint, node in (await settled(cluster)).items()}
        idle = await idle_cores(await node_pids(cluster.endpoints), IDLE_S)
        load = await _pipelined(cluster, seconds)
        # The twin gets as much load, so that what the load leaves behind is on both sides.
        for _ in (first, load):
            await _pipelined(twin, seconds)
        result: Result = {
            "size": size,
            "fill_per_second": round(size / fill_s),
            "empty_operations_per_second": first["operations_per_second"],
            **{key: load[key] for key in ("operations_per_second", "p50_ms", "p99_ms")},
            "idle_cores": idle,
            "rss_bytes": max(full.values()),
            "rss_bytes_per_item": round(max(full[e] - empty[e] for e in full) / size),
            "of_twin": await idle_cost.of_twin(pair, seconds, held.errors),
            "keeping": await idle_cost.upkeep(cluster, held, seconds),
        }
        if options.cycle:
            result |= await idle_cost.over_cycles(pair, 20 * seconds, held.errors)
        result |= await _health_and_recovery(cluster, held, term)
        return result | {"errors": dict(held.errors) | load["errors"]}


async def _pipelined(cluster: LocalCluster, seconds: float) -> Result:
    return await measure(await find_leader(cluster.endpoints), PIPELINED, seconds)


async def _health_and_recovery(cluster: LocalCluster, held: Holding, term: int) -> Result:
    """Read the nodes' counters, then restart a follower and add a learner."""
    if held.keeping is not None and held.keeping.done():
        # Otherwise the expired items would be blamed on the server.
        held.errors[f"upkeep stopped: {held.keeping.exception()!r}"] += 1
    nodes = await statuses(cluster.endpoints)
    metrics = [cluster.metrics(endpoint) for endpoint in nodes]
    snapshots = sum(one.get(f"{SNAPSHOT}_count", 0.0) for one in metrics)
    snapshots_s = sum(one.get(f"{SNAPSHOT}_sum", 0.0) for one in metrics)
    peaks = [peak_rss(node.pid) for node in nodes.values()]
    restart_s, catch_up_s = await restart(cluster), await catch_up(cluster)
    after = (await statuses(cluster.endpoints)).values()
    terms = max(node.term for node in after) - term
    counted = {
        what: min(getattr(node, what) for node in nodes.values())
        for what in ("locks", "waiters", "sessions")
    }
    return {
        "longest_stall_ms": round(max(one[STALL] for one in metrics) * 1e3, 1),
        "peak_rss_bytes": max(*peaks, *(peak_rss(node.pid) for node in after)),
        "snapshots": round(snapshots),
        "snapshot_s": round(snapshots_s / snapshots, 3) if snapshots else None,
        "restart_s": restart_s,
        "catch_up_s": catch_up_s,
        "terms_passed": terms,
        "said_of_leaders": cluster.leadership_events() if terms else [],
        "counted": counted,
    }
