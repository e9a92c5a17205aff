"""A simulated etcd client: its calls through any gateway, its leases, and its ways to lock.

The gateway's own services run Lock and Election. Mutex and the one-key lock are recipes that clients run themselves.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import Any

from raftlock.gateways.callers import Caller
from raftlock.gateways.etcd.link.client import Retry
from raftlock.gateways.etcd.link.watch import KeyWatch
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, Peer
from raftlock_wire.answers import Answer
from raftlock_wire.keys import (
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    KeyOperation,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from raftlock_wire.requests import GrantLease, KeepLease, ReadKeys, Request, RevokeLease, WriteKeys
from raftlock_wire.status import Status
from tests.verification.checks.keys import KeyChecks, Reliance
from tests.verification.sim.world.gateway import FAILURES, SimGateway, Worker
from tests.verification.sim.world.world import World

TIMEOUT_S = 1.2
TTLS_MS = (600, 1_000, 1_500, 2_000, 3_000)
"""In half of the runs, those from 2 s on are renewed through the log."""
LATE_CHANCE = 0.15
"""The probability that a keep-alive is sent at about the time when its lease ends."""
LOCK_PATIENCE_S = (0.002, 0.03, 0.3, 2.0)
"""The ranges of the time after which a Lock or Campaign is cancelled, and called again with the same lease."""
LOCK_CALLS_MAX = 8


class Failed(Exception):
    """A call failed or has an unknown outcome. It may yet take effect, so its lease is given up."""


def prefix_of(name: bytes) -> tuple[bytes, bytes]:
    """Return the range of the keys below a name."""
    return name + b"/", name + b"0"


def _is_absent(key: bytes) -> tuple[Compare]:
    return (Compare(key, b"", CompareTarget.CREATE, CompareResult.EQUAL),)


class EtcdClient:
    """Sends each call to a random gateway."""

    def __init__(
        self, world: World, gateways: Sequence[SimGateway], number: int, principal: str
    ) -> None:
        self.world = world
        self._gateways = gateways
        self.number = number
        self._principal = principal
        self.rng = world.stream(f"etcd client {number}")
        self.ids = count(1)

    def note(self, text: str) -> None:
        """Add a line about this client to the trace."""
        self.world.note(f"e{self.number} {text}")

    async def call[T](
        self, handle: Callable[[Worker, Call], Awaitable[T]], timeout_s: float | None = TIMEOUT_S
    ) -> T:
        """Have a gateway run a handler, and hang up after a timeout. Raise Failed."""
        host = f"e{self.number}"
        address = f"{host}:{next(self.ids)}"
        call = Call(Peer(host, address), caller=Caller(self._principal, address))
        answer = self.rng.choice(self._gateways).call(lambda worker: handle(worker, call))
        try:
            return await asyncio.wait_for(answer, timeout_s)
        except (TimeoutError, *FAILURES) as error:
            raise Failed from error

    async def ask(self, request: Request) -> Any:
        """Return the answer that accepts a request. Raise Failed."""
        is_idempotent = isinstance(request, ReadKeys | KeepLease)
        retry = Retry.IDEMPOTENT if is_idempotent else Retry.AT_MOST_ONCE
        return await self.call(lambda worker, call: worker.keys.ask(call, request, Answer, retry))


class Session:
    """One lease, the keep-alives for it, and the locks that are taken with it."""

    def __init__(self, client: EtcdClient, checks: KeyChecks) -> None:
        self._client = client
        self._checks = checks
        self._world, self._rng = client.world, client.rng
        self._ttl_ms = self._rng.choice(TTLS_MS)
        self._reliance = Reliance(f"e{client.number}", self._ttl_ms)
        self.lease = 0
        self._is_open = False

    async def open(self) -> None:
        """Get a lease, under an id of the cluster's or of the client's choice, and keep it alive."""
        chosen = -(self._client.number << 32 | next(self._client.ids))
        sent_us = self._world.now_us
        granted = await self._client.ask(GrantLease(0, self._rng.choice((0, chosen)), self._ttl_ms))
        self.lease, self._is_open = granted.lease, True
        self._checks.relies(self.lease, self._reliance, sent_us)
        self._keeping = asyncio.create_task(self._keep_alive(sent_us))

    async def _keep_alive(self, since_us: int) -> None:
        rng, ttl_us = self._rng, self._ttl_ms * 1_000
        while True:
            is_late = rng.random() < LATE_CHANCE
            pause_us = ttl_us + rng.randint(-4_000, 14_000) if is_late else ttl_us // 2
            await asyncio.sleep(max(100_000, since_us + pause_us - self._world.now_us) / 1e6)
            sent_us = self._world.now_us
            with suppress(Failed):
                (lease,) = (await self._client.ask(KeepLease(0, self.lease))).items
                if lease.status == Status.NOT_HELD:
                    self._world.saw("a keep-alive finds its key lease over")
                    self._is_open = False
                    return
                if lease.status == Status.OK:
                    since_us = sent_us
                    self._checks.relies(self.lease, self._reliance, sent_us)

    async def close(self) -> None:
        """Revoke the lease, or leave it to expire, as a client that dies does."""
        if not self.lease:
            return
        self._keeping.cancel()
        if self._rng.random() < 0.4:
            self._reliance.until_us = 0
            with suppress(Failed):
                await self._client.ask(RevokeLease(0, self.lease))

    async def _do(self, operation: KeyOperation) -> tuple[int, Any]:
        """Return the revision and the result of an operation. Raise Failed."""
        if not self._is_open:
            raise Failed
        is_read = isinstance(operation, Range)
        request = ReadKeys(0, operation, stale=False) if is_read else WriteKeys(0, operation)
        answer = await self._client.ask(request)
        return answer.revision, answer.result

    async def _wait_for_change(self, key: bytes, start_revision: int) -> None:
        """Return after an event of a key, or when it is time to look at the key again."""

        async def watch(worker: Worker, call: Call) -> bool:
            with KeyWatch(worker.keys, call, key, b"", start_revision) as changes:
                return (await changes.next()).end is None

        with suppress(Failed):
            if await self._client.call(watch):
                return
        await asyncio.sleep(0.2)

    async def _hold(self, name: bytes, token: int, key: bytes) -> None:
        """Hold a lock for a while. Sometimes the client dies with it."""
        self._client.note(f"holds {name!r} with {token} under lease {self.lease}")
        self._checks.holds(name, token, self._reliance, key)
        await asyncio.sleep(self._rng.uniform(0.001, 0.7))
        if self._rng.random() < 0.15:
            raise Failed
        self._checks.releases(name, self._reliance)

    # The gateway's recipes

    async def _win[T](self, handle: Callable[[Worker, Call], Awaitable[T]]) -> T:
        """Call until one call wins. Those that were cancelled may arrive or end at any later time."""
        for calls in range(LOCK_CALLS_MAX):
            if not self._is_open:
                break
            with suppress(Failed):
                patience_s = self._rng.uniform(0, self._rng.choice(LOCK_PATIENCE_S))
                won = await self._client.call(handle, patience_s)
                if calls:
                    self._world.saw(
                        "a Lock or Campaign wins after one with its lease was cancelled"
                    )
                return won
        raise Failed

    async def use_lock_service(self, name: bytes) -> None:
        """Lock, hold and Unlock."""
        request = pb.LockRequest(name=name, lease=self.lease)
        key = (await self._win(lambda worker, call: worker.locks.lock(call, request))).key
        await self._hold(name, self._checks.created(key), key)
        unlock = pb.UnlockRequest(key=key)
        await self._client.call(lambda worker, call: worker.locks.unlock(call, unlock))

    async def use_election(self, name: bytes) -> None:
        """Campaign, lead and Resign."""
        request = pb.CampaignRequest(name=name, lease=self.lease, value=self._rng.randbytes(1))
        won = await self._win(lambda worker, call: worker.elections.campaign(call, request))
        await self._hold(name, won.leader.rev, won.leader.key)
        resign = pb.ResignRequest(leader=won.leader)
        await self._client.call(lambda worker, call: worker.elections.resign(call, resign))

    # The clients' recipes

    async def use_mutex(self, name: bytes) -> None:
        """Queue with a key of this lease, wait until all older keys are gone, hold, and unlock."""
        prefix = prefix_of(name)
        key = prefix[0] + b"%x" % self.lease
        first = Range(*prefix, limit=1, sort_order=SortOrder.ASCEND, sort_target=SortTarget.CREATE)
        mine, txn = await self._do(
            Txn(_is_absent(key), (Put(key, lease=self.lease), first), (Range(key), first))
        )
        if not txn.succeeded:
            mine = txn.results[0].kvs[0].create_revision
        if txn.results[1].kvs[0].create_revision != mine:
            last = Range(*prefix, 1, 0, SortOrder.DESCEND, SortTarget.CREATE, max_create_revision=mine - 1)  # fmt: skip
            while (found := await self._do(last))[1].kvs:
                await self._wait_for_change(found[1].kvs[0].key, found[0])
            _, own = await self._do(Range(key))
            if not own.kvs:
                raise Failed
            self._world.saw("a Mutex is handed to a waiter")
        await self._hold(name, mine, key)
        await self._do(Delete(key))

    async def use_one_key_lock(self, key: bytes) -> None:
        """Create a key, waiting from its holder's revision on while it exists, hold, and delete it."""
        value = b"%d/%d" % (self._client.number, next(self._client.ids))
        create = Txn(_is_absent(key), (Put(key, value, self.lease),), (Range(key),))
        while not (found := await self._do(create))[1].succeeded:
            self._world.saw("a one-key lock is found taken")
            await self._wait_for_change(key, found[1].results[0].kvs[0].mod_revision + 1)
        await self._hold(key, found[0], key)
        is_mine = Compare(key, b"", CompareTarget.VALUE, CompareResult.EQUAL, value=value)
        await self._do(Txn((is_mine,), (Delete(key),)))
