"""A region's application: it holds locks throughout, takes others all the time, and notes what it sees."""

import asyncio
import contextlib
import time
from dataclasses import dataclass, field
from itertools import pairwise

from bench.loads.checked import Observations
from bench.loads.idle import KEPT_TTL_S
from bench.report.results import BenchError
from raftlock.client import AsyncClient, Lock, RaftlockError

PACE_S = 0.01


@dataclass
class Resident:
    """One client with default settings and the addresses of all nodes. Times are monotonic."""

    name: str
    endpoints: list[str]
    seen: Observations
    answered_at: list[float] = field(default_factory=list)
    errors: list[tuple[float, str]] = field(default_factory=list)
    lost_at: list[float] = field(default_factory=list)
    held: list[Lock] = field(default_factory=list)
    client: AsyncClient = field(init=False)

    async def live(self) -> None:
        """Acquire and release locks until cancelled."""
        async with AsyncClient(self.endpoints) as self.client:
            while True:
                try:
                    async with self.client.lock(f"probe:{self.name}", ttl=KEPT_TTL_S):
                        self.answered_at.append(time.monotonic())
                    self.answered_at.append(time.monotonic())
                except RaftlockError as error:
                    self.errors.append((time.monotonic(), type(error).__name__))
                await asyncio.sleep(PACE_S)

    async def hold(self, stem: str) -> list[str]:
        """Take a lease and a lock that is tied to the session, and return their names."""
        self.held, self.lost_at = [], []
        for kind, ttl in (("lease", KEPT_TTL_S), ("session", None)):
            lock = await self.take(f"{stem}:{self.name}:{kind}", ttl, wait_s=0)
            lock.on_lost(lambda _: self.lost_at.append(time.monotonic()))
            self.held.append(lock)
        return [lock.resource for lock in self.held]

    async def take(self, name: str, ttl: float | None, *, wait_s: float) -> Lock:
        """Acquire a lock, and check that no other client believes that it holds it."""
        lock = await self.client.acquire(name, ttl=ttl, wait=wait_s)
        if lock is None:
            raise BenchError(f"{name} was not granted within {wait_s:g} s")
        self.seen.granted(lock)
        return lock

    async def still_holds(self) -> int:
        """Release the held locks, and return how many of them were current for the cluster and the client."""
        count = 0
        for lock in self.held:
            count += lock.held and await self.client.check(lock.resource, lock.token)
            with contextlib.suppress(RaftlockError):
                await lock.release()
        return count

    def gap_ms(self, since: float, until: float) -> int:
        """Return the longest time without an answer in a period."""
        times = [since, *(at for at in self.answered_at if since < at < until), until]
        return round(max(b - a for a, b in pairwise(times)) * 1e3)
