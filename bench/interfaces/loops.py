"""Closed loops of lock blocks in Python: AsyncClient, Client, and etcd's locks."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack
from functools import partial

import aetcd
import uvloop

from bench.interfaces.etcd_way import Grpc
from bench.interfaces.runner import Measure, Sample, Side
from bench.interfaces.stage import ETCD, Fixture, Stage, Target, etcd, plain, unique
from bench.loads.closed_loop import failed
from bench.peers import etcd_api
from bench.peers.base import Peer
from bench.peers.raftlock import Raftlock
from bench.report.results import BenchError
from raftlock.client import AsyncClient, Client
from raftlock.client.arguments import host_and_port

TTL_S, WAIT_S = 10, 30
ETCD_TTL_S = 3_600
"""aetcd never revokes a lock's lease. Expiring during the run, they would slow etcd down."""
WARM_UP_SHARE = 1 / 4

type Block = Callable[[], AbstractAsyncContextManager[object]]
"""Holds one lock for an `async with`."""
type Opener = Callable[[AsyncExitStack], AsyncIterator[tuple[Guard, Block]]]
"""Connects, and yields the block that each task repeats."""


class Guard:
    """Notices two holders of one lock, and tokens that do not grow."""

    def __init__(self, name: str, *, contended: bool = False) -> None:
        self.name, self.contended = name, contended
        self._held, self._token = False, 0

    def enter(self, lock: object) -> None:
        if self._held:
            raise BenchError(f"{self.name} had two holders")
        # etcd's locks have no token.
        token = getattr(lock, "token", self._token + 1)
        if token <= self._token:
            raise BenchError(f"{self.name}: token {token} after {self._token}")
        self._held, self._token = True, token

    def leave(self) -> None:
        self._held = False


class Window:
    """The time in which workers start cycles. The rate is counted until the last one finishes."""

    def __init__(self, seconds: float) -> None:
        self._start, self._seconds = time.perf_counter(), seconds
        self._finished: list[float] = []

    def goes_on(self) -> bool:
        """Count a finished cycle, and return whether to start another."""
        self._finished.append(elapsed := time.perf_counter() - self._start)
        return elapsed < self._seconds

    def sample(self) -> Sample:
        return {"per_second": len(self._finished) / max(self._finished)}


def _repeat(opener: Opener, seconds: float) -> Sample:
    async def work(guard: Guard, block: Block, window: Window) -> None:
        while True:
            async with block() as lock:
                guard.enter(lock)
                if guard.contended:
                    # Lets a second holder run, if there is one.
                    await asyncio.sleep(0)
                guard.leave()
            if not window.goes_on():
                return

    async def run() -> Sample:
        async with AsyncExitStack() as stack:
            workers = [one async for one in opener(stack)]
            # Connections, sessions and leases are opened during the warm-up.
            for length_s in seconds * WARM_UP_SHARE, seconds:
                window = Window(length_s)
                async with asyncio.TaskGroup() as group:
                    for worker in workers:
                        group.create_task(work(*worker, window))
        return window.sample()

    # The standard event loop, which is what a program gets from the examples in the manual.
    return asyncio.run(run())


def _guards(count: int, *, contended: bool) -> Sequence[Guard]:
    if contended:
        return [Guard(unique("contended"), contended=True)] * count
    return [Guard(unique("own")) for _ in range(count)]


def tasks(count: int, cluster: Fixture[Target] = plain) -> Side:
    """Return tasks that share an AsyncClient, each with a lock of its own."""

    async def opener(target: Target, stack: AsyncExitStack) -> AsyncIterator[tuple[Guard, Block]]:
        client = await stack.enter_async_context(AsyncClient(**target.client_options))
        for guard in _guards(count, contended=False):
            yield guard, partial(client.lock, guard.name, ttl=TTL_S)

    return lambda stage: partial(_repeat, partial(opener, stage.get(cluster)))


def contenders(count: int, *, election: bool = False) -> Side:
    """Return AsyncClients that all want one lock, or to lead one election."""

    async def opener(target: Target, stack: AsyncExitStack) -> AsyncIterator[tuple[Guard, Block]]:
        for guard in _guards(count, contended=True):
            client = await stack.enter_async_context(AsyncClient(**target.client_options))
            if election:
                yield guard, partial(client.election(guard.name).campaign, "bench", ttl=TTL_S)
            else:
                yield guard, partial(client.lock, guard.name, ttl=TTL_S, wait=WAIT_S)

    return lambda stage: partial(_repeat, partial(opener, stage.get(plain)))


