"""One tenant's load, offered at a fixed rate whatever the cluster makes of it, and its lock holders."""

import asyncio
import contextlib
import itertools
import os
import time
from array import array
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from threading import Barrier
from typing import Any, NamedTuple

import uvloop

from bench.stats.summaries import latency_summary
from raftlock.client import AsyncClient, Lock
from raftlock.loadgen.connection import LeanConnection, open_all
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

TICK_S = 0.005
FRAME_ACQUIRES = 64
IN_FLIGHT_S = 1.0
"""A tenant has slots for this long of its rate. An acquire that finds none free is not sent."""
TTL_MS = 50_000
KEEP_ALIVE_S = 10.0
WARM_UP_S = 2.0
TIMEOUT_S = 45.0
"""For the other tenant to connect, and for the last answers."""
_ACQUIRE, _RELEASE = int(Op.ACQUIRE), int(Op.RELEASE)
_OK, _OVERLOADED = int(Status.OK), int(Status.OVERLOADED)


class Offer(NamedTuple):
    """A load. It is measured for `seconds`, after a warm-up that fills the queues."""

    endpoints: Sequence[str]
    seconds: float
    connected: Barrier
    """All tenants start together."""
    access_key: str
    connections: int
    rate: float
    """Operations per second: half acquires, and half their releases."""


@dataclass(slots=True)
class _Tally:
    latencies: array[float] = field(default_factory=lambda: array("d"))
    shed: int = 0
    errors: Counter[str] = field(default_factory=Counter)


class _Connection(LeanConnection):
    """Each slot acquires a lock of its own, and releases it at once. A shed acquire is given up."""

    def __init__(self, slots: int, tally: _Tally) -> None:
        super().__init__()
        prefix = os.urandom(6).hex()
        self._names = [f"{prefix}:{slot}" for slot in range(slots)]
        self._free = list(range(slots))
        self._tokens = [0] * slots
        self._sent_s = [0.0] * slots
        self._tally = tally
        self._n = 0

    @property
    def is_idle(self) -> bool:
        return len(self._free) == len(self._names)

    def offer(self, count: int, due_s: float) -> None:
        """Send as many of `count` acquires as there are free slots."""
        self._n += 1
        slots, self._free = self._free[:count], self._free[count:]
        for slot in slots:
            self._sent_s[slot] = due_s
        session, n, names = self.session, self._n, self._names
        if slots:
            self.send(
                [
                    (_ACQUIRE, s + 1, session, s, n, names[s], "bench", TTL_MS, 0, None)
                    for s in slots
                ]
            )

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        now_s, tally, tokens, releases = time.monotonic(), self._tally, self._tokens, []
        for message in messages:
            slot, status = message[0] - 1, message[1]
            if slot < 0:
                tally.errors[Event(status).name] += 1
                continue
            if status == _OK:
                tally.latencies.append(now_s - self._sent_s[slot])
                tokens[slot] = 0 if tokens[slot] else message[4]
                self._sent_s[slot] = now_s
            elif status == _OVERLOADED:
                tally.shed += 1
            else:
                tally.errors[Status(status).name] += 1
                tokens[slot] = 0
            if tokens[slot]:
                releases.append((_RELEASE, slot + 1, self._names[slot], tokens[slot]))
            else:
                self._free.append(slot)
        if releases:
            self.send(releases)

    def lost(self) -> None:
        self._tally.errors["connection lost"] += 1


async def offer(load: Offer) -> dict[str, Any]:
    """Offer a load. Return its rates per second, its latencies from when each was due, and its errors."""
    tally, opened = _Tally(), list[_Connection]()
    slots = min(SLOTS_MAX, max(FRAME_ACQUIRES, int(load.rate * IN_FLIGHT_S / load.connections)))
    try:
        for number, endpoint in enumerate(load.endpoints):
            count = len(range(number, load.connections, len(load.endpoints)))
            opened += await open_all(
                endpoint, lambda _: _Connection(slots, tally), count, access_key=load.access_key
            )
        await asyncio.to_thread(load.connected.wait, TIMEOUT_S)
        await _pace(opened, load.rate, min(WARM_UP_S, load.seconds))
        tally.latencies, tally.shed, began_s = array("d"), 0, time.monotonic()
        await _pace(opened, load.rate, load.seconds)
        took_s, latencies, shed = time.monotonic() - began_s, tally.latencies[:], tally.shed
        async with asyncio.timeout(TIMEOUT_S):
            while not (tally.errors or all(one.is_idle for one in opened)):  # noqa: ASYNC110
                await asyncio.sleep(TICK_S)
    finally:
        for connection in opened:
            connection.close()
    return {
        "offered": round(load.rate),
        "served": round(len(latencies) / took_s),
        "shed": round(shed / took_s),
        **latency_summary(latencies),
        "errors": dict(tally.errors),
    }


def offer_blocking(load: Offer) -> dict[str, Any]:
    """Run `offer`, in a process of its own."""
    return uvloop.run(offer(load))


async def _pace(connections: Sequence[_Connection], rate: float, seconds: float) -> None:
    began_s = kept_s = time.monotonic()
    turns, offered = itertools.cycle(connections), 0
    while (now_s := time.monotonic()) < began_s + seconds:
        due = int((now_s - began_s) * rate / 2)
        while offered < due:
            count = min(FRAME_ACQUIRES, due - offered)
            offered += count
            next(turns).offer(count, began_s + offered * 2 / rate)
        if now_s - kept_s > KEEP_ALIVE_S:
            kept_s = now_s
            for connection in connections:
                connection.keep_alive()
        await asyncio.sleep(TICK_S)


class Holders:
    """Real clients that hold locks and renew them."""

    def __init__(self) -> None:
        self.locks: list[tuple[AsyncClient, Lock]] = []

    async def count_lost(self) -> int:
        """Forget the locks that their client or the cluster says are lost, and return how many."""
        checks = [client.check(lock.resource, lock.token) for client, lock in self.locks]
        pairs = zip(self.locks, await asyncio.gather(*checks), strict=True)
        before = len(self.locks)
        self.locks = [
            (client, lock) for (client, lock), is_current in pairs if is_current and lock.held
        ]
        return before - len(self.locks)


@contextlib.asynccontextmanager
async def holding(
    endpoints: Sequence[str], access_keys: Sequence[str], *, each: int, ttl_s: float
) -> AsyncIterator[Holders]:
    """Hold `each` locks for every key, through a client that starts at every node."""
    holders = Holders()
    async with contextlib.AsyncExitStack() as stack:
        for endpoint, key in itertools.product(endpoints, access_keys):
            client = await stack.enter_async_context(AsyncClient([endpoint], access_key=key))
            wanted = [client.acquire(os.urandom(8).hex(), ttl=ttl_s) for _ in range(each)]
            holders.locks += [(client, lock) for lock in await asyncio.gather(*wanted) if lock]
        yield holders
