"""One local client for each shard of the set, and which of them a name belongs to. An unsharded cluster has one."""

import asyncio
import random
import secrets
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Protocol

from raftlock.gateways.local.client import LocalClient
from raftlock.gateways.local.connection import LocalConnection
from raftlock.gateways.local.model import Caller
from raftlock.gateways.ports import Priority
from raftlock.gateways.shards.remote import RemoteHost, RemoteShard
from raftlock.transport.ports import LocalNode
from raftlock_wire.limits import NONCE_SIZE
from raftlock_wire.shards import shard_of, shard_of_prefix

PAGE_MARGIN = 8


class RouterHost(LocalNode, RemoteHost, Protocol):
    """What the router needs from the node."""

    @property
    def cluster_id(self) -> str:
        """Return the ID of the node's cluster, or "" while it has none."""


class Router:
    """The local clients of a gateway, by shard number."""

    def __init__(
        self,
        node: RouterHost,
        *,
        own: int,
        count: int,
        name: str,
        key_namespace: bytes,
        admit: Callable[[int, Caller, Priority], None],
        clock: Callable[[], float],
        count_requests: Callable[[int], None],
    ) -> None:
        """`own` is the number of the node's shard. `admit` is `LocalClient`'s, with a shard's number first.

        The node counts each of its in-process connections as a request in progress. `count_requests` is told how to
        correct that for idle connections, and for those to other shards.
        """
        self.own = own
        self.count = count
        self.clock = clock
        jitter = random.SystemRandom().random
        self._remotes = {
            number: RemoteShard(node, number, clock=clock, jitter=jitter, count=count_requests)
            for number in range(count)
            if number != own
        }
        label = self.label(own)

        def connect(caller: Caller) -> LocalConnection:
            return LocalConnection(node, caller, clock=clock, jitter=jitter, label=label)

        def client(number: int) -> LocalClient:
            remote = self._remotes.get(number)
            return LocalClient(
                connect if remote is None else remote.connection_for,
                name=name,
                key_namespace=key_namespace,
                admit=partial(admit, number),
                cluster_id=(lambda: node.cluster_id) if remote is None else remote.cluster_id,
                clock=clock,
                nonces=lambda: secrets.token_bytes(NONCE_SIZE),
                count_idle=lambda change: count_requests(-change),
                limits_sessions=lambda: bool(node.replica and node.replica.quotas.limits_sessions),
            )

        self.clients = [client(number) for number in range(count)]
        self.local = self.clients[own]

    def number_of(self, name: str) -> int:
        """Return the shard of a name."""
        return shard_of(name, self.count) if self._remotes else 0

    def of(self, name: str) -> LocalClient:
        """Return the client of a name's shard."""
        return self.clients[self.number_of(name)]

    def covering(self, prefix: str = "", *, only: int | None = None) -> Sequence[int]:
        """Return the shards that can have names with a prefix, unless the caller has chosen `only` one."""
        number = shard_of_prefix(prefix, self.count) if only is None else only
        return range(self.count) if number is None else (number,)

    def label(self, number: int) -> str:
        """Return what precedes a message about one shard."""
        return f"shard {number}: " if self.count > 1 else ""

    def requests_of(self, number: int, total: int) -> int:
        """Return how many of the `total` requests in progress are for one shard."""
        if number == self.own:
            return total - sum(self.requests_of(other, total) for other in self._remotes)
        return len(self._remotes[number]) - self.clients[number].idle_connections

    @property
    def withdrawals(self) -> int:
        """Return the number of abandoned acquires whose withdrawal is not confirmed yet."""
        return sum(client.withdrawals for client in self.clients)

    def caller_left(self, caller: Caller) -> None:
        """Close what is kept for a caller."""
        for client in self.clients:
            client.caller_left(caller)

    async def withdraw(self, *, within_s: float) -> None:
        """See `LocalClient.withdraw`."""
        await together([client.withdraw(within_s=within_s) for client in self.clients])

    async def stop(self) -> None:
        """Abandon the remaining withdrawals, and close the links."""
        await together([client.stop() for client in self.clients])
        for remote in self._remotes.values():
            await remote.stop()


async def together[T](calls: Sequence[Awaitable[T]]) -> list[T]:
    """Return the results of concurrent calls. The first error cancels the rest, and is raised."""
    if len(calls) == 1:
        return [await calls[0]]
    tasks = [asyncio.ensure_future(call) for call in calls]
    try:
        return await asyncio.gather(*tasks)
    finally:
        # Emptied, because a failed task would be in a cycle with this frame through its traceback.
        while tasks:
            tasks.pop().cancel()


def share_of_page(limit: int, shards: int) -> int:
    """Return how many rows to ask of each shard for a merged page: nearly always enough, since names spread evenly."""
    return min(limit, 2 * limit // shards + PAGE_MARGIN)
