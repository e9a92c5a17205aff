"""A background open loop that follows the leader through faults.

It runs in its own process, so that its CPU time does not show up as gaps in the measured clients,
and exits when its stdin closes. Like a real client it keeps its sessions and retries what was in
flight; new sessions would leave locks behind and grow the table with each fault.
"""

import asyncio
import contextlib
import math
import subprocess
import sys
import time
from collections.abc import Awaitable, Iterator, Sequence
from pathlib import Path

import uvloop

from bench.loads.open_loop import OpenConnection, OpenLoop, OpenTally, slots_each
from bench.report.results import BenchError
from raftlock.client import NodeStatus, Unavailable
from raftlock.client.arguments import host_and_port
from raftlock.client.net.connection import fetch_status
from raftlock.loadgen.connection import REPEAT_AFTER_S

CONNECTIONS = 8
POLL_S = 0.05
STATUS_TIMEOUT_S = 1.0


class RoamingSession(OpenConnection):
    """A session whose slots outlive its connections."""

    def lost(self) -> None:
        """Keep the slots for the next connection."""

    async def move_to(self, endpoint: str) -> None:
        """Reconnect and resend unanswered requests. Nothing else may be sent meanwhile."""
        if self._transport is not None:
            self._transport.abort()
        # Let pending retries fire into the closed connection; they are all resent below.
        await asyncio.sleep(REPEAT_AFTER_S if self._to_repeat else 0)
        self._buffer.clear()
        loop = asyncio.get_running_loop()
        self.opened = loop.create_future()
        await loop.create_connection(lambda: self, *host_and_port(endpoint))
        await self.opened
        self.keep_alive()
        for slot in set(range(len(self._names))).difference(self.free):
            self.repeat(self._request(slot))


class BackgroundLoad:
    """A fixed rate of operations on whichever node leads."""

    def __init__(self, endpoints: Sequence[str], rate: float) -> None:
        self._endpoints = endpoints
        self._rate = rate
        self._tally = OpenTally()
        slots = slots_each(rate, CONNECTIONS)
        self._sessions = [
            RoamingSession(number, slots, self._tally) for number in range(CONNECTIONS)
        ]
        self.answered = 0
        """Completed operations; final once `run` has returned."""

    async def run(self, over: Awaitable[object]) -> None:
        async with asyncio.TaskGroup() as group:
            following = group.create_task(self._follow())
            await over
            following.cancel()
        for session in self._sessions:
            session.close()

    async def _follow(self) -> None:
        # A frozen or partitioned leader returns no errors, so only its successor reveals the change.
        endpoint, status = await self._leader_after(0)
        while True:
            async with asyncio.TaskGroup() as group:
                load = group.create_task(self._load(endpoint))
                endpoint, status = await self._leader_after(status.term)
                load.cancel()

    async def _leader_after(self, term: int) -> tuple[str, NodeStatus]:
        """Return the first leader of a later term. Nodes are polled concurrently, as one may hang."""

        async def leads(endpoint: str) -> tuple[str, NodeStatus]:
            while True:
                with contextlib.suppress(OSError, TimeoutError, Unavailable):
                    status = await fetch_status(endpoint, timeout=STATUS_TIMEOUT_S)
                    if status.role == "leader" and status.healthy and status.term > term:
                        return endpoint, status
                await asyncio.sleep(POLL_S)

        async with asyncio.TaskGroup() as group:
            asking = [group.create_task(leads(endpoint)) for endpoint in self._endpoints]
            found, silent = await asyncio.wait(asking, return_when=asyncio.FIRST_COMPLETED)
            for task in silent:
                task.cancel()
        return found.pop().result()

    async def _load(self, endpoint: str) -> None:
        """Restart the loop whenever it overflows or cannot connect, dropping its backlog."""
        tally = self._tally
        while True:
            try:
                for session in self._sessions:
                    await session.move_to(endpoint)
                await OpenLoop(self._sessions, tally, self._rate).run(math.inf)
            except OSError:
                await asyncio.sleep(POLL_S)
            finally:
                self.answered += len(tally.latencies)
                del tally.latencies[:], tally.intended[:]
                tally.backlog_max = 0


@contextlib.contextmanager
def background_load(endpoints: Sequence[str], rate: float | None) -> Iterator[dict[str, int]]:
    """Run the load during the block, if there is a rate. Raise BenchError if its process fails.

    Afterwards the yielded dict holds `beside_per_second`, the achieved rate including gaps.
    """
    figures: dict[str, int] = {}
    if rate is None:
        yield figures
        return
    command = [sys.executable, "-m", __name__, str(rate), *endpoints]
    root = Path(__file__).parents[2]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=root) as load:
        try:
            yield figures
        finally:
            output, _ = load.communicate()
    if load.returncode:
        raise BenchError(f"--beside: the background load exited with code {load.returncode}")
    figures["beside_per_second"] = int(output)


async def _main(rate: str, *endpoints: str) -> None:
    load, began = BackgroundLoad(endpoints, float(rate)), time.monotonic()
    # Not in a thread: a blocked read would keep the process alive after the load has failed.
    stdin = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(stdin)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    await load.run(stdin.read())
    print(round(load.answered / (time.monotonic() - began)))


if __name__ == "__main__":
    uvloop.run(_main(*sys.argv[1:]))