@contextlib.asynccontextmanager
async def _aetcd_lock(client: aetcd.Client, name: str) -> AsyncIterator[None]:
    """Hold aetcd's lock. Its own `async with` would not report a refusal."""
    lock = client.lock(name.encode(), ttl=ETCD_TTL_S)
    if not await lock.acquire(timeout=0):
        raise BenchError(f"etcd did not grant {name}")
    yield
    if not await lock.release():
        raise BenchError(f"etcd did not release {name}")


def aetcd_tasks(count: int) -> Side:
    """Return tasks that share an aetcd client, each with a lock of its own."""

    async def opener(address: str, stack: AsyncExitStack) -> AsyncIterator[tuple[Guard, Block]]:
        client = await stack.enter_async_context(aetcd.Client(*host_and_port(address)))
        for guard in _guards(count, contended=False):
            yield guard, partial(_aetcd_lock, client, guard.name)

    return lambda stage: partial(_repeat, partial(opener, stage.get(etcd)))


def etcd_contenders(count: int, *, election: bool = False) -> Side:
    """Return clients of etcd's lock service, or of its election service, that all want one name."""

    @contextlib.asynccontextmanager
    async def block(client: etcd_api.Client, name: bytes, lease: int) -> AsyncIterator[None]:
        if election:
            term = await client.campaign(name, lease)
            yield
            await client.resign(term)
        else:
            key = await client.lock(name, lease)
            yield
            await client.unlock(key)

    async def opener(address: str, stack: AsyncExitStack) -> AsyncIterator[tuple[Guard, Block]]:
        for guard in _guards(count, contended=True):
            client = await stack.enter_async_context(contextlib.aclosing(etcd_api.Client(address)))
            yield guard, partial(block, client, guard.name.encode(), await client.lease())

    return lambda stage: partial(_repeat, partial(opener, stage.get(etcd)))


def _in_threads[C](
    count: int,
    connect: Callable[[], AbstractContextManager[C]],
    cycle: Callable[[C, Guard], object],
    seconds: float,
) -> Sample:
    def work(client: C, window: Window, guard: Guard) -> None:
        cycle(client, guard)
        while window.goes_on():
            cycle(client, guard)

    guards = _guards(count, contended=False)
    # The client closes first, which ends any call that is stuck.
    with ThreadPoolExecutor(count) as pool, connect() as client:
        for length_s in seconds * WARM_UP_SHARE, seconds:
            list(pool.map(partial(work, client, window := Window(length_s)), guards))
    return window.sample()


def threads(count: int, cluster: Fixture[Target] = plain) -> Side:
    """Return threads that share a Client, each with a lock of its own."""

    def cycle(client: Client, guard: Guard) -> None:
        with client.lock(guard.name, ttl=TTL_S) as lock:
            guard.enter(lock)
            guard.leave()

    return lambda stage: partial(
        _in_threads, count, partial(Client, **stage.get(cluster).client_options), cycle
    )


def etcd_threads(count: int) -> Side:
    """Return threads that share a blocking gRPC channel, each with a key of its own."""

    def cycle(channel: Grpc, guard: Guard) -> None:
        channel.lock([guard.name], {})

    return lambda stage: partial(_in_threads, count, partial(Grpc, stage.get(etcd)), cycle)


def _one_at_a_time(system: Peer, leader: str, seconds: float) -> Sample:
    result = uvloop.run(system.measure(leader, (1, 1), seconds))
    if failed(result):
        raise BenchError(f"{system.name}: {result}")
    return {"per_second": result["operations_per_second"], "ms": result["p50_ms"]}


def single_requests(stage: Stage) -> Measure:
    """Acquire and release in turn on one connection, as `compare` does."""
    return partial(_one_at_a_time, Raftlock(), stage.get(plain).leader)


def etcd_single_requests(stage: Stage) -> Measure:
    return partial(_one_at_a_time, ETCD, stage.get(etcd))
