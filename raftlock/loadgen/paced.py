"""An open loop over a lock table of constant size: new names are acquired, and random old ones released."""

import asyncio
import contextlib
import itertools
import math
import os
import random
import ssl
import time
from array import array
from collections import Counter
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Any

from raftlock.loadgen.connection import SESSION_TTL_MS, LeanConnection, open_all
from raftlock.loadgen.load import STEM
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

TICK_S = 0.001
IN_FLIGHT_MAX = SLOTS_MAX
"""Over all connections, so that even a single one has a slot for each request."""
LATE_MAX_S = 2.0
"""Requests that are this overdue and still unsent are skipped, so that a run ends on time."""
SILENCE_MAX_S = 15.0
RENEWALS_AT_ONCE = 50
FILL_CONNECTIONS = 4
_ACQUIRE, _RELEASE, _OK = int(Op.ACQUIRE), int(Op.RELEASE), int(Status.OK)
_SCRAMBLE, _NAME_MASK = 0x9E3779B97F4A7C15F39CC061, (1 << 96) - 1
"""Multiplying by an odd number permutes the integers modulo 2**96, so names never collide."""

type Request = tuple[Any, ...]


class LoadFailed(Exception):
    """The cluster refused the load for good, or stopped answering."""


@dataclass(slots=True)
class Outcome:
    """What became of the requests that were offered. Latencies count from the scheduled time."""

    latencies: array[float] = field(default_factory=lambda: array("d"))
    skipped: int = 0
    retried: Counter[str] = field(default_factory=Counter)


class _Client(LeanConnection):
    """One connection of a `PacedLoad`. A request's ID is its slot plus 1."""

    def __init__(self, load: PacedLoad, number: int) -> None:
        super().__init__()
        self._load = load
        self.owner = f"raftlock-plan@10.0.{number >> 8 & 255}.{number & 255}"
        self.free: list[int] = []
        self.pending: dict[int, tuple[Request, int, float, Outcome]] = {}
        """By slot: the request, the number of the lock that it acquires, its time and its tally."""

    def lost(self) -> None:
        self._load.failure = "the node closed a connection"

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        load, now = self._load, time.perf_counter()
        for message in messages:
            slot = message[0] - 1
            if slot < 0:
                continue
            request, number, due, outcome = self.pending[slot]
            if not message[2]:
                outcome.retried[Status(message[1]).name] += 1
                load.retried_for = _describe(message)
                self.repeat(request)
                continue
            del self.pending[slot]
            self.free.append(slot)
            load.in_flight -= 1
            load.answered_at = now
            if message[1] == _OK or self.released_before(message):
                outcome.latencies.append(now - due)
                if number:
                    load.numbers.append(number)
                    load.tokens.append(message[4])
            else:
                load.failure = f"a request was refused: {_describe(message)}"


def _describe(message: tuple[Any, ...]) -> str:
    return " ".join(map(str, (Status(message[1]).name, *message[3:])))


type Maker = Callable[[_Client, int], tuple[Request, int]]
"""Returns a request for a client's slot, and the number of the lock that it acquires, or 0."""


