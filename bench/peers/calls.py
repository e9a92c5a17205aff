"""Loads on a peer whose client makes calls that are awaited: an open loop, and reads on the nodes that do not lead.

It owns the tasks and what they count. What a call is, the peer's `Caller` knows.
"""

import asyncio
import contextlib
import os
import time
from collections import deque
from collections.abc import AsyncIterator, Sequence
from typing import Any, Protocol

from bench.open_loop import OpenLoop, OpenTally
from bench.peers.base import PeerTally, Replicated, result_of, timed

SLOTS = 256
"""Calls of an open loop under way on one connection, as in the pipelined workload."""
NAMES_READ = 1_000
OPENING_AT_ONCE = 32
"""Below the backlog of 50 that a JVM listens with."""


class Refused(Exception):
    """A call did not do what it should. The text is what is counted."""


class Locker(Protocol):
    """What takes locks and gives them back. Each call may raise Refused."""

    async def acquire(self, name: str) -> int:
        """Take a free lock. Return a number above 0 that `release` wants."""

    async def release(self, name: str, grant: int) -> None:
        """Give it back."""


class Caller(Locker, Protocol):
    """One connection to one node."""

    async def is_held(self, name: str, *, stale: bool) -> bool:
        """Ask about a lock: linearizably, or what this node has."""

    async def close(self) -> None:
        """Let the connection go."""


class Called(Replicated, Protocol):
    """A system that has such a client."""

    async def caller(self, address: str) -> Caller:
        """Connect to a node."""


@contextlib.asynccontextmanager
async def callers(
    peer: Called, addresses: Sequence[str], count: int
) -> AsyncIterator[list[Caller]]:
    """Give so many connections, spread over the addresses. If one cannot be opened, close the others and raise why."""
    room = asyncio.Semaphore(OPENING_AT_ONCE)

    async def connect(number: int) -> Caller:
        async with room:
            return await peer.caller(addresses[number % len(addresses)])

    tried = await asyncio.gather(*map(connect, range(count)), return_exceptions=True)
    opened = [one for one in tried if not isinstance(one, BaseException)]
    try:
        for one in tried:
            if isinstance(one, BaseException):
                raise one
        yield opened
    finally:
        await asyncio.gather(*(caller.close() for caller in opened))


class PacedCaller:
    """A connection whose slots do their next operation when the pacer says so (`open_loop.Paced`)."""

    def __init__(self, caller: Locker, tally: OpenTally) -> None:
        self._caller = caller
        self._tally = tally
        self._prefix = f"open-{os.urandom(4).hex()}-"
        self._grants = [0] * SLOTS
        self.calls: set[asyncio.Task[None]] = set()
        self.free = deque(range(SLOTS))

    @property
    def unanswered(self) -> int:
        """Return how many operations are in flight."""
        return len(self.calls)

    def keep_alive(self) -> None:
        """Do nothing: the library keeps its connection."""

    def send_due(self, times: list[float]) -> None:
        """Begin the next operation of as many free slots as there are times."""
        for intended in times:
            call = asyncio.create_task(self._operate(self.free.popleft(), intended))
            self.calls.add(call)
            call.add_done_callback(self.calls.discard)

    async def _operate(self, slot: int, intended: float) -> None:
        name, grant = f"{self._prefix}{slot}", self._grants[slot]
        self._grants[slot] = 0
        try:
            if grant:
                await self._caller.release(name, grant)
            else:
                self._grants[slot] = await self._caller.acquire(name)
        except Refused as why:
            self._tally.refused(str(why))
        else:
            self._tally.intended.append(intended)
            self._tally.latencies.append(time.perf_counter() - intended)
        self.free.append(slot)


async def open_loop_of_calls(
    opened: Sequence[Locker], *, rate: float, seconds: float, tally: OpenTally
) -> None:
    """Run an open loop over these connections."""
    paced = [PacedCaller(caller, tally) for caller in opened]
    await OpenLoop(list(paced), tally, rate).run(seconds)
    # It may have given up with calls under way: they end before their connections do.
    await asyncio.gather(*(call for one in paced for call in one.calls))


async def reads(
    holder: Caller, readers: Sequence[Caller], *, depth: int, seconds: float
) -> dict[str, Any]:
    """Return `result_of` linearizable and of stale reads, as `bench follower` does them: every second name is held."""
    run = os.urandom(4).hex()
    names = [f"read-{run}-{number}" for number in range(NAMES_READ)]
    await asyncio.gather(*map(holder.acquire, names[::2]))
    return {
        kind: await _reads(list(readers) * depth, names, seconds, stale=stale)
        for kind, stale in (("linearizable", False), ("stale", True))
    }


async def _reads(
    readers: Sequence[Caller], names: Sequence[str], seconds: float, *, stale: bool
) -> dict[str, Any]:
    tally, over = PeerTally(), asyncio.Event()

    async def read_on(number: int, reader: Caller) -> None:
        while not over.is_set():
            number = (number + 1) % len(names)
            began = time.perf_counter()
            try:
                held = await reader.is_held(names[number], stale=stale)
            except Refused as why:
                tally.failed(str(why))
                continue
            if held == (number % 2 == 0):
                tally.operations += 1
                tally.latencies.append(time.perf_counter() - began)
            else:
                tally.failed("wrong")

    async with asyncio.TaskGroup() as group:
        for numbered in enumerate(readers):
            group.create_task(read_on(*numbered))
        result = result_of(tally, await timed(tally, seconds))
        over.set()
    return result
