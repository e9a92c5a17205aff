"""`python -m bench scale`: what is held and idle, and what it costs those who work. Each size on a cluster of its own.

locks: leases of twelve hours, so none ends. renewed: leases of 10 s. in-sessions: a thousand locks a session.
waiters: ten a lock. waiters-of-few: 100,000 a lock, the most that may wait for one.
connections: attached and silent, each with its session. sessions: many of one connection. Beside what is held runs the
load of `throughput pipelined`, once before and once after on the same cluster: cost must not grow with what is idle.
The machine's speed changes between the two, so the same load also goes to the cluster and to an empty twin in short turns.
What a cluster does unasked, such as renewals, slows its twin too: that is measured by itself, with pauses in turns.
So does a snapshot, and the next one of a large table may be a minute away: --cycle goes on from the end of one to the end
of another, and compares processor time, which counts wherever the load is meanwhile. It does so twice: what a node reads for a
name that comes again is in the processor's cache, and for a new one it is not.

With --json FILE a run goes on where one was cut off: a size that the file has is not measured again, and keeps its own
commit and machine.
"""

import argparse
import asyncio
import os
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from contextlib import nullcontext
from typing import Any

import uvloop

from bench.arithmetic import median_interval
from bench.cluster import STALL, OwnCluster, own_cluster
from bench.hold import HOLD, Held, Pause
from bench.leases import NotKept
from bench.peers.base import free_ports, servers
from bench.process import age_s, available, cpu_s, peak_rss, rss, statuses
from bench.report import add_common, commit, count, earlier, machine, machine_line, table, write
from bench.throughput import measure, under_load
from raftlock.client import NodeStatus
from raftlock.client.load import find_leader, run_load
from raftlock_wire.limits import PROMOTE_BEHIND_MAX

HELP = "op/s, memory, stalls, snapshot and restart over what is held"
SIZES = {
    "locks": (10_000, 100_000, 1_000_000),
    "renewed": (100_000,),
    "in-sessions": (100_000,),
    "waiters": (100, 10_000, 100_000),
    "waiters-of-few": (100, 10_000, 100_000),
    "connections": (10, 1_000),
    "sessions": (1_000, 100_000),
}
FULL = {
    "locks": (10_000_000,),
    "renewed": (1_000_000,),
    "in-sessions": (1_000_000,),
    "waiters": (1_000_000,),
    "waiters-of-few": (1_000_000,),
    "connections": (10_000,),
}
"""Only with --full: gigabytes, or more open files than many machines allow."""
COUNTED_AS = {
    "renewed": "locks",
    "in-sessions": "locks",
    "waiters-of-few": "waiters",
    "connections": "sessions",
}
BYTES_PER_ITEM = 1_000
"""What three nodes are expected to need for each, to stop before the machine is out of memory."""
RESTART_TIMEOUT_S = 300.0
SETTLE_TIMEOUT_S = 120.0
POLL_S = 0.05
IDLE_S = 2.0
IDLE_TURN_S = 0.5
TURNS = 10
KEEPING_TURNS = 30
TURN_WARM_UP_S = 0.1
CYCLE_TURN_S = 1.0
CYCLE_TIMEOUT_S = 600.0
CYCLES = {"cycle": "the same names", "cycle_new_names": "new names"}
"""Their keys in a result, and what the load acquires in each."""
DEAD = "raftlock_timer_entries_dead"
SNAPSHOT = "raftlock_snapshot_duration_seconds"


async def leaders_index(cluster: OwnCluster) -> int:
    """Return the highest index that a node has applied."""
    return max(node.applied_index for node in (await statuses(cluster.endpoints)).values())


async def keeps_up(cluster: OwnCluster, node: NodeStatus, target: int) -> bool:
    """Return whether a node has applied `target`, and lacks no more of what came since than a learner that is promoted may."""
    index = node.applied_index
    return index >= target and await leaders_index(cluster) - index <= PROMOTE_BEHIND_MAX


async def restart(cluster: OwnCluster) -> float | None:
    """Kill -9 a follower. Return the seconds from its new process' start until it keeps up with the leader."""
    target, nodes = await leaders_index(cluster), await statuses(cluster.endpoints)
    endpoint, victim = next((e, n) for e, n in nodes.items() if n.role != "leader")
    os.kill(victim.pid, signal.SIGKILL)
    until = time.monotonic() + RESTART_TIMEOUT_S
    while time.monotonic() < until:
        node = (await statuses([endpoint])).get(endpoint)
        if (
            node
            and node.pid != victim.pid
            and node.healthy
            and await keeps_up(cluster, node, target)
        ):
            return round(age_s(node.pid), 2)
        await asyncio.sleep(POLL_S)
    return None


