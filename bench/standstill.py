"""`python -m bench standstill`: all nodes stand still together under full load, as on a host that has other guests.

No leader may be lost for that. The load goes on meanwhile, so the nodes come back to full sockets.
With --disk the nodes run, and it is their disk that another program keeps busy.
"""

import argparse
import asyncio
import contextlib
import os
import random
import signal
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import uvloop

from bench.cluster import OwnCluster, own_cluster
from bench.process import statuses
from bench.report import add_common, count, machine_line, write
from bench.throughput import under_load

HELP = "all nodes are stopped together under full load, again and again: is a leader lost?"
PAUSE_S = (0.3, 0.6)
"""Around the election timeouts: the nodes wake just before theirs, and just after."""
BETWEEN_S = 0.7
COPY_MIB = 1_024


@contextlib.contextmanager
def stopped(pids: Sequence[int], rng: random.Random) -> Iterator[None]:
    """Stop processes meanwhile. They stop in any order, and go on in any other."""
    try:
        for pid in rng.sample(pids, len(pids)):
            os.kill(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in rng.sample(pids, len(pids)):
            os.kill(pid, signal.SIGCONT)


def copy_into(folder: Path) -> None:
    """Write a large file, sync it and delete it, as a backup or the pull of an image would."""
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        file.writelines([bytes(1 << 20)] * COPY_MIB)
        os.fsync(file)


async def measure(cluster: OwnCluster, *, pauses: int, seed: int, disk: bool) -> dict[str, Any]:
    """Return how many terms passed over the pauses, what the nodes said of it, and what was refused."""
    rng, errors = random.Random(seed), Counter[str]()
    before = (await statuses(cluster.endpoints)).values()
    async with under_load(cluster.endpoints, errors):
        for _ in range(pauses):
            await asyncio.sleep(BETWEEN_S)
            if disk:
                await asyncio.to_thread(copy_into, cluster.folder)
                continue
            with stopped([node.pid for node in before], rng):
                await asyncio.sleep(rng.uniform(*PAUSE_S))
    after = (await statuses(cluster.endpoints)).values()
    terms = max(node.term for node in after) - max(node.term for node in before)
    said = cluster.said_of_leaders() if terms else []
    return {"terms_passed": terms, "said_of_leaders": said, "errors": dict(errors)}


def run(options: argparse.Namespace) -> int:
    """Pause a cluster of our own; print and write what was seen. Return 1 if a leader was lost."""
    with own_cluster() as cluster:
        result = uvloop.run(
            measure(cluster, pauses=options.pauses, seed=options.seed, disk=options.disk)
        )
    slow_disks = sum(one.get("why") == "disk_slow" for one in result["said_of_leaders"])
    what = (
        f"files of {COPY_MIB:,} MiB"
        if options.disk
        else f"pauses of {PAUSE_S[0]:g} to {PAUSE_S[1]:g} s"
    )
    print(
        f"{options.pauses} {what}: {result['terms_passed']} terms passed, "
        f"{slow_disks} hand-overs for a slow disk; errors: {result['errors'] or 'none'}; {machine_line()}"
    )
    write(options, result)
    return 1 if result["terms_passed"] or result["errors"] else 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    parser.add_argument("--pauses", type=count, default=100, help="default: 100")
    parser.add_argument("--seed", type=int, default=1, help="of their lengths (default: 1)")
    parser.add_argument(
        "--disk", action="store_true", help="write a large file instead of each pause"
    )
    add_common(parser, endpoints=False)
