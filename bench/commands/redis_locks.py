"""Lock cycles of redis-py's Lock on raftlock's Redis port, and on a durable, replicated Redis.

Each client has a lock of its own. Redis has two replicas and `appendfsync always`, and each acquire
and release is followed by `WAIT 1`, which makes a majority. raftlock has three nodes, and its
clients use the leader's port. The systems take turns, and each figure is that of the median round.
"""

import argparse
import asyncio
import contextlib
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import redis.asyncio
import uvloop

from bench.harness.process import CpuMeter
from bench.harness.servers import LOOPBACK, Refused, Running, free_ports, servers, until_ready
from bench.peers.base import NODES
from bench.peers.raftlock import nodes
from bench.peers.redis import Redis
from bench.report.machine import machine_line
from bench.report.options import UsageError, add_seconds, count
from bench.report.results import EMPTY_SLICE, BenchError, expect, write
from bench.report.table import records_table
from bench.stats.rounds import interleaved, median_round, spread
from raftlock.loadgen.load import LEASE_TTL_MS, find_leader

TARGET = 0.5
WARM_UP_S = 1.0
COLUMNS = {
    "system": "system",
    "per_second": "cycles/s",
    "spread": "spread",
    "servers_us": "servers' CPU us/cycle",
    "clients_us": "clients' CPU us/cycle",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--clients", type=count, default=64, help="each with a connection")
    parser.add_argument("--rounds", type=count, default=5, help="of each system")
    add_seconds(parser, 4.0)


def _connect(address: str) -> redis.asyncio.Redis:
    # WAIT covers only the writes of its own connection.
    return redis.asyncio.Redis.from_url(f"redis://{address}", single_connection_client=True)


async def _serves(address: str, replicas: int) -> None:
    try:
        async with _connect(address) as client:
            await client.set("ready", 1, px=1_000)
            if replicas and await client.wait(replicas, 100) < replicas:
                raise Refused("its replicas are not in sync")
    except redis.RedisError as error:
        raise Refused(str(error)) from error


@contextlib.contextmanager
def _redis(folder: Path) -> Iterator[Running]:
    ports = list(map(str, free_ports(NODES)))
    lines = []
    for port in ports:
        (folder / port).mkdir()
        line = ["redis-server", "--port", port, "--bind", "127.0.0.1", "--dir", str(folder / port)]
        line += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        line += ["--repl-diskless-sync-delay", "0"]
        lines.append(line if port == ports[0] else [*line, "--replicaof", "127.0.0.1", ports[0]])
    address = f"127.0.0.1:{ports[0]}"
    with servers(lines, folder) as started:
        asyncio.run(until_ready(lambda: _serves(address, NODES - 1), "Redis"))
        yield Running([address], started)


@contextlib.contextmanager
def _raftlock(folder: Path) -> Iterator[Running]:
    with nodes(folder, LOOPBACK, redis=True) as running:
        leader = asyncio.run(find_leader(running.addresses))
        address = running.redis[running.addresses.index(leader)]
        asyncio.run(until_ready(lambda: _serves(address, 0), "raftlock"))
        yield Running([address], running.servers)


async def _measure(system: str, running: Running, clients: int, seconds: float) -> dict[str, Any]:
    async def cycles(name: str, client: redis.asyncio.Redis, until: float) -> int:
        lock, done = client.lock(name, timeout=LEASE_TTL_MS / 1_000, blocking=False), 0
        while time.perf_counter() < until:
            expect(await lock.acquire(), True, f"{system}: acquire of {name}")
            if system == "redis":
                await client.wait(1, 0)
            await lock.release()
            if system == "redis":
                await client.wait(1, 0)
            done += 1
        return done

    async with contextlib.AsyncExitStack() as stack:
        address = running.addresses[0]
        connected = [await stack.enter_async_context(_connect(address)) for _ in range(clients)]
        meter = CpuMeter([process.pid for process in running.servers.processes])
        began, cpu_began = time.perf_counter(), time.process_time()
        with meter:
            loops = (cycles(f"bench:{n}", one, began + seconds) for n, one in enumerate(connected))
            done = sum(await asyncio.gather(*loops))
        if not done:
            raise BenchError(EMPTY_SLICE)
        return {
            "system": system,
            "per_second": done / (time.perf_counter() - began),
            "servers_us": meter.used_s / done * 1e6,
            "clients_us": (time.process_time() - cpu_began) / done * 1e6,
        }


def run(options: argparse.Namespace) -> int:
    peer = Redis(aof=True)
    if problem := peer.missing():
        raise UsageError(problem)
    with contextlib.ExitStack() as stack:
        systems = {}
        for name, start in (("raftlock", _raftlock), ("redis", _redis)):
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="raftlock-bench-"))
            systems[name] = stack.enter_context(start(Path(folder)))

        def measure(name: str, seconds: float) -> dict[str, Any]:
            try:
                return uvloop.run(_measure(name, systems[name], options.clients, seconds))
            except redis.RedisError as error:
                raise BenchError(f"{name}: {error}") from error

        rounds: dict[str, list[dict[str, Any]]] = {name: [] for name in systems}
        for name in systems:
            measure(name, min(WARM_UP_S, options.seconds))
        for order in interleaved(list(systems), options.rounds):
            for name in order:
                rounds[name].append(measure(name, options.seconds))
    rows: list[dict[str, Any]] = [
        median_round(found, lambda one: one["per_second"])
        | {"spread": spread([one["per_second"] for one in found])}
        for found in rounds.values()
    ]
    ratio = rows[0]["per_second"] / rows[1]["per_second"]
    print(records_table(COLUMNS, rows))
    print(f"ratio {ratio:.2f}, target {TARGET}; Redis {peer.version}; {machine_line()}")
    write(options, {"systems": rows, "ratio": ratio, "redis": peer.version})
    return 0