async def catch_up(cluster: OwnCluster) -> float | None:
    """Add an empty node as a learner. Return the seconds from its process' start until it keeps up with the leader."""
    target = await leaders_index(cluster)
    client, peer, http = (f"127.0.0.1:{port}" for port in free_ports(3))
    raftlock = [sys.executable, "-m", "raftlock.cli.main"]
    server = [*raftlock, "server", "--node-id", "4", "--data-dir", str(cluster.folder / "empty")]
    server += ["--client", client, "--peer", peer, "--http", http]
    add = [*raftlock, "members", "add", peer, "--reason", "bench"]
    add += ["--endpoints", ",".join(cluster.endpoints)]
    until = time.monotonic() + RESTART_TIMEOUT_S
    with servers([server], cluster.folder):
        added = False
        while time.monotonic() < until:
            if not added:
                # It fails until the new node listens.
                done = await asyncio.to_thread(subprocess.run, add, capture_output=True)
                added = done.returncode == 0
            node = (await statuses([client])).get(client)
            if node and await keeps_up(cluster, node, target):
                return round(age_s(node.pid), 2)
            await asyncio.sleep(POLL_S)
    return None


async def caught_up(cluster: OwnCluster) -> dict[str, NodeStatus]:
    """Wait until all nodes have applied the same, so that their memory can be compared."""
    until = time.monotonic() + SETTLE_TIMEOUT_S
    while True:
        nodes = await statuses(cluster.endpoints)
        same = len({node.applied_index for node in nodes.values()}) == 1
        if (same and len(nodes) == len(cluster.endpoints)) or time.monotonic() > until:
            return nodes
        await asyncio.sleep(POLL_S)


async def idle_share(nodes: dict[str, NodeStatus], seconds: float = IDLE_S) -> float:
    """Return how much of one core all nodes take while nothing is asked."""
    before = sum(cpu_s(node.pid) for node in nodes.values())
    await asyncio.sleep(seconds)
    return round((sum(cpu_s(node.pid) for node in nodes.values()) - before) / seconds, 4)


async def in_turns(
    leaders: tuple[str, str],
    *,
    turns: int,
    seconds: float,
    errors: Counter[str],
    beside_second: Pause = nullcontext,
) -> tuple[list[float], list[float]]:
    """Return the op/s of two leaders in each of their turns of `seconds`. Add what was refused to `errors`.

    The order is a, b, b, a, …: a steady drift of the machine hits both alike.
    """
    rates: tuple[list[float], list[float]] = [], []
    pauses: tuple[Pause, Pause] = nullcontext, beside_second
    sides = list(zip(leaders, rates, pauses, strict=True))
    for _ in range(turns):
        for leader, seen, beside in sides:
            with beside():
                tally, took = await run_load(
                    leader, connections=8, depth=256, seconds=seconds, warmup=TURN_WARM_UP_S
                )
            seen.append(tally.operations / took)
            errors.update(tally.statuses)
        sides.reverse()
    return rates


async def of_twin(leader: str, twin: str, seconds: float, errors: Counter[str]) -> float:
    """Return one leader's op/s over another's, each loaded for `seconds` in all."""
    own, its = await in_turns((leader, twin), turns=TURNS, seconds=seconds / TURNS, errors=errors)
    return round(sum(own) / sum(its), 3)


async def until_saved(
    clusters: tuple[OwnCluster, OwnCluster],
    seconds: float,
    errors: Counter[str],
    *,
    new_names: bool = False,
) -> list[int] | None:
    """Load two clusters in turns for `seconds` or more, until the first one's leader has just saved a snapshot.

    Return the operations of each; None if it saved none in time, which is one of the `errors`.
    """
    leaders = [await find_leader(cluster.endpoints) for cluster in clusters]
    operations, began = [0, 0], time.monotonic()
    while time.monotonic() - began < CYCLE_TIMEOUT_S:
        saved = clusters[0].metrics(leaders[0]).get(f"{SNAPSHOT}_count")
        for side in (0, 1):
            tally, _ = await run_load(
                leaders[side],
                connections=8,
                depth=256,
                seconds=CYCLE_TURN_S,
                warmup=0.0,
                new_names=new_names,
            )
            operations[side] += tally.operations
            errors.update(tally.statuses)
        long_enough = time.monotonic() - began >= seconds
        if long_enough and clusters[0].metrics(leaders[0]).get(f"{SNAPSHOT}_count") != saved:
            return operations
    errors["no snapshot in time"] += 1
    return None


