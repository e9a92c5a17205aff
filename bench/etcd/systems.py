"""The two systems that answer etcd's API, and the probe that runs while their leaders are killed."""

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from importlib.metadata import version
from pathlib import Path

from bench.etcd.go_client import GoClient, Result
from bench.harness.servers import LOOPBACK, Place, Running
from bench.peers.etcd import Etcd
from bench.peers.raftlock import nodes
from bench.stats.gaps import Probe
from bench.stats.ratios import OURS


class Reference(Etcd):
    """etcd, probed by the Go client."""

    def __init__(self, client: GoClient) -> None:
        self.client = client
        self.violations: list[str] = []
        """What all loads on this system have found."""

    def checked(self, result: Result) -> Result:
        """Keep the violations of a load's result, and return the rest."""
        self.violations += result.pop("violations")
        return result

    async def run_probe(self, running: Running, probe: Probe, clients: int) -> None:
        traces = [probe.trace() for _ in range(clients)]
        async with self.client.run(running.addresses, "probe", clients=clients) as load:
            over = asyncio.create_task(probe.over.wait())
            over.add_done_callback(lambda _: load.stop())
            try:
                while isinstance(line := await load.read(), list):
                    client, granted_at = line
                    traces[client].granted_at.append(granted_at)
            finally:
                over.cancel()
        probe.refused += sum(self.checked(line)["errors"].values())


class Gateways(Reference):
    """raftlock, of which the benchmark uses only the gateways' addresses."""

    name = OURS

    def missing(self) -> str | None:
        self.version = version("raftlock")
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        with nodes(folder, places, gateways=True) as running:
            yield running
