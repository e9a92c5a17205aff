"""Two tenants without quotas, at up to three times the capacity, while both hold locks.

The capacity is measured first, with the pipelined workload. The steady tenant then offers a fixed
share of it on a few connections, and the flooding tenant the rest on many. Real clients of both hold
locks with a short TTL throughout, and each lock is checked with the cluster after each step.

The exit code is 1 if a lock was lost, or a request got an error other than OVERLOADED.
"""

import argparse
import asyncio
import multiprocessing
import tempfile
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import uvloop

from bench.harness.cluster import LocalCluster, local_cluster
from bench.loads.closed_loop import PIPELINED, WARM_UP_S, drive
from bench.loads.tenants import Offer, holding, offer_blocking
from bench.report.machine import machine_line
from bench.report.options import add_seconds, count, positive
from bench.report.results import EMPTY_SLICE, BenchError, write
from bench.report.table import table
from raftlock.loadgen.load import find_leader
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_file import new_key

LOADS = (0.5, 1.0, 1.5, 2.0, 3.0)
"""The total offered load of each step, in multiples of the capacity."""
STEADY_SHARE = 0.2
TENANTS = ("steady", "flood")
LOCKS_A_CLIENT = 100


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add_seconds(parser, 8.0)
    add("--peak-seconds", type=positive, default=60.0, help="at three times the capacity")
    add("--steady-connections", type=count, default=4, help="of the steady tenant")
    add("--flood-connections", type=count, default=500, help="of the flooding tenant")
    add("--ttl", type=positive, default=3.0, help="of the held locks, in seconds")
    add("--all-nodes", action="store_true", help="send the load through followers too")


def run(options: argparse.Namespace) -> int:
    keys = {tenant: new_key() for tenant in TENANTS}
    lines = ["[keys]", *(f'{name} = "sha256:{digest_of(key)}"' for name, key in keys.items())]
    lines += ["[[allow]]", f"who = {list(TENANTS)}", 'may = ["lock"]']
    with tempfile.TemporaryDirectory(prefix="raftlock-bench-") as folder:
        access = Path(folder, "access.toml")
        access.write_text("\n".join(lines))
        with local_cluster({"RAFTLOCK_ACCESS": str(access)}) as cluster:
            results = uvloop.run(measure(cluster, keys, options))
    print(table(HEADS, rows_of(results)))
    errors = [step[tenant]["errors"] for step in results["steps"] for tenant in TENANTS]
    print(
        f"capacity {results['capacity']:,} op/s; {results['locks']} locks held; "
        f"errors {[*filter(None, errors)] or 'none'}; {machine_line()}"
    )
    write(options, results)
    return 1 if any(errors) or any(step["locks_lost"] for step in results["steps"]) else 0


async def measure(
    cluster: LocalCluster, keys: dict[str, str], options: argparse.Namespace
) -> dict[str, Any]:
    """Return the capacity, and the result of each step."""
    leader = await find_leader(cluster.endpoints)
    tally, took = await drive(
        leader, PIPELINED, options.seconds, warmup=WARM_UP_S, access_key=keys["steady"]
    )
    if not (capacity := round(tally.operations / took)):
        raise BenchError(EMPTY_SLICE)
    endpoints, steps = cluster.endpoints if options.all_nodes else [leader], []
    holding_locks = holding(
        cluster.endpoints, [*keys.values()], each=LOCKS_A_CLIENT, ttl_s=options.ttl
    )
    # Each tenant has a process of its own, so that no generator delays the other, or the holders.
    with multiprocessing.Manager() as manager, ProcessPoolExecutor(len(TENANTS)) as pool:
        loop = asyncio.get_running_loop()
        connected = manager.Barrier(len(TENANTS))
        async with holding_locks as holders:
            locks = len(holders.locks)
            for load in LOADS:
                seconds = options.peak_seconds if load == LOADS[-1] else options.seconds
                offer = partial(Offer, endpoints, seconds, connected)
                steady = offer(keys["steady"], options.steady_connections, STEADY_SHARE * capacity)
                flood = offer(
                    keys["flood"], options.flood_connections, (load - STEADY_SHARE) * capacity
                )
                found = await asyncio.gather(
                    *(loop.run_in_executor(pool, offer_blocking, one) for one in (steady, flood))
                )
                step = {"load": load, "seconds": seconds, "locks_lost": await holders.count_lost()}
                steps.append(step | dict(zip(TENANTS, found, strict=True)))
    return {"capacity": capacity, "locks": locks, "steps": steps}


HEADS = (
    *("Load", "Seconds", "Steady: offered", "served", "p99 ms"),
    *("Flood: offered", "served", "shed", "p99 ms", "Locks lost"),
)


def rows_of(results: dict[str, Any]) -> list[list[Any]]:
    """Return the rows of the table under HEADS."""
    return [
        [
            *(step["load"], step["seconds"]),
            *(step["steady"][key] for key in ("offered", "served", "p99_ms")),
            *(step["flood"][key] for key in ("offered", "served", "shed", "p99_ms")),
            step["locks_lost"],
        ]
        for step in results["steps"]
    ]
