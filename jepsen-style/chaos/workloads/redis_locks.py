"""redis-py's Lock and native clients contend for the same names.

Redis clients get no fencing token, so they stay out of the history. Each client notes the time for
which it was entitled to the lock, and no two such times may overlap.
"""

import asyncio
import contextlib
import time
from collections import Counter
from typing import Any

import redis.asyncio
from redis.asyncio.lock import Lock
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from chaos.history import deadline_ns
from chaos.workloads.base import Actor, Findings, Records, Tried
from raftlock.client import AsyncClient, RaftlockError
from raftlock.client.arguments import host_and_port

NAMES = tuple(f"redis:{number}" for number in range(3))
HELD = "redis or native held"
REDIS, NATIVE = KINDS = ("Redis", "native")
TTL_S = 1
TTL_NS = TTL_S * 10**9
ROUNDING_NS = 2 * 10**6
"""An extension adds to PTTL, which is in whole milliseconds."""
REQUEST_S = 2.0
HOLDS_MIN = 3


class Contender(Actor):
    """A client of either kind."""

    pause_s = 0.4
    kind: str

    async def hold(self, name: str, since_ns: int, end_ns: int) -> bool:
        """Keep a lock for a moment, or now and then until it expires. Return whether to release it."""
        is_abandoned = self.rng.random() < 0.1
        await self.work()
        until_ns = end_ns if is_abandoned else min(end_ns, time.monotonic_ns())
        if since_ns < until_ns:
            self.note(HELD, kind=self.kind, name=name, since_ns=since_ns, until_ns=until_ns)
        return not is_abandoned


class RedisContender(Contender):
    """Counts each lease from the moment at which it sent the request."""

    kind = REDIS

    async def run(self, seconds: float) -> None:
        """Work until the time is up, and change the gateway after each error."""
        self.stop_after(seconds)
        while self.left_s:
            host, port = host_and_port(self.rng.choice(self.endpoints))
            client = redis.asyncio.Redis(
                host=host, port=port, protocol=self.rng.choice([2, 3]), retry=Retry(NoBackoff(), 0),
                socket_timeout=REQUEST_S, socket_connect_timeout=REQUEST_S,
            )  # fmt: skip
            try:
                async for _ in self.rounds():
                    name = self.rng.choice(NAMES)
                    await self._once(name, client.lock(name, timeout=TTL_S, blocking=False))
            except redis.RedisError:
                await asyncio.sleep(self.pause_s)
            finally:
                with contextlib.suppress(redis.RedisError):
                    await client.aclose()

    async def _once(self, name: str, lock: Lock) -> None:
        end_ns = time.monotonic_ns() + TTL_NS
        if not await lock.acquire():
            return
        since_ns, choice = time.monotonic_ns(), self.rng.random()
        # Neither call shortens the lease, so the earlier deadline stands if one fails.
        with contextlib.suppress(redis.RedisError):
            if choice < 0.2:
                await lock.extend(TTL_S)
                end_ns += TTL_NS - ROUNDING_NS
            elif choice < 0.4:
                await lock.reacquire()
                end_ns = since_ns + TTL_NS
        if await self.hold(name, since_ns, end_ns):
            await lock.release()


class NativeContender(Contender):
    """Takes its deadline from the library."""

    kind = NATIVE

    async def run(self, seconds: float) -> None:
        """Work until the time is up."""
        self.stop_after(seconds)
        client = AsyncClient(self.endpoints, owner=self.process)
        client.start()
        while self.left_s:
            async for _ in self.rounds():
                with contextlib.suppress(RaftlockError):
                    await self._once(self.rng.choice(NAMES), client)
        await client.close(timeout=REQUEST_S)

    async def _once(self, name: str, client: AsyncClient) -> None:
        lock = await client.acquire(name, ttl=TTL_S, wait=self.rng.choice([0.0, 0.5]))
        if lock is None:
            return
        until_ns = deadline_ns(lock)
        if not await self.hold(name, time.monotonic_ns(), until_ns):
            # The library would renew an abandoned lock.
            await asyncio.sleep((until_ns - time.monotonic_ns()) / 1e9 + 0.01)
        await lock.release()


def judge(records: Records) -> Findings:
    """Check that no client was granted a name within another's acknowledged lease."""
    holds = sorted(records.noted(HELD), key=lambda hold: hold["since_ns"])
    latest: dict[str, dict[str, Any]] = {}
    problems = []
    for hold in holds:
        other = latest.get(hold["name"])
        if other and (early_ns := other["until_ns"] - hold["since_ns"]) > 0:
            problems.append(
                f"{hold['process']} got {hold['name']} at {hold['since_ns']} ns, "
                f"{early_ns / 1e6:.1f} ms before the end of {other['process']}'s hold"
            )
        if not other or hold["until_ns"] > other["until_ns"]:
            latest[hold["name"]] = hold
    counts = Counter(hold["kind"] for hold in holds)
    return Findings(problems, [Tried(f"holds by {k} clients", counts[k], HOLDS_MIN) for k in KINDS])
