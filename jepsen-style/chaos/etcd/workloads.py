"""Lock holders, writers and watchers. `checks.py` judges their notes and the registers."""

import abc
import asyncio
import contextlib
import time

import aetcd
from aetcd.utils import prefix_range_end

from chaos.etcd import checks
from chaos.etcd.client import FAILURES, KeyLeft, Lease, LockService, Mutex, connected, events
from chaos.register import StaleToken
from chaos.workloads.base import Actor, Setting
from raftlock.client import LockLost

RETRY_S = 0.1
TTLS_S = (2, 3)
WATCH_S = (0.3, 1.0, 10.0)


class EtcdWorkload(Actor):
    """A client that moves to another gateway after every failure, and now and then without one."""

    @abc.abstractmethod
    async def visit(self, client: aetcd.Client) -> None:
        """Work through one gateway for a while."""

    async def run(self, seconds: float) -> None:
        """Work until the time is up."""
        self.stop_after(seconds)
        while self.left_s:
            try:
                async with connected(self.rng.choice(self.endpoints)) as client:
                    await self.visit(client)
            except (*FAILURES, LockLost):
                await asyncio.sleep(RETRY_S)


class Holder(EtcdWorkload):
    """Adds one to a register, under a lock of either recipe.

    A lease is never used again after a failure: a late delete would remove its next lock's key.
    """

    pause_s = 0.05
    _last_lease = 0

    async def visit(self, client: aetcd.Client) -> None:
        """See EtcdWorkload."""
        asked_s = time.monotonic()
        granted = await client.lease(self.rng.choice(TTLS_S))
        # This gateway works, unlike perhaps the last. Some leases are left to run out.
        last, self._last_lease = self._last_lease, granted.id
        if last and self.rng.random() < 0.8:
            with contextlib.suppress(*FAILURES):
                await client.revoke_lease(last)
        lease = Lease(client, granted.id, asked_s + granted.ttl)
        keeping = asyncio.create_task(lease.keep_alive())
        try:
            async for _ in self.rounds():
                await self._once(lease, keeping)
        except KeyLeft as left:
            self.note(checks.LEFT, key=str(left))
        finally:
            keeping.cancel()
            await asyncio.wait([keeping])

    async def _once(self, lease: Lease, keeping: asyncio.Task[None]) -> None:
        recipe = Mutex if self.rng.random() < 0.5 else LockService
        lock = await recipe.lock(lease, self.rng.choice(checks.LOCKS))
        self.note(checks.HELD, recipe=recipe.name)
        choice = self.rng.random()
        if choice < 0.01:
            # Like a frozen process, it writes long after its lease. Only its revision fences it.
            keeping.cancel()
            register = self.register(lock.resource)
            with contextlib.suppress(StaleToken):
                value = register.read(lock.token)
                await asyncio.sleep(min(self.left_s, max(TTLS_S) + 1.0))
                register.write(lock.token, value + 1)
            raise LockLost(lock.resource, lock.token, "it was not kept alive")
        if choice < 0.02:
            # Long enough for its keep-alives to matter.
            await asyncio.sleep(min(self.left_s, max(TTLS_S) + 0.5))
        await self.increment(lock)
        await recipe.unlock(lock)

    async def work(self) -> None:
        """See Actor. Short, because all holders queue for a few locks."""
        await asyncio.sleep(self.rng.random() * 0.03)


class Writer(EtcdWorkload):
    """Increments counters by compare-and-swap, and overwrites a key. No value is written twice."""

    async def visit(self, client: aetcd.Client) -> None:
        """See EtcdWorkload."""
        async for _ in self.rounds():
            if self.rng.random() < 0.25:
                await self._put(client)
            else:
                await self._increment(client, self.rng.choice(checks.COUNTERS))

    async def read(self, client: aetcd.Client, key: str) -> tuple[int, int]:
        """Return a counter's count and revision."""
        began_ns, found = time.monotonic_ns(), await client.get(key.encode())
        value, revision, version = (
            (found.value.decode(), found.mod_revision, found.version) if found else ("", 0, 0)
        )
        self.note(
            checks.READ, key=key, value=value, revision=revision, version=version, began_ns=began_ns
        )
        return checks.count_of(value), revision

    async def _increment(self, client: aetcd.Client, key: str) -> None:
        count, revision = await self.read(client, key)
        await self.work()
        value, steps = f"{count + 1} {self.label}", client.transactions
        self.note(checks.SENT, key=key, value=value)
        swapped, results = await client.transaction(
            [steps.mod(key.encode()) == revision], [steps.put(key.encode(), value.encode())], []
        )
        if swapped:
            revision = results[0].response_put.header.revision
            self.note(checks.WRITTEN, key=key, value=value, revision=revision)
        else:
            self.note(checks.REFUSED, key=key, value=value)

    async def _put(self, client: aetcd.Client) -> None:
        # Unlike a swap, this would succeed again if a gateway repeated it.
        self.note(checks.SENT, key=checks.PLAIN, value=self.label)
        answer = await client.put(checks.PLAIN.encode(), self.label.encode())
        self.note(
            checks.WRITTEN, key=checks.PLAIN, value=self.label, revision=answer.header.revision
        )


class Watcher(EtcdWorkload):
    """Notes every change of the writers' keys. It resumes after the last one that it saw."""

    def __init__(self, process: str, setting: Setting) -> None:
        super().__init__(process, setting)
        self.revision = 0
        self.note(checks.WATCHING)

    async def visit(self, client: aetcd.Client) -> None:
        """See EtcdWorkload."""
        prefix = checks.DATA.encode()
        watch = events(
            client, key=prefix, range_end=prefix_range_end(prefix), start_revision=self.revision + 1
        )
        async with contextlib.aclosing(watch), asyncio.timeout(self.rng.choice(WATCH_S)):
            async for event in watch:
                kv, self.revision = event.kv, event.kv.mod_revision
                self.note(
                    checks.SEEN, key=kv.key.decode(), value=kv.value.decode(),
                    revision=kv.mod_revision, version=kv.version,
                )  # fmt: skip
