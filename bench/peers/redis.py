"""Redis: one server, with `SET NX PX` and the compare-and-delete script of redis-py's Lock.

The closed loop speaks RESP directly and batches its writes, as raftlock's generator does. That
costs less than redis-py, which favours Redis.
"""

import asyncio
import contextlib
import os
import shutil
import subprocess
import time
from collections import deque
from collections.abc import Iterator, Sequence
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import cast

import redis.asyncio

from bench.harness.servers import LOOPBACK, Place, Running, free_ports, servers, until_ready
from bench.loads.closed_loop import Result, Shape
from bench.loads.waiters import Waiter
from bench.peers.base import PeerTally
from raftlock.client.arguments import host_and_port
from raftlock.loadgen.load import LEASE_TTL_MS

RELEASE = "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0"


def command(*parts: object) -> bytes:
    """Encode a command of ASCII arguments in RESP."""
    body = "".join(f"${len(part)}\r\n{part}\r\n" for part in map(str, parts))
    return f"*{len(parts)}\r\n{body}".encode()


class RedisConnection(asyncio.Protocol):
    """A connection whose slots acquire and release. Answers arrive in the order of the commands."""

    _transport: asyncio.Transport

    def __init__(self, depth: int, script: str, tally: PeerTally) -> None:
        self._tally = tally
        self._buffer = b""
        run, token = os.urandom(4).hex(), os.urandom(16).hex()
        names = [f"bench:{run}:{slot}" for slot in range(depth)]
        self._acquires = [command("SET", name, token, "NX", "PX", LEASE_TTL_MS) for name in names]
        self._releases = [command("EVALSHA", script, 1, name, token) for name in names]
        self._in_flight = deque(range(depth))
        self._held = [False] * depth
        self._sent_at: list[float] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def connection_lost(self, _exc: Exception | None) -> None:
        self._tally.record(0.0, "connection lost")

    def start(self) -> None:
        self._sent_at = [time.perf_counter()] * len(self._held)
        self._transport.write(b"".join(self._acquires))

    def data_received(self, data: bytes) -> None:
        *lines, self._buffer = (self._buffer + data).split(b"\r\n")
        now = time.perf_counter()
        tally, held, in_flight = self._tally, self._held, self._in_flight
        out: list[bytes] = []
        for line in lines:
            slot = in_flight.popleft()
            if line == (b":1" if held[slot] else b"+OK"):
                # Inline, because at Redis's rate a call would show in the result.
                tally.operations += 1
                tally.latencies.append(now - self._sent_at[slot])
            else:
                tally.record(0.0, line.decode()[:40] or "empty")
            held[slot] = not held[slot] and line == b"+OK"
            self._sent_at[slot] = now
            in_flight.append(slot)
            out.append(self._releases[slot] if held[slot] else self._acquires[slot])
        self._transport.write(b"".join(out))


class RedisWaiter:
    """A client of redis-py's Lock, with its defaults."""

    def __init__(self, address: str, name: str) -> None:
        self._client = redis.asyncio.Redis.from_url(f"redis://{address}")
        self._lock = self._client.lock(name, timeout=LEASE_TTL_MS / 1_000)

    async def lock(self) -> None:
        await self._lock.acquire()

    async def unlock(self) -> None:
        await self._lock.release()

    async def close(self) -> None:
        await self._client.aclose()


class Redis:
    """One server, either with an append-only file synced on every write, or in memory only."""

    recipe = "redis-py's Lock, which polls every 100 ms; no queue"
    pinned = "7"
    version = ""
    warm_up_s = 1.0
    rehearsals = 0

    def __init__(self, *, aof: bool) -> None:
        self._aof = aof
        self.name = "redis" if aof else "redis_memory"
        durability = "fsync before each answer" if aof else "nothing on disk"
        self.differs = f"one node, no replication; no fencing token, no queue; {durability}"

    def missing(self) -> str | None:
        if shutil.which("redis-server") is None:
            return "redis-server is not on PATH (Debian: redis-server)"
        output = subprocess.check_output(["redis-server", "--version"], text=True)
        self.version = f"{output.partition('v=')[2].split()[0]}, redis-py {version('redis')}"
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:  # noqa: ARG002 - one node
        (port,) = free_ports(1)
        line = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
        line += ["--appendonly", "yes" if self._aof else "no", "--appendfsync", "always"]
        line += ["--dir", str(folder), "--maxclients", "5000"]

        async def probe() -> None:
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.close()

        with servers([line], folder) as started:
            asyncio.run(until_ready(probe, self.name))
            yield Running([f"127.0.0.1:{port}"], started)

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:
        return [RedisWaiter(leader, name) for _ in range(count)]

    async def measure(self, leader: str, shape: Shape, seconds: float) -> Result:
        connections, depth = shape
        async with redis.asyncio.Redis.from_url(f"redis://{leader}") as client:
            script = await client.script_load(RELEASE)
        tally, loop = PeerTally(), asyncio.get_running_loop()
        make, opened = partial(RedisConnection, depth, script, tally), []
        with contextlib.ExitStack() as stack:
            for _ in range(connections):
                transport, connection = await loop.create_connection(make, *host_and_port(leader))
                stack.callback(transport.abort)
                opened.append(connection)
            for connection in opened:
                connection.start()
            return await tally.measure(seconds)
