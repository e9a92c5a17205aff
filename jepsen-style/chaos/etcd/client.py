"""An etcd client of one gateway: a lease that is kept alive, and etcd's two ways to lock.

aetcd has neither a queued mutex nor the Lock service. The first is built from its transactions and
watches, as Go's `concurrency.Mutex` is. The second is called on its channel.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import dataclass
from typing import Any

import aetcd
from aetcd import rpc
from aetcd.utils import prefix_range_end

from chaos.etcd import checks
from raftlock.client import LockLost
from raftlock.gateways.etcd.proto import etcd_pb2 as pb

CALL_S = 1.5
WAIT_S = 3.0
"""The longest wait for a lock."""
FAILURES = (aetcd.ClientError, rpc.AioRpcError, TimeoutError)
"""After any of these, nothing is known about the call."""


class KeyLeft(Exception):
    """A contender's key exists, although each earlier lock of its lease was unlocked."""


@contextlib.asynccontextmanager
async def connected(endpoint: str) -> AsyncIterator[aetcd.Client]:
    """Yield a client with a connection of its own, so that it inherits no reconnect backoff."""
    host, _, port = endpoint.rpartition(":")
    options = {"grpc.use_local_subchannel_pool": 1, "grpc.enable_http_proxy": 0}
    async with aetcd.Client(host, int(port), timeout=CALL_S, options=options) as client:
        yield client


async def events(client: aetcd.Client, **request: Any) -> AsyncGenerator[Any]:
    """Yield the events of a watch, until the server ends it. Raise RevisionCompactedError."""
    # aetcd's own watcher would hide the end of the stream.
    create = rpc.WatchRequest(create_request=rpc.WatchCreateRequest(**request))
    stream = rpc.WatchStub(client.channel).Watch([create])
    try:
        async for answer in stream:
            if answer.compact_revision:
                raise aetcd.RevisionCompactedError(answer.compact_revision)
            if answer.canceled:
                return
            for event in answer.events:
                yield event
    finally:
        stream.cancel()


class Lease:
    """A lease, and until when its client may count on it: one TTL after it last asked."""

    def __init__(self, client: aetcd.Client, lease_id: int, until_s: float) -> None:
        self.client, self.id = client, lease_id
        self._until_s = until_s

    @property
    def alive(self) -> bool:
        """Return whether the cluster has promised that it still exists."""
        return time.monotonic() < self._until_s

    async def keep_alive(self) -> None:
        """Renew it until the cluster says that it is gone."""
        while True:
            await asyncio.sleep(max(0.1, (self._until_s - time.monotonic()) / 3))
            with contextlib.suppress(*FAILURES):
                asked_s = time.monotonic()
                if (answer := await self.client.refresh_lease(self.id)) is None:
                    continue
                # The deadline stays: a lease that is gone before it is a broken promise.
                if answer.TTL <= 0:
                    return
                self._until_s = asked_s + answer.TTL


@dataclass(frozen=True, slots=True)
class EtcdLock:
    """A held lock. Its token is the revision at which its key was created."""

    resource: str
    token: int
    key: bytes
    lease: Lease

    @property
    def held(self) -> bool:
        """Return whether its client counts on it."""
        return self.lease.alive

    def raise_if_lost(self) -> None:
        """Raise LockLost unless it is held."""
        if not self.held:
            raise LockLost(self.resource, self.token, "its lease ran out")


async def _own_key(lease: Lease, name: str, key: bytes) -> EtcdLock:
    """Return the lock, unless the lease ended during the wait."""
    if (found := await lease.client.get(key)) is None:
        raise LockLost(name, 0, "its key is gone")
    return EtcdLock(name, found.create_revision, key, lease)


class Mutex:
    """Each contender writes a key, and waits until no older one is left."""

    name = checks.MUTEX

    @staticmethod
    async def lock(lease: Lease, name: str) -> EtcdLock:
        """Wait for a lock."""
        client, prefix = lease.client, f"{name}/".encode()
        key = prefix + b"%x" % lease.id
        txn = rpc.TxnRequest(
            compare=[rpc.Compare(key=key, target="CREATE", create_revision=0)],
            success=[rpc.RequestOp(request_put=rpc.PutRequest(key=key, lease=lease.id))],
        )
        written = await client.kvstub.Txn(txn, timeout=CALL_S)
        if not written.succeeded:
            raise KeyLeft(key.decode())
        older = rpc.RangeRequest(
            key=prefix, range_end=prefix_range_end(prefix), limit=1, sort_target="CREATE",
            sort_order="DESCEND", max_create_revision=written.header.revision - 1,
        )  # fmt: skip
        async with asyncio.timeout(WAIT_S):
            while (ahead := await client.kvstub.Range(older, timeout=CALL_S)).kvs:
                since = ahead.header.revision
                watch = events(
                    client, key=ahead.kvs[0].key, start_revision=since, filters=["NOPUT"]
                )
                async with contextlib.aclosing(watch):
                    await anext(watch, None)
        return await _own_key(lease, name, key)

    @staticmethod
    async def unlock(lock: EtcdLock) -> None:
        """Release a lock."""
        await lock.lease.client.delete(lock.key)


class LockService:
    """The gateway runs the same recipe."""

    name = checks.LOCK_SERVICE

    @staticmethod
    async def lock(lease: Lease, name: str) -> EtcdLock:
        """Wait for a lock."""
        request = pb.LockRequest(name=name.encode(), lease=lease.id).SerializeToString()
        call = lease.client.channel.unary_unary("/v3lockpb.Lock/Lock")
        key = pb.LockResponse.FromString(await call(request, timeout=WAIT_S)).key
        return await _own_key(lease, name, key)

    @staticmethod
    async def unlock(lock: EtcdLock) -> None:
        """Release a lock."""
        call = lock.lease.client.channel.unary_unary("/v3lockpb.Lock/Unlock")
        await call(pb.UnlockRequest(key=lock.key).SerializeToString(), timeout=CALL_S)