async def over_cycles(
    both: tuple[OwnCluster, OwnCluster], seconds: float, errors: Counter[str]
) -> dict[str, dict[str, float] | None]:
    """Return each of CYCLES, of a cluster and its twin; nothing if it saves no snapshot."""
    # The first one may have begun within the fill: the rest of that is in the second.
    for _ in range(2):
        if await until_saved(both, 0.0, errors) is None:
            return {}
    return {
        "cycle": await _over_cycle(both, seconds, errors, new_names=False),
        "cycle_new_names": await _over_cycle(both, seconds, errors, new_names=True),
    }


async def _over_cycle(
    both: tuple[OwnCluster, OwnCluster], seconds: float, errors: Counter[str], *, new_names: bool
) -> dict[str, float] | None:
    """Return the microseconds of processor that an operation takes on all nodes of each, until a snapshot ends.

    `of_twin` compares their operations: both had as many turns, each as long.
    """
    pids = [[node.pid for node in (await statuses(one.endpoints)).values()] for one in both]
    before = [sum(map(cpu_s, nodes)) for nodes in pids]
    operations = await until_saved(both, seconds, errors, new_names=new_names)
    if operations is None:
        return None
    own, its = (
        (sum(map(cpu_s, nodes)) - was) / done * 1e6
        for nodes, was, done in zip(pids, before, operations, strict=True)
    )
    return {
        "operations": operations[0],
        "us": round(own, 2),
        "twin_us": round(its, 2),
        "of_twin": round(operations[0] / operations[1], 3),
    }


async def keeping_cost(cluster: OwnCluster, held: Held, seconds: float) -> dict[str, Any] | None:
    """Return what it costs to renew what is held, or to keep its sessions alive: the same cluster with and without, in turns.

    As a share of the throughput, and of the processors of an idle machine. Each has its 95 % interval under `intervals`.
    """
    if held.paused is None:
        return None
    nodes, cores, idle = await caught_up(cluster), len(os.sched_getaffinity(0)), []
    for _ in range(KEEPING_TURNS):
        busy = await idle_share(nodes, IDLE_TURN_S)
        with held.paused():
            idle.append(round((busy - await idle_share(nodes, IDLE_TURN_S)) / cores, 4))
    leader = await find_leader(cluster.endpoints)
    kept, paused = await in_turns(
        (leader, leader),
        turns=KEEPING_TURNS,
        seconds=seconds / TURNS,
        errors=held.errors,
        beside_second=held.paused,
    )
    loaded = [round(1 - one / other, 3) for one, other in zip(kept, paused, strict=True)]
    shares = {"of_throughput": loaded, "of_processors": idle}
    # The median of neighbours: a snapshot halves the rate for some turns, of whichever side they are.
    medians = {key: round(statistics.median(each), 4) for key, each in shares.items()}
    return {**medians, "intervals": {key: median_interval(each) for key, each in shares.items()}}


async def dead_entries(cluster: OwnCluster) -> int:
    """Return how many entries of the leader's timers stand for no deadline."""
    return round(cluster.metrics(await find_leader(cluster.endpoints))[DEAD])


async def pipelined(cluster: OwnCluster, seconds: float) -> dict[str, Any]:
    """Return what `bench throughput` measures with 8 x 256 in flight."""
    leader = await find_leader(cluster.endpoints)
    return await measure(leader, connections=8, depth=256, seconds=seconds)


