"""PySyncObj: three processes with its ReplLockManager. It is a library: the load runs inside the leader's process.

Its log is in memory, and nothing is synced to a disk. This module starts the processes and asks them;
what they do is in `pysyncobj_node`.
"""

import asyncio
import contextlib
import json
import os
import sys
from collections.abc import Collection, Iterator, Sequence
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

from bench.gaps import Probe, Witness
from bench.peers.base import (
    LOOPBACK,
    PeerTally,
    Place,
    Running,
    Servers,
    free_ports,
    result_of,
    servers,
    until_ready,
)
from bench.peers.calls import Refused
from bench.peers.pysyncobj_node import Inside

NODES = 3
POLL_S = 0.05
FOR_A_LARGE_TABLE = {"logCompactionMinEntries": 10**9, "raftMinTimeout": 3.0, "raftMaxTimeout": 3.5}
"""By default it pickles the whole table every 5,000 entries on its one thread, and loses its leader during the fill."""


class PySyncObj:
    """Three PySyncObj nodes."""

    name = "pysyncobj"
    pinned = "0.3.17"
    warm_up_s = 1.0
    rehearsals = 0
    differs = (
        "three nodes, nothing on disk; no fencing token, no queue; the load is inside the leader, "
        "append entries each 2 ms instead of 100"
    )
    recipe = Inside.recipe

    def __init__(self) -> None:
        self.version = ""
        self._servers: Servers
        self._asking = [asyncio.Lock() for _ in range(NODES)]

    def missing(self) -> str | None:
        """Look for the library."""
        try:
            self.version = version("pysyncobj")
        except PackageNotFoundError:
            return "pysyncobj is not installed (PyPI: pysyncobj==0.3.17)"
        return None

    @contextlib.contextmanager
    def running(self, folder: Path, places: Sequence[Place] = LOOPBACK) -> Iterator[Running]:
        """Run three nodes on free ports."""
        ports = free_ports(NODES)
        addresses = [f"{place.host}:{port}" for place, port in zip(places, ports, strict=True)]
        commands = [
            [
                *places[i].prefix, sys.executable, "-m", "bench.peers.pysyncobj_node", own,
                *(other for other in addresses if other != own),
            ]
            for i, own in enumerate(addresses)
        ]  # fmt: skip
        with servers(commands, folder, talk=True) as started:
            self._servers = started
            running = Running(addresses, started)

            async def probe() -> None:
                if not any(await self.roles(running)):
                    raise ConnectionError("no node leads yet")

            asyncio.run(until_ready(probe, self.name))
            yield running

    async def _ask(self, number: int, question: dict[str, Any]) -> Any:
        """Ask a node's process over its standard input; its answer is one line."""
        async with self._asking[number]:
            process = self._servers.processes[number]
            assert process.stdin is not None
            assert process.stdout is not None
            try:
                # Past the buffer: a question to a killed node would stay there, and fail again when the pipe is closed.
                os.write(process.stdin.fileno(), json.dumps(question).encode() + b"\n")
                line = await asyncio.to_thread(process.stdout.readline)
            except OSError:
                line = b""
            if not line:
                raise ConnectionResetError(f"pysyncobj's node {number} ended")
            return json.loads(line)

    async def measure(
        self,
        leader: str,  # noqa: ARG002 - the load is inside a node
        *,
        connections: int,
        depth: int,
        seconds: float,
    ) -> dict[str, Any]:
        """See Peer."""
        question = {"slots": connections * depth, "seconds": seconds}
        return await self._ask_leader(question) or result_of(PeerTally(errors={"no leader": 1}), seconds)  # fmt: skip

    async def on_one_lock(self, names: Collection[str]) -> dict[str, Any]:
        """Return what `bench.contest.on_one_lock` finds inside the leader. Raise RuntimeError if there is none."""
        found = await self._ask_leader({"one_lock": list(names)})
        if found is None:
            raise RuntimeError("pysyncobj lost its leader")
        return found

    async def inside(self, load: str, **terms: float) -> dict[str, Any]:
        """Return the result of a method of `pysyncobj_node.Loads` inside the leader. Raise Refused if there is none."""
        found = await self._ask_leader({"load": load, "terms": terms}) or {"refused": "no leader"}
        if "refused" in found:
            raise Refused(found["refused"])
        return found

    async def with_many_leases(self, load: str, **terms: float) -> dict[str, Any]:
        """Do as `inside`, with the settings that so many need."""
        for number in range(NODES):
            await self._ask(number, {"settings": FOR_A_LARGE_TABLE})
        return await self.inside(load, **terms)

    async def _ask_leader(self, question: dict[str, Any]) -> dict[str, Any] | None:
        for number in range(NODES):
            if await self._ask(number, {"leads": True}):
                answer: dict[str, Any] = await self._ask(number, question)
                return answer
        return None

    async def roles(self, running: Running) -> list[bool | None]:
        """See Replicated."""

        async def ask(number: int) -> bool | None:
            try:
                answer: bool | None = await self._ask(number, {"leads": True})
            except ConnectionResetError:
                return None
            return answer

        return list(await asyncio.gather(*(ask(n) for n in range(len(running.addresses)))))

    async def acquire_all_the_time(self, running: Running, probe: Probe, clients: int) -> None:
        """See Replicated. A client lives in a node: one of the leader's dies with it."""
        # A lock belongs to the loop in which it was first waited for, and each run has a loop of its own.
        self._asking = [asyncio.Lock() for _ in range(NODES)]
        async with asyncio.TaskGroup() as group:
            for number in range(len(running.addresses)):
                share = len(range(number, clients, len(running.addresses)))
                group.create_task(self._acquire_in(number, share, probe))

    async def _acquire_in(self, number: int, clients: int, probe: Probe) -> None:
        """Let a node's process acquire, and fetch its times; begin anew when it was started again."""
        while not probe.over.is_set():
            witnesses = [probe.witness() for _ in range(clients)]
            try:
                await self._ask(number, {"acquire": clients})
                while not probe.over.is_set():
                    await self._fetch(number, witnesses)
                    await asyncio.sleep(POLL_S)
                await self._fetch(number, witnesses)
            except ConnectionResetError:
                for witness in witnesses:
                    witness.gone = True
                await asyncio.sleep(POLL_S)

    async def _fetch(self, number: int, witnesses: Sequence[Witness]) -> None:
        times = await self._ask(number, {"granted": True})
        for witness, since in zip(witnesses, times, strict=True):
            witness.granted_at += since
