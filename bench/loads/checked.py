"""A light load that checks safety: no lost grant, never two holders, and increasing tokens."""

import asyncio
import contextlib
import random
import time
from dataclasses import dataclass, field

from bench.stats.gaps import ClientTrace, Probe
from raftlock.client import AsyncClient, Lock, RaftlockError
from raftlock_wire.status import Status

KEPT_TTL_S = 3_600.0
"""Far longer than a run: these locks must still be held at its end."""
CONTENDED = 8
WORKERS = 4
PACE_S = 0.001
"""The load only has to detect gaps of a few milliseconds, not to saturate the cluster."""
CHECKED_AT_ONCE = 256


@dataclass(slots=True)
class Observations:
    """What the clients of one cluster observed."""

    answers: int = 0
    kept: dict[str, int] = field(default_factory=dict)
    """The token of each lock that was granted and never released."""
    holders: dict[str, Lock] = field(default_factory=dict)
    highest: dict[str, int] = field(default_factory=dict)
    violations: list[str] = field(default_factory=list)

    def granted(self, lock: Lock) -> None:
        """Check a grant against what all other clients believe."""
        holder = self.holders.get(lock.resource)
        if holder is not None and holder.held:
            self.violations.append(
                f"two holders of {lock.resource}: {holder.token} and {lock.token}"
            )
        if lock.token <= self.highest.get(lock.resource, 0):
            self.violations.append(f"token {lock.token} of {lock.resource} did not increase")
        self.highest[lock.resource] = lock.token
        self.holders[lock.resource] = lock


class Load:
    """Clients that acquire private locks and contend for shared ones."""

    def __init__(self, probe: Probe, seen: Observations) -> None:
        self._probe = probe
        self._seen = seen

    async def run(self, endpoints: list[str], clients: int, rng: random.Random) -> None:
        """Run until the probe is over."""
        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as group:
            for number in range(clients):
                client = await stack.enter_async_context(AsyncClient(endpoints))
                trace = self._probe.trace()
                run = f"{rng.getrandbits(32):08x}"
                for worker in range(WORKERS):
                    name = f"kept:{run}:{number}:{worker}"
                    group.create_task(self._keep(client, trace, name))
                group.create_task(self._contend(client, random.Random(rng.random())))

    async def _keep(self, client: AsyncClient, trace: ClientTrace, name: str) -> None:
        """Acquire new names, keep one lock in sixteen, and release the others."""
        seen, number = self._seen, 0
        while not self._probe.over.is_set():
            number += 1
            resource = f"{name}:{number}"
            try:
                lock = await client.try_acquire(resource, ttl=KEPT_TTL_S, renew=False)
                seen.answers += 1
                if not isinstance(lock, Lock):
                    if lock.status is Status.HELD:
                        seen.violations.append(
                            f"{resource} is reported held, but no other client uses it"
                        )
                    # A timeout or an expired session is a legitimate refusal.
                    self._probe.refused += 1
                    continue
                trace.granted_at.append(time.monotonic())
                if number % 16 == 0:
                    seen.kept[resource] = lock.token
                else:
                    await lock.release()
                    seen.answers += 1
            except RaftlockError:
                self._probe.refused += 1
            await asyncio.sleep(PACE_S)

    async def _contend(self, client: AsyncClient, rng: random.Random) -> None:
        """Compete with the other clients for a few locks."""
        seen = self._seen
        while not self._probe.over.is_set():
            resource = f"contended:{rng.randrange(CONTENDED)}"
            try:
                lock = await client.acquire(resource, ttl=2.0, wait=1.0)
                seen.answers += 1
                if lock is None:
                    continue
                seen.granted(lock)
                await asyncio.sleep(rng.random() * 0.004)
                if seen.holders.get(resource) is lock:
                    del seen.holders[resource]
                await lock.release()
                seen.answers += 1
            except RaftlockError:
                self._probe.refused += 1


async def lost(endpoints: list[str], kept: dict[str, int]) -> list[str]:
    """Return the resources whose acknowledged grant is no longer current."""
    async with AsyncClient(endpoints) as client:
        missing: list[str] = []
        names = list(kept)
        for first in range(0, len(names), CHECKED_AT_ONCE):
            part = names[first : first + CHECKED_AT_ONCE]
            held = await asyncio.gather(*(client.check(name, kept[name]) for name in part))
            missing += [name for name, is_held in zip(part, held, strict=True) if not is_held]
        return missing