async def measure_size(
    cluster: OwnCluster, twin: OwnCluster, what: str, size: int, options: argparse.Namespace
) -> dict[str, Any]:
    """Fill a fresh cluster, and measure as the options `seconds`, `cycle` and `busy` say."""
    seconds, busy = options.seconds, options.busy
    nodes = await caught_up(cluster)
    term = max(node.term for node in nodes.values())
    first = await pipelined(cluster, seconds)
    empty = {e: rss(node.pid) for e, node in (await caught_up(cluster)).items()}
    empty_idle = await idle_share(nodes)
    began = time.perf_counter()
    held: Held = await HOLD[what](await find_leader(cluster.endpoints), size)
    fill_s = time.perf_counter() - began
    try:
        nodes = await caught_up(cluster)
        full = {e: rss(node.pid) for e, node in nodes.items()}
        dead = [await dead_entries(cluster)]
        idle = await idle_share(nodes)
        load = await pipelined(cluster, seconds)
        # The twin has had as much load: what that leaves behind is no cost of what is held.
        for _ in (first, load):
            await pipelined(twin, seconds)
        dead.append(await dead_entries(cluster))
        leader, other = await find_leader(cluster.endpoints), await find_leader(twin.endpoints)
        ratio = await of_twin(leader, other, seconds, held.errors)
        keeping = await keeping_cost(cluster, held, seconds)
        cycles = (
            await over_cycles((cluster, twin), 20 * seconds, held.errors) if options.cycle else {}
        )
        dead.append(await dead_entries(cluster))
        if held.keeping is not None and held.keeping.done():
            # Else what was lost since would pass for the server's doing.
            held.errors[f"not kept: {held.keeping.exception()!r}"] += 1
        nodes = await statuses(cluster.endpoints)
        metrics = [cluster.metrics(endpoint) for endpoint in nodes]
        snapshots = sum(m.get(f"{SNAPSHOT}_count", 0.0) for m in metrics)
        taken = sum(m.get(f"{SNAPSHOT}_sum", 0.0) for m in metrics)
        peaks = [peak_rss(node.pid) for node in nodes.values()]
        async with under_load(cluster.endpoints, held.errors) if busy else nullcontext():
            restart_s, catch_up_s = await restart(cluster), await catch_up(cluster)
        after = (await statuses(cluster.endpoints)).values()
        peaks += [peak_rss(node.pid) for node in after]
        # A node that comes back, or is new, must not cost a leader either.
        terms = max(node.term for node in after) - term
        said = cluster.said_of_leaders() if terms else []
        return {
            "size": size,
            "fill_per_second": round(size / fill_s),
            "empty_operations_per_second": first["operations_per_second"],
            "operations_per_second": load["operations_per_second"],
            "of_twin": ratio,
            "keeping": keeping,
            **cycles,
            "p50_ms": load["p50_ms"],
            "p99_ms": load["p99_ms"],
            "empty_idle_cores": empty_idle,
            "idle_cores": idle,
            "longest_stall_ms": round(max(m[STALL] for m in metrics) * 1e3, 1),
            "dead_timer_entries": max(dead),
            "rss_bytes": max(full.values()),
            "peak_rss_bytes": max(peaks),
            "rss_bytes_per_item": round(max(full[e] - empty[e] for e in full) / size),
            "snapshots": round(snapshots),
            "snapshot_s": round(taken / snapshots, 3) if snapshots else None,
            "restart_s": restart_s,
            "catch_up_s": catch_up_s,
            "caught_up_under_load": busy,
            "terms_passed": terms,
            "said_of_leaders": said,
            "counted": {
                "locks": min(node.locks for node in nodes.values()),
                "waiters": min(node.waiters for node in nodes.values()),
                "sessions": min(node.sessions for node in nodes.values()),
            },
            "errors": dict(held.errors) | load["errors"],
        }
    finally:
        held.close()


def missing(one: dict[str, Any], what: str) -> int:
    """Return how many of the items the nodes do not count."""
    kind = COUNTED_AS.get(what, what)
    return max(0, int(one["size"] - one["counted"][kind]))


def came_back(one: dict[str, Any]) -> bool:
    """Return whether the killed follower and the empty node caught up in time, as far as that was tried."""
    return None not in (one["restart_s"], one.get("catch_up_s", 0))


def failed(one: dict[str, Any], what: str) -> bool:
    """Return whether a size was not carried: something was refused or lost, a node stayed behind, or a leader went."""
    return bool(one["errors"] or missing(one, what) or one["terms_passed"] or not came_back(one))


def known(options: argparse.Namespace) -> dict[str, dict[str, dict[str, Any]]]:
    """Return what an earlier run has written to the file: by kind, by size."""
    found = earlier(options)
    return {} if found is None else dict(found["results"])


def _share(keeping: dict[str, Any], key: str) -> str:
    """Return a share with its interval. A file that an earlier bench began has none."""
    ends = keeping.get("intervals", {}).get(key)
    return f"{keeping[key]:.1%}" + (f" ({ends[0]:.1%} to {ends[1]:.1%})" if ends else "")


