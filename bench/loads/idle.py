"""Fills a cluster with idle state: locks, waiters, connections or sessions."""

import asyncio
import contextlib
import itertools
import os
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from bench.harness.timeouts import within
from bench.loads.leases import RENEWALS_PER_TTL, Renewals, acquire_leases
from bench.stats.rounds import shares
from raftlock.loadgen.connection import LeanConnection, open_all
from raftlock_wire.limits import (
    RENEW_ITEMS_MAX,
    SESSIONS_PER_CONNECTION_MAX,
    SLOTS_MAX,
    WAITERS_PER_RESOURCE_MAX,
)
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

TTL_MS = 12 * 3_600_000
WAIT_MS = 12 * 3_600_000
WAITERS_PER_LOCK = 10
WAITERS_PER_CONNECTION = 4_000
IN_FLIGHT = 8_192
SESSION_TTL_MS = 300_000
LOCKS_PER_SESSION = 1_000
KEPT_TTL_S = 10.0
"""The TTL of whatever is renewed or kept alive, as in the client's defaults."""
IDLE_EVERY_S = 20.0
"""The keep-alive interval of idle connections."""
MAKE_TIMEOUT_S = 900.0
_OK, _QUEUED = int(Status.OK), int(Status.QUEUED)

type Pause = Callable[[], contextlib.AbstractContextManager[None]]


@dataclass(slots=True)
class Holding:
    """The connections that keep the state alive, and the errors seen while creating it."""

    connections: list[LeanConnection]
    errors: Counter[str] = field(default_factory=Counter)
    keeping: asyncio.Task[None] | None = None
    """The task that sends renewals or keep-alives."""
    paused: Pause | None = None
    """Suspends that task, where its cost is to be measured."""

    def close(self) -> None:
        if self.keeping is not None:
            self.keeping.cancel()
        for connection in self.connections:
            connection.close()


class BulkConnection(LeanConnection):
    """A connection that sends a list of requests with a bounded number in flight."""

    def __init__(self) -> None:
        super().__init__()
        self.errors: Counter[str] = Counter()
        self._requests: list[tuple[Any, ...]] = []
        self._wanted: int = _OK
        self._next = self._open_count = 0
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def submit(self, requests: list[tuple[Any, ...]], *, at_once: int, wanted: int) -> None:
        """Start sending. Request n must have id n + 1; any status but `wanted` is an error."""
        self._requests, self._wanted = requests, wanted
        self._more(at_once)

    def _more(self, count: int) -> None:
        frame = self._requests[self._next : self._next + count]
        self._next += len(frame)
        self._open_count += len(frame)
        if frame:
            self.send(frame)
        elif not self._open_count and not self.done.done():
            self._requests = []
            self.done.set_result(None)

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        free = 0
        for message in messages:
            if not message[0]:
                continue
            if message[1] != self._wanted:
                self.errors[Status(message[1]).name] += 1
                if not message[2]:
                    self.repeat(self._requests[message[0] - 1])
                    continue
            self._open_count -= 1
            free += 1
        if free:
            self._more(free)

    def lost(self) -> None:
        self.errors["connection lost"] += 1
        if not self.done.done():
            self.done.set_exception(ConnectionResetError("connection lost during the fill"))


class KeepAlives:
    """Sends each session a keep-alive every `every_s`, a hundredth of the sessions at a time."""

    def __init__(self, connections: Sequence[LeanConnection], every_s: float) -> None:
        self._connections = connections
        self._every_s = every_s
        self._paused = False

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self._paused = True
        try:
            yield
        finally:
            self._paused = False

    async def run(self) -> None:
        parts = itertools.cycle(range(100))
        while True:
            await asyncio.sleep(self._every_s / 100)
            if not self._paused:
                for connection in self._connections[next(parts) :: 100]:
                    connection.keep_alive()


async def _completed(connections: list[BulkConnection], every_s: float = IDLE_EVERY_S) -> Holding:
    alive = KeepAlives(connections, every_s)
    keeping = asyncio.create_task(alive.run())
    async with within(MAKE_TIMEOUT_S, "the fill"):
        await asyncio.gather(*(connection.done for connection in connections))
    errors = sum((connection.errors for connection in connections), Counter())
    return Holding(
        list(connections), errors, keeping, alive.paused if every_s < IDLE_EVERY_S else None
    )


