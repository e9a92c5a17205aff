"""etcd's side of the loads in `calls` and `many_leases`: a lock is a key, taken by the transaction of `etcd_api`."""

import asyncio
import contextlib
from collections.abc import Iterator

from bench.peers.calls import Refused
from bench.peers.etcd_api import (
    CALL_TIMEOUT_S,
    Client,
    acquire_request,
    grpc_library,
    outcome,
    release_request,
)
from bench.peers.protobuf import chunk, fields, number

_LEASES_FROM, _LEASES_TO = b"lease:", b"lease;"


@contextlib.contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except grpc_library().aio.AioRpcError as error:
        raise Refused(error.code().name) from error


async def _txn(client: Client, request: bytes) -> int:
    """Return the revision after a transaction. Raise Refused unless its condition held."""
    with _refusals():
        succeeded, revision = outcome(await client.txn(request, timeout=CALL_TIMEOUT_S))
    if not succeeded:
        raise Refused("not succeeded")
    return revision


async def _count(client: Client, request: bytes) -> int:
    """Return how many keys a Range found."""
    with _refusals():
        return int(fields(await client.range(request, timeout=CALL_TIMEOUT_S)).get(4, 0))


class EtcdCaller:
    """A channel, with one lease for all of its locks."""

    def __init__(self, client: Client, lease: int) -> None:
        self._client = client
        self._lease = lease

    @classmethod
    async def connect(cls, address: str) -> EtcdCaller:
        """Return one for a node. Raise Refused if it gets no lease."""
        client = Client(address)
        with _refusals():
            return cls(client, await client.lease())

    async def acquire(self, name: str) -> int:
        """See Caller."""
        return await _txn(self._client, acquire_request(name.encode(), self._lease))

    async def release(self, name: str, grant: int) -> None:
        """See Caller."""
        await _txn(self._client, release_request(name.encode(), grant))

    async def is_held(self, name: str, *, stale: bool) -> bool:
        """See Caller. etcd's word for stale is serializable."""
        return await _count(self._client, chunk(1, name.encode()) + number(7, stale)) > 0

    async def close(self) -> None:
        """See Caller."""
        await self._client.channel.close()


class EtcdLeases:
    """A channel for locks with a lease each, whose id is the lock's number and one."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def take(self, numbers: range, ttl_s: float) -> None:
        """See Leases. A ttl is whole seconds: rounded down, in etcd's favour."""

        async def take_one(lock: int) -> None:
            with _refusals():
                lease = await self._client.lease(ttl_s=int(ttl_s), wanted=lock + 1)
            await _txn(self._client, acquire_request(b"%s%d" % (_LEASES_FROM, lock), lease))

        await asyncio.gather(*map(take_one, numbers))

    async def renew(self, numbers: range) -> int:
        """See Leases. One stream a batch; the answer for a lease that is over has no ttl."""
        stream = self._client.keep_alive(number(1, lock + 1) for lock in numbers)
        with _refusals():
            return sum([3 in fields(answer) async for answer in stream])

    async def count(self) -> int:
        """See Leases."""
        only_count = chunk(1, _LEASES_FROM) + chunk(2, _LEASES_TO) + number(9, 1)
        return await _count(self._client, only_count)

    async def close(self) -> None:
        """See Leases."""
        await self._client.channel.close()
