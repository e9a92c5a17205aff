"""An open loop: acquires and releases at a fixed rate, each at its own time, however slow the answers are.

It owns the pacing and the latencies. Latency counts from the intended time of sending (`bench.arithmetic.Schedule`).
"""

import asyncio
import os
import time
from array import array
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol

from bench.arithmetic import Schedule
from raftlock.client.lean import LeanConnection, open_all
from raftlock.client.load import LEASE_TTL_MS
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

PACE_S = 0.001
"""How often the pacer looks: a request is sent late by up to that, and the lateness is in its latency. uvloop's timers
count milliseconds: with less the pacer would take a whole core from the servers."""
BACKLOG_MAX = 200_000
"""Operations whose time has come and that have no slot: with more the run ends, the rate is beyond the system."""
DRAIN_S = 10.0
_ACQUIRE, _RELEASE = int(Op.ACQUIRE), int(Op.RELEASE)
_OK = int(Status.OK)


@dataclass(slots=True)
class OpenTally:
    """What an open loop did. `intended` and `latencies` go together, in seconds."""

    intended: array[float] = field(default_factory=lambda: array("d"))
    latencies: array[float] = field(default_factory=lambda: array("d"))
    sent: int = 0
    statuses: dict[str, int] = field(default_factory=dict)
    late_max: float = 0.0
    """The longest time from an operation's time to its sending: a backlog, or the load generator's own fault."""
    backlog_max: int = 0
    """The most operations at a time that were due and found no slot."""

    @property
    def overflowed(self) -> bool:
        """Return whether the loop gave up."""
        return self.backlog_max > BACKLOG_MAX

    def refused(self, name: str, times: int = 1) -> None:
        """Count an answer other than OK, or the lack of one."""
        self.statuses[name] = self.statuses.get(name, 0) + times


class OpenConnection(LeanConnection):
    """A connection whose slots do their next operation when the pacer says so."""

    def __init__(
        self, number: int, slots: int, tally: OpenTally, *, ttl_ms: int = LEASE_TTL_MS
    ) -> None:
        super().__init__()
        self._ttl_ms = ttl_ms
        self._tally = tally
        run = os.urandom(3).hex()
        self._names = [f"open:{run}:{number}:{slot}" for slot in range(slots)]
        self._tokens = [0] * slots
        self._intended = [0.0] * slots
        self._ns = [0] * slots
        self._n = 0
        self._in_flight = 0
        self.free = deque(range(slots))
        """Slots without a request in flight."""
        self.is_lost = False

    def lost(self) -> None:
        """Count the loss once; its slots are never free again."""
        self._tally.refused("connection lost")
        self.free.clear()
        self.is_lost = True

    @property
    def unanswered(self) -> int:
        """Return how many operations are in flight."""
        return 0 if self.is_lost else self._in_flight

    def send_due(self, times: list[float]) -> None:
        """Send the next operation of as many free slots as there are times."""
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
        """Send the releases of all locks that free slots hold. They count as operations that are due now."""
        self.free = deque(slot for slot in self.free if self._tokens[slot])
        self._tally.sent += len(self.free)
        if self.free:
            self.send_due([time.perf_counter()] * len(self.free))

    def _request(self, slot: int) -> tuple[Any, ...]:
        name, token = self._names[slot], self._tokens[slot]
        if token:
            return (_RELEASE, slot + 1, name, token)
        key = (self.session, slot, self._ns[slot])
        return (_ACQUIRE, slot + 1, *key, name, "bench", self._ttl_ms, 0, None)

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        """Note the latencies and free the slots."""
        now = time.perf_counter()
        tally = self._tally
        for message in messages:
            slot = message[0] - 1
            if slot < 0:
                continue
            if not message[2]:
                # Its operation goes on, and its latency grows.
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


class Paced(Protocol):
    """A connection as the pacer sees it."""

    free: deque[int]

    @property
    def unanswered(self) -> int:
        """Return how many operations are in flight."""

    def send_due(self, times: list[float]) -> None:
        """Send the next operation of as many free slots as there are times."""

    def keep_alive(self) -> None:
        """Do what the connection needs now and then."""


class OpenLoop:
    """Connections, and a pacer that spreads a schedule over them."""

    def __init__(self, connections: list[Paced], tally: OpenTally, rate: float) -> None:
        self._connections = connections
        self._tally = tally
        self._rate = rate
        self._backlog: deque[float] = deque()

    async def run(self, seconds: float, enough: Callable[[], bool] = lambda: False) -> None:
        """Keep the schedule for `seconds`, or until it is `enough`. Then `drain`."""
        schedule = Schedule(self._rate, time.perf_counter())
        until = schedule.began + seconds
        keep_alive_at = schedule.began + 15.0
        while (now := time.perf_counter()) < until and not self._tally.overflowed:
            self._backlog += [schedule.time_of(i) for i in schedule.due(now)]
            self._send(now)
            if now >= keep_alive_at:
                keep_alive_at += 15.0
                for connection in self._connections:
                    connection.keep_alive()
            await asyncio.sleep(PACE_S)
            if enough():
                until = min(until, time.perf_counter())
        if not self._tally.overflowed:
            # However late the last look was: what came due before the end belongs to the run.
            self._backlog += [schedule.time_of(i) for i in schedule.due(until)]
        await self.drain()

    async def drain(self) -> None:
        """Wait for the last answers, but not for ever. Count what had none."""
        until = time.perf_counter() + DRAIN_S
        while (now := time.perf_counter()) < until and not self._tally.overflowed:
            self._send(now)
            if not self._backlog and not self._unanswered:
                break
            await asyncio.sleep(0.01)
        if self._unanswered and not self._tally.overflowed:
            self._tally.refused("not answered", self._unanswered)
        # What never had an answer took at least until now: left out, the worst latencies would be.
        for intended in self._backlog:
            self._tally.refused("not sent")
            self._tally.late_max = max(self._tally.late_max, time.perf_counter() - intended)

    @property
    def _unanswered(self) -> int:
        return sum(connection.unanswered for connection in self._connections)

    def _send(self, now: float) -> None:
        backlog, tally = self._backlog, self._tally
        if not backlog:
            return
        tally.late_max = max(tally.late_max, now - backlog[0])
        # What is due goes over one connection, as far as it has slots, and what is due next over the next one. Spread over
        # all of them each time, a frame would hold hardly a request, and this process would be busier than the servers.
        for connection in self._connections:
            number = min(len(backlog), len(connection.free))
            if number:
                connection.send_due([backlog.popleft() for _ in range(number)])
                tally.sent += number
        self._connections.append(self._connections.pop(0))
        tally.backlog_max = max(tally.backlog_max, len(backlog))


def slots_each(rate: float, connections: int) -> int:
    """Return what a connection has in flight at most, and so how many locks it may hold: a second's worth of the rate."""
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
) -> None:
    """Run an open loop against a node. `meter` is entered once the connections are open, until the last answer.

    Its last locks are left to expire. If `ttl_ms` is longer than usual they are released: they would pile up over runs.
    """
    make = partial(OpenConnection, slots=slots_each(rate, connections), tally=tally, ttl_ms=ttl_ms)
    opened = await open_all(endpoint, make, connections)
    try:
        with meter or nullcontext():
            await OpenLoop(list(opened), tally, rate).run(seconds, enough)
            if ttl_ms > LEASE_TTL_MS:
                # One after the other: a second's operations at once would be the run's p99.
                for connection in opened:
                    if not connection.unanswered:
                        connection.release_all()
                        await OpenLoop([connection], tally, rate).drain()
    finally:
        for connection in opened:
            connection.close()
