"""The duration of `raftlock backup` with a large table and a full key space, and its effect on the leader.

A probe asks the leader for a stale read, one at a time, during the backup and for as long again
after it. Its slowest answer bounds the leader's longest stall in each period.
"""

import argparse
import asyncio
import base64
import itertools
import json
import sys
import tempfile
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import uvloop

from bench.harness.cluster import ETCD_GATEWAYS, LocalCluster, local_cluster
from bench.loads.idle import hold_locks
from bench.report.machine import machine_line
from bench.report.options import count
from bench.report.results import BenchError, write
from bench.report.table import records_table
from raftlock.client import AsyncClient
from raftlock.loadgen.load import find_leader

PUTS_PER_TRANSACTION = 100
FILL_SIZE_MAX = 512 << 10
"""Bytes of values in one transaction."""
PROBE_EVERY_S = 0.002
COLUMNS = {
    "locks": "locks",
    "keys": "keys",
    "size_bytes": "bytes",
    "backup_s": "backup s",
    "probe_max_ms": "probe max ms",
    "idle_probe_max_ms": "after it",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--locks", type=count, default=1_000_000, help="held locks")
    parser.add_argument("--value-size", type=count, default=16, help="bytes of each key's value")


def run(options: argparse.Namespace) -> int:
    with local_cluster({ETCD_GATEWAYS: "1"}) as cluster, tempfile.TemporaryDirectory() as folder:
        result = uvloop.run(measure(cluster, Path(folder, "bench.backup"), options))
    print(records_table(COLUMNS, [result]))
    print(machine_line())
    write(options, result)
    return 0


async def measure(cluster: LocalCluster, file: Path, options: argparse.Namespace) -> dict[str, Any]:
    leader = await find_leader(cluster.endpoints)
    holding = await hold_locks(leader, options.locks)
    if holding.errors:
        raise BenchError(f"acquires were refused: {dict(holding.errors)}")
    await asyncio.to_thread(fill_key_space, cluster.etcd_address(leader), options.value_size)
    async with AsyncClient(leader) as client:
        await client.settings()
        began = time.perf_counter()
        command = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "raftlock.cli.main", "backup", str(file)),
            *("--endpoints", leader, "--json"),
            stdout=asyncio.subprocess.PIPE,
        )
        printed = asyncio.create_task(command.communicate())
        during_ms = await slowest_probe_ms(client, printed)
        took_s = time.perf_counter() - began
        after_ms = await slowest_probe_ms(client, asyncio.create_task(asyncio.sleep(took_s)))
    if command.returncode:
        raise BenchError("the backup failed")
    return {
        "locks": options.locks,
        "keys": json.loads(printed.result()[0])["keys"],
        "size_bytes": (await asyncio.to_thread(file.stat)).st_size,
        "backup_s": round(took_s, 2),
        "probe_max_ms": during_ms,
        "idle_probe_max_ms": after_ms,
    }


async def slowest_probe_ms(client: AsyncClient, until: asyncio.Task[Any]) -> float:
    slowest_s = 0.0
    while not until.done():
        began = time.perf_counter()
        await client.get("probe", stale=True)
        slowest_s = max(slowest_s, time.perf_counter() - began)
        await asyncio.sleep(PROBE_EVERY_S)
    return round(slowest_s * 1e3, 1)


def fill_key_space(address: str, value_size: int) -> None:
    """Put keys through the etcd gateway until it has no space for more."""
    value = base64.b64encode(bytes(value_size)).decode()
    keys = (base64.b64encode(b"key/%d" % number).decode() for number in itertools.count())
    puts = max(1, min(PUTS_PER_TRANSACTION, FILL_SIZE_MAX // value_size))
    with closing(HTTPConnection(address, timeout=60)) as http:
        answer: dict[str, Any] = {}
        while "message" not in answer:
            success = [{"request_put": {"key": next(keys), "value": value}} for _ in range(puts)]
            http.request("POST", "/v3/kv/txn", json.dumps({"success": success}))
            answer = json.load(http.getresponse())
    if "space exceeded" not in answer["message"]:
        raise BenchError(f"filling the key space: {answer['message']}")
