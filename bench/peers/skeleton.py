"""The replicated stub as one of the systems that are compared. It has the closed loops only: it keeps no lock."""

import asyncio
import contextlib
import platform
import sys
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from bench.peers.base import LOOPBACK, Place, Running, free_ports, servers, until_ready
from bench.ratios import SKELETON
from bench.skeleton import HOST
from bench.throughput import measure

ROOT = Path(__file__).parents[2]


class Skeleton:
    """Three processes of `bench.skeleton`, driven as raftlock is."""

    name = SKELETON
    version = pinned = f"on Python {platform.python_version()}"
    differs = "three nodes, fsync on a majority before each answer, and nothing else: it answers OK to everything"
    warm_up_s = 1.0
    rehearsals = 0

    def missing(self) -> str | None:
        """See Peer: it is here."""
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        """Run a leader and its followers on loopback. Clients reach only the leader."""
        leader, *followers = map(str, free_ports(len(places)))
        # It runs in the folder of its log, where Python would not find `bench`.
        node = ["env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "bench.skeleton"]
        commands = [[*node, leader, *followers], *([*node, port] for port in followers)]
        with servers(commands, folder) as started:
            asyncio.run(until_ready(partial(_knock, int(leader)), self.name))
            yield Running([f"{HOST}:{leader}"], started)

    async def measure(
        self, leader: str, *, connections: int, depth: int, seconds: float
    ) -> dict[str, Any]:
        """See Peer."""
        return await measure(leader, connections=connections, depth=depth, seconds=seconds)


async def _knock(port: int) -> None:
    _, writer = await asyncio.open_connection(HOST, port)
    writer.close()
    await writer.wait_closed()