class PacedLoad:
    """Clients that hold locks and send requests on a schedule, however slowly they are answered.

    Names are the stem and 24 random digits. Only a lock's number and token are stored.
    """

    def __init__(self, *, ttl_ms: int, stem: str) -> None:
        self._ttl_ms, self._stem = ttl_ms, stem
        self.clients: list[_Client] = []
        # Arrays, because the garbage collector would stall the load scanning lists of millions.
        self.numbers, self.tokens = array("q"), array("q")
        self.in_flight = 0
        self.answered_at = 0.0
        self.failure = self.retried_for = ""
        self._size = self._turn = 0
        self._coming = 0
        """The locks that will be held once every request in flight is answered."""
        self._new = itertools.count(1 + int.from_bytes(os.urandom(7)))
        self._due: float | None = None

    def _name(self, number: int) -> str:
        return f"{self._stem}{number * _SCRAMBLE & _NAME_MASK:024x}"

    def operation(self, client: _Client, slot: int) -> tuple[Request, int]:
        """Make a release if the table has more locks than it should, and otherwise an acquire."""
        numbers, tokens = self.numbers, self.tokens
        if self._coming > self._size and tokens:
            self._coming -= 1
            at = int(random.random() * len(tokens))
            request = (_RELEASE, slot + 1, self._name(numbers[at]), tokens[at])
            numbers[at], tokens[at] = numbers[-1], tokens[-1]
            del numbers[-1], tokens[-1]
            return request, 0
        self._coming += 1
        number = next(self._new)
        key = (client.session, slot, self._turn)
        terms = (client.owner, self._ttl_ms, 0, None)
        return (_ACQUIRE, slot + 1, *key, self._name(number), *terms), number

    def keep_alive(self, client: _Client, slot: int) -> tuple[Request, int]:
        """Make a keep-alive."""
        return (int(Op.KEEP_ALIVE), slot + 1, client.session), 0

    def renewal(self, _client: _Client, slot: int) -> tuple[Request, int]:
        """Make a request that renews RENEWALS_AT_ONCE random leases."""
        chosen = random.sample(range(len(self.tokens)), RENEWALS_AT_ONCE)
        leases = [(self._name(self.numbers[at]), self.tokens[at]) for at in chosen]
        return (int(Op.RENEW), slot + 1, leases), 0

    async def resize(self, locks: int, rate: float) -> None:
        """Acquire or release, at no more than `rate`, until so many locks are held."""
        self._size = locks
        self.answered_at = time.perf_counter()
        while missing := abs(locks - self._coming):
            count = min(missing, IN_FLIGHT_MAX // 2 - self.in_flight, math.ceil(rate * 10 * TICK_S))
            self._send([time.perf_counter()] * count, self.operation, FILL_CONNECTIONS, Outcome())
            await self._pause(10 * TICK_S)
        await self.drain()

    async def offer(
        self, make: Maker, *, rate: float, seconds: float, connections: int, outcome: Outcome
    ) -> None:
        """Send `rate` requests a second, over the first `connections` clients in turn.

        Until `drain` is called, the next call continues this one's schedule, and inherits its delay.
        """
        if self._due is None:
            self._due = self.answered_at = time.perf_counter()
        began, total, done = self._due, round(rate * seconds), 0
        self._due += seconds
        while done < total:
            elapsed = time.perf_counter() - began
            overdue = min(total, int((elapsed - LATE_MAX_S) * rate))
            outcome.skipped += max(0, overdue - done)
            done = max(done, overdue)
            until = min(total, int(elapsed * rate) + 1, done + IN_FLIGHT_MAX - self.in_flight)
            self._send([began + i / rate for i in range(done, until)], make, connections, outcome)
            done = max(done, until)
            await self._pause(TICK_S)

    async def drain(self) -> None:
        """Wait for every answer."""
        self._due = None
        await self._pause(0)
        while self.in_flight:
            await self._pause(TICK_S)

    async def _pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        if self.failure:
            raise LoadFailed(self.failure)
        if not self.in_flight:
            self.answered_at = time.perf_counter()
        elif time.perf_counter() - self.answered_at > SILENCE_MAX_S:
            why = f": {self.retried_for}" if self.retried_for else ""
            raise LoadFailed(f"no request succeeded for {SILENCE_MAX_S:g} s{why}")

    def _send(self, times: list[float], make: Maker, connections: int, outcome: Outcome) -> None:
        connections = min(connections, len(self.clients))
        self.in_flight += len(times)
        for first in range(min(connections, len(times))):
            self._turn += 1
            client = self.clients[self._turn % connections]
            frame = []
            for due in times[first::connections]:
                slot = client.free.pop() if client.free else len(client.pending)
                request, number = make(client, slot)
                client.pending[slot] = (request, number, due, outcome)
                frame.append(request)
            client.send(frame)

    async def keep_sessions_alive(self, every_s: float) -> None:
        """Send each client's keep-alive once in `every_s`, evenly spread, until cancelled."""
        began = time.perf_counter()
        for sent, client in enumerate(itertools.cycle(self.clients), 1):
            early_s = began + sent * every_s / len(self.clients) - time.perf_counter()
            await asyncio.sleep(max(0.0, early_s))
            client.keep_alive()


@contextlib.asynccontextmanager
async def paced_load(
    leader: str,
    *,
    connections: int,
    ttl_ms: int = 0,
    stem: str = STEM,
    keep_alive_s: float = SESSION_TTL_MS / 3_000,
    tls: ssl.SSLContext | None = None,
    access_key: str | None = None,
) -> AsyncIterator[PacedLoad]:
    """Open the clients of a load. Without `ttl_ms`, its locks end with their sessions when it is closed."""
    load = PacedLoad(ttl_ms=ttl_ms, stem=stem)
    load.clients = await open_all(
        leader, lambda number: _Client(load, number), connections, tls, access_key
    )
    keeper = asyncio.create_task(load.keep_sessions_alive(keep_alive_s))
    try:
        yield load
    finally:
        keeper.cancel()
        for client in load.clients:
            client.close()
