"""What `scale` holds: locks, waiters, connections or sessions that are only kept, made as fast as a cluster takes them.

It owns the connections that made them, for as long as they are to stay.
"""

import asyncio
import contextlib
import itertools
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from bench.leases import RENEWALS_PER_TTL, Renewals, filled
from bench.waiting import within
from raftlock.client.lean import LeanConnection, open_all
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
WAITERS_A_LOCK = 10
WAITERS_A_CONNECTION = 4_000
IN_FLIGHT = 8_192
SESSION_TTL_MS = 300_000
LOCKS_A_SESSION = 1_000
KEPT_TTL_S = 10.0
"""Of what is renewed, or kept alive, as clients do by default."""
IDLE_EVERY_S = 20.0
"""How often the sessions of idle connections are kept alive."""
MAKE_TIMEOUT_S = 900.0
_OK, _QUEUED = int(Status.OK), int(Status.QUEUED)

type Pause = Callable[[], contextlib.AbstractContextManager[None]]


@dataclass(slots=True)
class Held:
    """What is held, by whom, and what was refused on the way."""

    connections: list[LeanConnection]
    errors: Counter[str] = field(default_factory=Counter)
    keeping: asyncio.Task[None] | None = None
    """What renews it, or keeps its sessions alive."""
    paused: Pause | None = None
    """Stops that for a moment, where its cost is of interest."""

    def close(self) -> None:
        """Let go of the connections."""
        if self.keeping is not None:
            self.keeping.cancel()
        for connection in self.connections:
            connection.close()


class Asker(LeanConnection):
    """A connection that sends many requests, some in flight at once, each until its answer is one of those wanted."""

    def __init__(self) -> None:
        super().__init__()
        self.errors: Counter[str] = Counter()
        self._requests: list[tuple[Any, ...]] = []
        self._wanted: frozenset[int] = frozenset()
        self._next = self._open_count = 0
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def ask(self, requests: list[tuple[Any, ...]], *, at_once: int, wanted: frozenset[int]) -> None:
        """Send requests; request n has the id n + 1."""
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
        """Count what was refused, repeat what was not taken, and send more."""
        free = 0
        for message in messages:
            if not message[0]:
                continue
            if message[1] not in self._wanted:
                self.errors[Status(message[1]).name] += 1
                if not message[2]:
                    self.repeat(self._requests[message[0] - 1])
                    continue
            self._open_count -= 1
            free += 1
        if free:
            self._more(free)

    def lost(self) -> None:
        """Fail what is being made."""
        self.errors["connection lost"] += 1
        if not self.done.done():
            self.done.set_exception(ConnectionResetError("lost while asking"))


