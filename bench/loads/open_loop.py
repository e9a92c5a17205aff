"""An open loop: acquires and releases at a fixed rate, however slowly they are answered."""

import asyncio
import math
import os
import time
from array import array
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from raftlock.loadgen.connection import LeanConnection, open_all
from raftlock.loadgen.load import LEASE_TTL_MS
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

STEM = "open:"
"""How the names begin."""
PACE_S = 0.001
"""The pacer's tick, which is part of the measured latency. uvloop's timers have a resolution of
1 ms; a shorter tick would spin on a core that the servers need.
"""
BACKLOG_MAX = 200_000
"""With more operations than this overdue and unsent, the rate is unsustainable and the run ends."""
DRAIN_S = 10.0
KEEP_ALIVE_EVERY_S = 15.0
_ACQUIRE, _RELEASE = int(Op.ACQUIRE), int(Op.RELEASE)
_OK = int(Status.OK)
type AcquireTerms = tuple[str, int, int, dict[str, str] | None]
"""The last fields of an acquire: owner, ttl_ms, wait_ms and metadata."""


class Schedule:
    """Send times that depend only on the rate, to avoid coordinated omission.

    A closed loop sends less while the server is slow, and so omits the worst latencies. Here
    latency counts from each operation's scheduled time, even if it was sent late.
    """

    def __init__(self, rate: float, began: float) -> None:
        self.rate = rate
        self.began = began
        self._next = 0

    def due(self, now: float) -> range:
        """Return the numbers of the operations that have become due since the last call."""
        until = max(self._next, math.floor((now - self.began) * self.rate + 1e-9) + 1)
        numbers = range(self._next, until)
        self._next = until
        return numbers

    def time_of(self, number: int) -> float:
        return self.began + number / self.rate


@dataclass(slots=True)
class OpenTally:
    """The outcome of an open loop. `intended` and `latencies` are parallel arrays, in seconds."""

    intended: array[float] = field(default_factory=lambda: array("d"))
    latencies: array[float] = field(default_factory=lambda: array("d"))
    sent: int = 0
    statuses: dict[str, int] = field(default_factory=dict)
    backlog_max: int = 0
    """The most operations that were due at once without a free slot."""

    @property
    def overflowed(self) -> bool:
        return self.backlog_max > BACKLOG_MAX

    def refused(self, name: str, times: int = 1) -> None:
        """Count an answer other than OK, or a missing one."""
        self.statuses[name] = self.statuses.get(name, 0) + times


class OpenConnection(LeanConnection):
    """A connection whose slots alternate between acquire and release when the pacer says so."""

    def __init__(
        self,
        number: int,
        slots: int,
        tally: OpenTally,
        *,
        ttl_ms: int = LEASE_TTL_MS,
        stem: str = STEM,
    ) -> None:
        super().__init__()
        self._ttl_ms = ttl_ms
        self._tally = tally
        run = os.urandom(3).hex()
        self._names = [f"{stem}{run}:{number}:{slot}" for slot in range(slots)]
        self._tokens = [0] * slots
        self._intended = [0.0] * slots
        self._ns = [0] * slots
        self._n = 0
        self._in_flight = 0
        self.free = deque(range(slots))
        """Slots without a request in flight."""
        self.is_lost = False

    def lost(self) -> None:
        self._tally.refused("connection lost")
        self.free.clear()
        self.is_lost = True

    @property
    def unanswered(self) -> int:
        return 0 if self.is_lost else self._in_flight

    def send_due(self, times: list[float]) -> None:
        """Send one operation for each scheduled time, on free slots."""
        self._n += 1
        frame: list[tuple[Any, ...]] = []
        for intended in times:
            slot = self.free.popleft()
            self._intended[slot] = intended
            self._ns[slot] = self._n
            frame.append(self._request(slot))
        self._in_flight += len(frame)
        self.send(frame)

    def release_all(self) -> None:
        """Release the locks of all free slots. These count as operations that are due now."""
        self.free = deque(slot for slot in self.free if self._tokens[slot])
        self._tally.sent += len(self.free)
        if self.free:
            self.send_due([time.perf_counter()] * len(self.free))

    def _request(self, slot: int) -> tuple[Any, ...]:
        name, token = self._names[slot], self._tokens[slot]
        if token:
            return (_RELEASE, slot + 1, name, token)
        return (_ACQUIRE, slot + 1, self.session, slot, self._ns[slot], name, *self.terms(slot))

    def terms(self, slot: int) -> AcquireTerms:  # noqa: ARG002 - for subclasses
        """Return the terms of a slot's acquire, which must be the same for a retry."""
        return ("bench", self._ttl_ms, 0, None)

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        now = time.perf_counter()
        tally = self._tally
        for message in messages:
            slot = message[0] - 1
            if slot < 0:
                continue
            if not message[2]:
                # Not final: retry, and let the operation's latency keep growing.
                tally.refused(Status(message[1]).name)
                self.repeat(self._request(slot))
                continue
            self._in_flight -= 1
            self.free.append(slot)
            if message[1] == _OK or (self._tokens[slot] and self.released_before(message)):
                tally.intended.append(self._intended[slot])
                tally.latencies.append(now - self._intended[slot])
                self._tokens[slot] = 0 if self._tokens[slot] else message[4]
            else:
                tally.refused(Status(message[1]).name)
                self._tokens[slot] = 0


