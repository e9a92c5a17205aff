"""An open loop that follows the leader from fault to fault: what the other users of a cluster do meanwhile.

It is a process of its own, or its work would pass for gaps of the clients that are measured. It ends when its standard
input does, so also with a run that is killed. It keeps its sessions and repeats what was in flight, as a client does:
new sessions would leave the old ones' locks and outcomes in the table, which would grow with each fault.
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

from bench.open_loop import OpenConnection, OpenLoop, OpenTally, slots_each
from bench.report import NoResult
from raftlock.client import NodeStatus, Unavailable
from raftlock.client.arguments import host_and_port
from raftlock.client.connection import fetch_status
from raftlock.client.lean import REPEAT_AFTER_S

CONNECTIONS = 8
POLL_S = 0.05
STATUS_TIMEOUT_S = 1.0


class Roaming(OpenConnection):
    """A session whose slots outlive its connections."""

    def lost(self) -> None:
        """Keep the slots as they are, for the next node."""

    async def move_to(self, endpoint: str) -> None:
        """Go on at a node, and repeat what has no answer. Nothing may be sent meanwhile. Raise OSError if it is not there."""
        if self._transport is not None:
            self._transport.abort()
        # The old connection ends meanwhile, and what waited to be repeated goes nowhere: it would be sent twice.
        await asyncio.sleep(REPEAT_AFTER_S if self._to_repeat else 0)
        self._buffer.clear()
        loop = asyncio.get_running_loop()
        self.opened = loop.create_future()
        await loop.create_connection(lambda: self, *host_and_port(endpoint))
        await self.opened
        self.keep_alive()
        for slot in set(range(len(self._names))).difference(self.free):
            self.repeat(self._request(slot))


class SteadyLoad:
    """So many operations a second, on whichever node leads."""

    def __init__(self, endpoints: Sequence[str], rate: float) -> None:
        self._endpoints = endpoints
        self._rate = rate
        self._tally = OpenTally()
        slots = slots_each(rate, CONNECTIONS)
        self._sessions = [Roaming(number, slots, self._tally) for number in range(CONNECTIONS)]
        self.answered = 0
        """Operations that were done; all are counted once `run` has returned."""

    async def run(self, over: Awaitable[object]) -> None:
        """Keep the load going until it is `over`."""
        async with asyncio.TaskGroup() as group:
            following = group.create_task(self._follow())
            await over
            following.cancel()
        for session in self._sessions:
            session.close()

    async def _follow(self) -> None:
        # A leader that is stopped or cut off refuses nothing: only the others can tell that it is time to move.
        endpoint, status = await self._leader_after(0)
        while True:
            async with asyncio.TaskGroup() as group:
                load = group.create_task(self._load(endpoint))
                endpoint, status = await self._leader_after(status.term)
                load.cancel()

    async def _leader_after(self, term: int) -> tuple[str, NodeStatus]:
        """Return the first node that serves in a later term. Each is asked apart, so a silent one delays no other."""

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
        """Begin anew whenever the loop gives up, or the node cannot be reached. What was due and not yet sent is dropped."""
        tally = self._tally
        while True:
            try:
                for session in self._sessions:
                    await session.move_to(endpoint)
                await OpenLoop(list(self._sessions), tally, self._rate).run(math.inf)
            except OSError:
                await asyncio.sleep(POLL_S)
            finally:
                self.answered += len(tally.latencies)
                del tally.latencies[:], tally.intended[:]
                tally.backlog_max = 0


@contextlib.contextmanager
def beside(endpoints: Sequence[str], rate: float | None) -> Iterator[dict[str, int]]:
    """Keep the load going meanwhile; none without a rate. Raise NoResult if its process fails.

    What is given holds `beside_per_second` afterwards: the operations that were done, over the whole time.
    """
    figures: dict[str, int] = {}
    if rate is None:
        yield figures
        return
    command = [sys.executable, "-m", __name__, str(rate), *endpoints]
    root = Path(__file__).parents[1]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=root) as load:
        try:
            yield figures
        finally:
            said, _ = load.communicate()
    if load.returncode:
        raise NoResult(f"--beside: the load ended with exit code {load.returncode}")
    figures["beside_per_second"] = int(said)


async def _main(rate: str, *endpoints: str) -> None:
    load, began = SteadyLoad(endpoints, float(rate)), time.monotonic()
    # Not in a thread: one that still reads would keep a process whose load has failed.
    told = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(told)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    await load.run(told.read())
    print(round(load.answered / (time.monotonic() - began)))


if __name__ == "__main__":
    uvloop.run(_main(*sys.argv[1:]))
