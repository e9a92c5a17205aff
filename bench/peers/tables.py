"""Large tables of held locks on etcd and ZooKeeper, with the locks of their closed loops."""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from bench.harness.servers import Refused
from bench.peers import etcd_api, zookeeper_session
from bench.peers.zookeeper import sessions, srvr
from bench.peers.zookeeper_session import Request, Session
from bench.report.results import BenchError
from raftlock_wire.limits import TTL_MS_MAX


class Table(Protocol):
    """One connection to a system's locks. A request that fails raises Refused."""

    fill_batch: int
    """The most names in one `fill`."""

    async def fill(self, names: Sequence[str]) -> int:
        """Acquire free names in one request, and return their token. Only `count` checks it."""

    async def acquire(self, name: str) -> int:
        """Acquire a name if it is free, and return its token, which is never 0."""

    async def release(self, name: str, token: int) -> None: ...

    async def count(self) -> int:
        """Return how many locks the node holds, for all connections."""


class EtcdTable:
    """Keys on one lease."""

    fill_batch = etcd_api.TXN_OPERATIONS_MAX

    def __init__(self, client: etcd_api.Client, lease: int) -> None:
        self._client, self._lease = client, lease

    async def fill(self, names: Sequence[str]) -> int:
        return await self._client.txn(etcd_api.fill_request(map(str.encode, names), self._lease))

    async def acquire(self, name: str) -> int:
        return await self._client.txn(etcd_api.acquire_request(name.encode(), self._lease))

    async def release(self, name: str, token: int) -> None:
        await self._client.txn(etcd_api.release_request(name.encode(), token))

    async def count(self) -> int:
        return await self._client.count()


class ZooKeeperTable:
    """Ephemeral nodes of one session. They are deleted by path alone, so every token is 1."""

    fill_batch = 1_000

    def __init__(self, session: Session, address: str, own_nodes: int) -> None:
        self._session, self._address, self._own_nodes = session, address, own_nodes

    async def _call(self, request: Request) -> int:
        answer: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._session.send(request, lambda error: zookeeper_session.settle(answer, error))
        if refusal := zookeeper_session.refusal(await answer):
            raise Refused(refusal)
        return 1

    async def fill(self, names: Sequence[str]) -> int:
        return await self._call(zookeeper_session.fill_request(f"/{name}" for name in names))

    async def acquire(self, name: str) -> int:
        return await self._call(zookeeper_session.create_request(f"/{name}"))

    async def release(self, name: str, token: int) -> None:  # noqa: ARG002
        await self._call(zookeeper_session.delete_request(f"/{name}"))

    async def count(self) -> int:
        return await _node_count(self._address) - self._own_nodes


async def _node_count(address: str) -> int:
    found = re.search(rb"^Node count: (\d+)", await srvr(address), re.MULTILINE)
    if not found:
        raise BenchError(f"ZooKeeper at {address} is not serving")
    return int(found[1])


@contextlib.asynccontextmanager
async def _etcd(leader: str, connections: int) -> AsyncIterator[Sequence[Table]]:
    async with contextlib.AsyncExitStack() as stack:
        clients = [etcd_api.Client(leader) for _ in range(connections)]
        for client in clients:
            stack.push_async_callback(client.aclose)
        yield [EtcdTable(client, await client.lease(TTL_MS_MAX // 1_000)) for client in clients]


@contextlib.asynccontextmanager
async def _zookeeper(leader: str, connections: int) -> AsyncIterator[Sequence[Table]]:
    own_nodes = await _node_count(leader)
    async with sessions([leader] * connections) as opened:
        try:
            yield [ZooKeeperTable(session, leader, own_nodes) for session in opened]
        finally:
            # Closing a session deletes all its nodes in one transaction, which can take long.
            for session in opened:
                session.abort()


TABLES: dict[str, Callable[[str, int], AbstractAsyncContextManager[Sequence[Table]]]] = {
    "etcd": _etcd,
    "zookeeper": _zookeeper,
}
"""By system: opens so many connections to the leader. The locks may outlive them."""