class OpenLoop:
    """A pacer that spreads a schedule over connections."""

    def __init__(
        self, connections: Sequence[OpenConnection], tally: OpenTally, rate: float
    ) -> None:
        self._connections = list(connections)
        self._tally = tally
        self._rate = rate
        self._backlog: deque[float] = deque()

    async def run(self, seconds: float, enough: Callable[[], bool] = lambda: False) -> None:
        """Follow the schedule for `seconds`, or until `enough` returns true, and then drain."""
        schedule = Schedule(self._rate, time.perf_counter())
        until = schedule.began + seconds
        keep_alive_at = schedule.began + KEEP_ALIVE_EVERY_S
        while (now := time.perf_counter()) < until and not self._tally.overflowed:
            self._backlog += [schedule.time_of(i) for i in schedule.due(now)]
            self._send()
            if now >= keep_alive_at:
                keep_alive_at += KEEP_ALIVE_EVERY_S
                for connection in self._connections:
                    connection.keep_alive()
            await asyncio.sleep(PACE_S)
            if enough():
                until = min(until, time.perf_counter())
        if not self._tally.overflowed:
            # Everything due before the end belongs to the run, however late the pacer woke.
            self._backlog += [schedule.time_of(i) for i in schedule.due(until)]
        await self.drain()

    async def drain(self) -> None:
        """Wait a bounded time for the last answers, and count the missing ones as errors."""
        until = time.perf_counter() + DRAIN_S
        while time.perf_counter() < until and not self._tally.overflowed:
            self._send()
            if not self._backlog and not self._unanswered:
                break
            await asyncio.sleep(0.01)
        if self._unanswered and not self._tally.overflowed:
            self._tally.refused("not answered", self._unanswered)
        # Unsent operations are the slowest of all, so they must not vanish from the result.
        if self._backlog:
            self._tally.refused("not sent", len(self._backlog))

    @property
    def _unanswered(self) -> int:
        return sum(connection.unanswered for connection in self._connections)

    def _send(self) -> None:
        backlog, tally = self._backlog, self._tally
        if not backlog:
            return
        # Fill one connection at a time. Spreading each tick over all of them would make tiny
        # frames, and the generator would use more CPU than the servers.
        for connection in self._connections:
            number = min(len(backlog), len(connection.free))
            if number:
                connection.send_due([backlog.popleft() for _ in range(number)])
                tally.sent += number
        self._connections.append(self._connections.pop(0))
        tally.backlog_max = max(tally.backlog_max, len(backlog))


def slots_each(rate: float, connections: int) -> int:
    """Return the slots of each connection: enough for one second at this rate."""
    return min(SLOTS_MAX, max(16, round(rate / connections)))


async def open_loop(
    endpoint: str,
    *,
    rate: float,
    connections: int,
    seconds: float,
    tally: OpenTally,
    enough: Callable[[], bool] = lambda: False,
    meter: AbstractContextManager[None] | None = None,
    ttl_ms: int = LEASE_TTL_MS,
    stem: str = STEM,
) -> None:
    """Run an open loop against a node. `meter` covers the load but not the connection setup.

    The last locks are left to expire, unless their TTL is so long that they would pile up.
    """
    make = partial(
        OpenConnection, slots=slots_each(rate, connections), tally=tally, ttl_ms=ttl_ms, stem=stem
    )
    opened = await open_all(endpoint, make, connections)
    try:
        with meter or nullcontext():
            await OpenLoop(opened, tally, rate).run(seconds, enough)
            if ttl_ms > LEASE_TTL_MS:
                # One connection at a time: releasing everything at once would dominate the p99.
                for connection in opened:
                    if not connection.unanswered:
                        connection.release_all()
                        await OpenLoop([connection], tally, rate).drain()
    finally:
        for connection in opened:
            connection.close()