class KeepAlives:
    """Keeps each connection's session alive so often, a hundredth of them at a time."""

    def __init__(self, connections: Sequence[LeanConnection], every_s: float) -> None:
        self._connections = connections
        self._every_s = every_s
        self._paused = False

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Send nothing meanwhile."""
        self._paused = True
        try:
            yield
        finally:
            self._paused = False

    async def go_on(self) -> None:
        """Do it until cancelled."""
        parts = itertools.cycle(range(100))
        while True:
            await asyncio.sleep(self._every_s / 100)
            if not self._paused:
                for connection in self._connections[next(parts) :: 100]:
                    connection.keep_alive()


async def _asked(askers: list[Asker], every_s: float = IDLE_EVERY_S) -> Held:
    alive = KeepAlives(askers, every_s)
    keeping = asyncio.create_task(alive.go_on())
    async with within(MAKE_TIMEOUT_S, "all that is to be held"):
        await asyncio.gather(*(asker.done for asker in askers))
    errors = sum((asker.errors for asker in askers), Counter())
    return Held(list(askers), errors, keeping, alive.paused if every_s < IDLE_EVERY_S else None)


def _share(askers: list[Asker]) -> int:
    """Return how many requests each may have in flight, so that together they are not refused."""
    return max(1, min(1_000, IN_FLIGHT // len(askers)))


async def hold_locks(endpoint: str, number: int) -> Held:
    """Hold locks with leases of their own; who acquired them is gone."""
    fillers, _ = await filled(endpoint, number, ttl_ms=TTL_MS, remember=False)
    errors = sum((filler.statuses for filler in fillers), Counter())
    for filler in fillers:
        filler.close()
    return Held([], errors)


async def hold_renewed(endpoint: str, number: int) -> Held:
    """Hold short leases, each renewed three times a ttl in batches. Raise NotKept if they are too many."""
    renewals = Renewals(batch=RENEW_ITEMS_MAX, ttl_s=KEPT_TTL_S)
    ttl_ms = round(KEPT_TTL_S * 1_000)
    fillers, _ = await filled(endpoint, number, ttl_ms=ttl_ms, meanwhile=renewals.go_on)
    errors = sum((filler.statuses for filler in fillers), Counter())
    for filler in fillers:
        filler.statuses = errors
    renewals.spread()
    return Held(
        list(fillers), errors, asyncio.create_task(renewals.go_on(fillers)), renewals.paused
    )


async def hold_in_sessions(endpoint: str, number: int) -> Held:
    """Hold locks that live in sessions, a thousand in each; each session has a connection, and is kept alive."""
    askers = await open_all(endpoint, lambda _: Asker(), -(-number // LOCKS_A_SESSION))
    for index, asker in enumerate(askers):
        part = range(min(LOCKS_A_SESSION, number - index * LOCKS_A_SESSION))
        # Few slots, as a client uses them: each remembers its last acquire.
        slots = _share(askers)
        requests = [_acquire(asker, n + 1, n % slots, f"in:{index}:{n}", 0, ttl_ms=0) for n in part]
        asker.ask(requests, at_once=slots, wanted=frozenset((_OK,)))
    return await _asked(askers, KEPT_TTL_S / RENEWALS_PER_TTL)


async def hold_waiters(endpoint: str, number: int, *, queue_size: int) -> Held:
    """Let acquires wait: for as few locks as give each a queue of `queue_size` at most."""
    resources = -(-number // queue_size)
    holders = await open_all(endpoint, lambda _: Asker(), 1)
    acquires = [_acquire(holders[0], n + 1, n, f"wait:{n}", 0) for n in range(resources)]
    # A slot is free again after each answer: a handful are in flight at once.
    holders[0].ask(acquires, at_once=256, wanted=frozenset((_OK,)))
    (await _asked(holders)).close()
    count = -(-number // WAITERS_A_CONNECTION)
    askers = await open_all(endpoint, lambda _: Asker(), count)
    for index, asker in enumerate(askers):
        first = index * WAITERS_A_CONNECTION
        part = range(first, min(number, first + WAITERS_A_CONNECTION))
        requests = [
            _acquire(asker, n - first + 1, n - first, f"wait:{n % resources}", WAIT_MS)
            for n in part
        ]
        asker.ask(requests, at_once=_share(askers), wanted=frozenset((_QUEUED,)))
    # QUEUED is not final: each is answered once here, and its end never comes.
    return await _asked(askers)


def _acquire(
    asker: Asker, request_id: int, slot: int, resource: str, wait_ms: int, ttl_ms: int = TTL_MS
) -> tuple[Any, ...]:
    key = (asker.session, slot % SLOTS_MAX, request_id)
    return (int(Op.ACQUIRE), request_id, *key, resource, "bench", ttl_ms, wait_ms, None)


async def hold_connections(endpoint: str, number: int) -> Held:
    """Hold connections, each with a session."""
    connections = await open_all(endpoint, lambda _: LeanConnection(), number)
    return Held(
        connections, keeping=asyncio.create_task(KeepAlives(connections, IDLE_EVERY_S).go_on())
    )


async def hold_sessions(endpoint: str, number: int) -> Held:
    """Hold sessions that were opened over a few connections."""
    count = -(-number // SESSIONS_PER_CONNECTION_MAX)
    askers = await open_all(endpoint, lambda _: Asker(), count)
    for index, asker in enumerate(askers):
        part = number // count + (index < number % count)
        requests = [
            (
                int(Op.OPEN_SESSION),
                n + 1,
                index.to_bytes(8, "big") + n.to_bytes(8, "big"),
                SESSION_TTL_MS,
            )
            for n in range(part)
        ]
        asker.ask(requests, at_once=_share(askers), wanted=frozenset((_OK,)))
    return await _asked(askers)


HOLD: dict[str, Callable[[str, int], Awaitable[Held]]] = {
    "locks": hold_locks,
    "renewed": hold_renewed,
    "in-sessions": hold_in_sessions,
    "waiters": partial(hold_waiters, queue_size=WAITERS_A_LOCK),
    "waiters-of-few": partial(hold_waiters, queue_size=WAITERS_PER_RESOURCE_MAX),
    "connections": hold_connections,
    "sessions": hold_sessions,
}