def show(what: str, rows: list[dict[str, Any]]) -> str:
    """Return the table of one kind."""
    keys = ("size", "fill_per_second", "empty_operations_per_second", "operations_per_second", "of_twin", "p50_ms", "p99_ms", "idle_cores", "longest_stall_ms", "rss_bytes_per_item", "peak_rss_bytes", "snapshots", "snapshot_s", "restart_s", "catch_up_s", "terms_passed", "errors")  # fmt: skip
    heads = (what, "made/s", "op/s empty", "op/s", "x twin", "p50 ms", "p99 ms", "idle cores", "stall ms", "B/item", "peak B", "snapshots", "each s", "restart s", "empty node s", "elections", "errors")  # fmt: skip
    lines = [table(heads, [[one.get(key) for key in keys] for one in rows])]
    lines += [
        f"to keep {one['size']:,} costs {_share(one['keeping'], 'of_throughput')} of the op/s; "
        f"without other load the nodes take {_share(one['keeping'], 'of_processors')} of the processors for it"
        for one in rows
        if one.get("keeping")
    ]
    lines += [
        f"beside {one['size']:,}, over whole cycles of snapshots, an operation on {names} takes {cycle['us']:g} us of the nodes' "
        f"processors: {cycle['us'] / cycle['twin_us']:.2f} times the twin's"
        + (f"; the op/s are {cycle['of_twin']:.2f} times its" if "of_twin" in cycle else "")
        for one in rows
        for key, names in CYCLES.items()
        if (cycle := one.get(key))
    ]
    return "\n".join(lines)


def run(options: argparse.Namespace) -> int:
    """Measure each size that is not known yet on a cluster of its own, write it at once, and print tables.

    Return 1 if one of them `failed`.
    """
    settings = {"RAFTLOCK_SNAPSHOT_LOG_SIZE": str(options.snapshot_log_size)}
    results = known(options)
    for what in options.hold:
        wanted = options.sizes or [*SIZES[what], *(FULL.get(what, ()) if options.full else ())]
        done = results.setdefault(what, {})
        for size in wanted:
            if str(size) in done:
                continue
            need = size * BYTES_PER_ITEM + options.memory_left
            if available() < need:
                print(f"{what} {size:,}: left out: it needs {need >> 20:,} MiB, and {available() >> 20:,} are free", file=sys.stderr)  # fmt: skip
                continue
            try:
                with own_cluster(settings) as cluster, own_cluster(settings) as twin:
                    job = measure_size(cluster, twin, what, size, options)
                    done[str(size)] = uvloop.run(job) | {"commit": commit(), "machine": machine()}
            except NotKept as error:
                print(f"{what} {size:,}: left out: {error.leases:,} were too many", file=sys.stderr)
            write(options, results)
    bad = False
    for what, done in results.items():
        rows = sorted(done.values(), key=lambda one: one["size"])
        if rows:
            print(show(what, rows))
        bad |= any(failed(one, what) for one in rows)
    print(
        f"op/s: acquire and release, 8 x 256 in flight, {options.seconds:g} s, before and beside what is held; "
        "x twin: over an empty cluster's, in turns; idle cores: "
        f"what all nodes take of one core meanwhile; the longest stall of any node's loop since its start; B/item: growth of "
        f"the largest node; peak B: the most that a node ever had; restart of a killed follower until it has caught up; snapshots after "
        f"{options.snapshot_log_size:,} B of log; {machine_line()}"
    )
    return 1 if bad else 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    add_common(parser, seconds=5.0, endpoints=False)
    parser.add_argument("--hold", nargs="+", choices=HOLD, default=["locks"], metavar="WHAT", help=f"of {', '.join(HOLD)} (default: locks)")  # fmt: skip
    parser.add_argument("--sizes", type=count, nargs="+", metavar="N", help="how many of each (default: some for each kind)")  # fmt: skip
    parser.add_argument("--full", action="store_true", help="also the largest sizes: 1e7 locks, 1e6 renewed, in sessions, waiters, 10,000 connections")  # fmt: skip
    parser.add_argument("--cycle", action="store_true", help="also the processor time of an operation over whole cycles of snapshots: minutes for a large table")  # fmt: skip
    parser.add_argument("--busy", action="store_true", help="the killed follower and the empty node catch up under 8 x 256 in flight")  # fmt: skip
    parser.add_argument("--memory-left", type=count, default=4 << 30, metavar="BYTES", help="a size that would leave less is left out (default: 4294967296)")  # fmt: skip
    parser.add_argument(
        "--snapshot-log-size",
        type=count,
        default=32 << 20,
        metavar="BYTES",
        help="log between snapshots: smaller than a node's default, so that there are some (default: 33554432)",
    )
