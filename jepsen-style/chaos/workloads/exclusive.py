"""Exclusive locks around counters, with checks, force-releases and the command line."""

import asyncio
import contextlib
import itertools
import sys
import time

from chaos.calls import CountingClient, believed_ns
from chaos.workloads.base import Findings, Records, Tried, Workload
from raftlock.client import Claim, LockLost
from raftlock_wire.limits import OFFER_MS_MAX
from raftlock_wire.shards import shard_of

PREFIX = "account:"
NAMES = tuple(f"{PREFIX}{number}" for number in range(6))
WRITES_MIN = 25


def name_on(shard: int, count: int, prefix: str = PREFIX) -> str:
    """Return the first numbered name that belongs to a shard."""
    names = (f"{prefix}{number}" for number in itertools.count())
    return next(name for name in names if shard_of(name, count) == shard)


class Exclusive(Workload):
    """Adds one to the counter of a lock that it holds."""

    pause_s = 0.02

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        resource = self.rng.choice(NAMES)
        choice = self.rng.random()
        if choice < 0.1:
            await self.calls.get(client, resource)
        elif choice < 0.13:
            await self.calls.force_release(client, resource, now=self.rng.random() < 0.5)
        elif choice < 0.16:
            await self._command(resource)
        else:
            await self._hold(client, resource)

    async def _hold(self, client: CountingClient, resource: str) -> None:
        rng, ttl = self.rng, self.any_ttl()
        lock = await self.calls.acquire(client, [Claim(resource)], ttl, self.any_wait())
        if lock is None:
            return
        held_until_ns = believed_ns(lock)
        with contextlib.suppress(LockLost):
            held_until_ns = await self.increment(lock)
            if rng.random() < 0.2:
                await self.calls.check(client, resource, lock.token)
            if ttl is not None and rng.random() < 0.15:
                await self.calls.change_ttl(lock, rng.choice([1.0, 2.0, 4.0]))
            if rng.random() < 0.05:
                # Long enough for its renewals to matter.
                await asyncio.sleep(rng.random() * 4.0)
        await self.calls.release(client, lock, held_until_ns=held_until_ns)

    async def _command(self, resource: str) -> None:
        """Lock by the command line: `raftlock lock … -- sh -c …`."""
        command_s, began = 0.3, time.monotonic()
        self.calls.begin("acquire", {"resource": resource, "owner": "command", "ttl_ms": 2_000})
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "raftlock.cli.main", "lock", resource,
            "--owner", "command", "--ttl", "2s", "--wait", "1s",
            "--endpoints", ",".join(self.endpoints),
            "--", "sh", "-c", f"echo $RAFTLOCK_TOKEN; exec sleep {command_s}",
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        assert process.stdout is not None
        line = (await process.stdout.readline()).strip()
        # Another process cannot be asked. It loses no key sooner than an offer runs out.
        keys = 1 + int((time.monotonic() - began) * 1_000 / OFFER_MS_MAX)
        if not line.isdigit():
            code = await process.wait()
            # 75: not acquired in time. Anything else says nothing of what may yet happen.
            kind, status = ("fail", "TIMEOUT") if code == 75 else ("info", f"exit code {code}")
            self.calls.end("acquire", kind, {"status": status, "keys": keys})
            return
        token = int(line)
        self.calls.end("acquire", "ok", {"status": "OK", "token": token, "keys": keys})
        # Within this call the command ends and its lock is released; until then it was believed.
        value = {"resource": resource, "token": token}
        self.calls.begin("release", value)
        _, said = await process.communicate()
        if process.returncode == 0 and not said:
            # The command ended in time, and what was left of its lock was released, if it was not taken away just before.
            self.calls.end("release", "fail", {"status": "NOT_HELD"})
        else:
            # Also 0: the command ended in time, but no node answered, and the lock is left to its ttl.
            self.calls.end("release", "info", {"status": f"exit code {process.returncode}"})


def judge(records: Records) -> Findings:
    """Check that no counter lost an update, and that no holder met a later one."""
    return Findings(
        [*records.lost_updates(NAMES), *records.refused_holders(NAMES)],
        [Tried("register writes", records.writes(NAMES), WRITES_MIN)],
    )