def _share(connections: list[BulkConnection]) -> int:
    """Return how many requests each connection may have in flight without causing backpressure."""
    return max(1, min(1_000, IN_FLIGHT // len(connections)))


async def hold_locks(endpoint: str, number: int) -> Holding:
    """Hold locks with 12-hour leases, and disconnect."""
    connections, _ = await acquire_leases(endpoint, number, ttl_ms=TTL_MS, remember=False)
    errors = sum((connection.statuses for connection in connections), Counter())
    for connection in connections:
        connection.close()
    return Holding([], errors)


async def hold_renewed(endpoint: str, number: int, *, changing: bool = False) -> Holding:
    """Hold short leases and renew them in batches. Raise RenewalsBehind if there are too many."""
    renewals = Renewals(batch=RENEW_ITEMS_MAX, ttl_s=KEPT_TTL_S, changing=changing)
    ttl_ms = round(KEPT_TTL_S * 1_000)
    connections, _ = await acquire_leases(endpoint, number, ttl_ms=ttl_ms, meanwhile=renewals.run)
    errors = sum((connection.statuses for connection in connections), Counter())
    for connection in connections:
        connection.statuses = errors
    renewals.spread()
    return Holding(
        list(connections), errors, asyncio.create_task(renewals.run(connections)), renewals.paused
    )


async def hold_in_sessions(endpoint: str, number: int) -> Holding:
    """Hold locks that are tied to sessions, a thousand in each, and keep the sessions alive."""
    connections = await open_all(
        endpoint, lambda _: BulkConnection(), -(-number // LOCKS_PER_SESSION)
    )
    for index, connection in enumerate(connections):
        part = range(min(LOCKS_PER_SESSION, number - index * LOCKS_PER_SESSION))
        # Reuse a few slots, as a client does: the server remembers each slot's last acquire.
        slots = _share(connections)
        requests = [
            _acquire(connection, n + 1, n % slots, f"in:{index}:{n}", 0, ttl_ms=0) for n in part
        ]
        connection.submit(requests, at_once=slots, wanted=_OK)
    return await _completed(connections, KEPT_TTL_S / RENEWALS_PER_TTL)


async def hold_waiters(endpoint: str, number: int, *, queue_size: int) -> Holding:
    """Queue waiters on as few locks as possible, with at most `queue_size` on each."""
    resources = -(-number // queue_size)
    holders = await open_all(endpoint, lambda _: BulkConnection(), 1)
    acquires = [_acquire(holders[0], n + 1, n, f"wait:{n}", 0) for n in range(resources)]
    holders[0].submit(acquires, at_once=256, wanted=_OK)
    (await _completed(holders)).close()
    count = -(-number // WAITERS_PER_CONNECTION)
    connections = await open_all(endpoint, lambda _: BulkConnection(), count)
    for index, connection in enumerate(connections):
        first = index * WAITERS_PER_CONNECTION
        part = range(first, min(number, first + WAITERS_PER_CONNECTION))
        requests = [
            _acquire(connection, n - first + 1, n - first, f"wait:{n % resources}", WAIT_MS)
            for n in part
        ]
        connection.submit(requests, at_once=_share(connections), wanted=_QUEUED)
    # QUEUED is the only answer that these acquires get during the run.
    return await _completed(connections)


def _acquire(
    connection: BulkConnection,
    request_id: int,
    slot: int,
    resource: str,
    wait_ms: int,
    ttl_ms: int = TTL_MS,
) -> tuple[Any, ...]:
    key = (connection.session, slot % SLOTS_MAX, request_id)
    return (int(Op.ACQUIRE), request_id, *key, resource, "bench", ttl_ms, wait_ms, None)


async def hold_connections(endpoint: str, number: int) -> Holding:
    """Hold connections, each with a session."""
    connections = await open_all(endpoint, lambda _: LeanConnection(), number)
    return Holding(
        connections, keeping=asyncio.create_task(KeepAlives(connections, IDLE_EVERY_S).run())
    )


async def hold_sessions(endpoint: str, number: int) -> Holding:
    """Hold many sessions on a few connections."""
    count = -(-number // SESSIONS_PER_CONNECTION_MAX)
    connections = await open_all(endpoint, lambda _: BulkConnection(), count)
    for connection, part in zip(connections, shares(number, count), strict=True):
        requests = [
            (int(Op.OPEN_SESSION), n + 1, os.urandom(16), SESSION_TTL_MS) for n in range(part)
        ]
        connection.submit(requests, at_once=_share(connections), wanted=_OK)
    return await _completed(connections)


HOLD: dict[str, Callable[[str, int], Awaitable[Holding]]] = {
    "locks": hold_locks,
    "renewed": hold_renewed,
    "in-sessions": hold_in_sessions,
    "waiters": partial(hold_waiters, queue_size=WAITERS_PER_LOCK),
    "waiters-of-few": partial(hold_waiters, queue_size=WAITERS_PER_RESOURCE_MAX),
    "connections": hold_connections,
    "sessions": hold_sessions,
}
