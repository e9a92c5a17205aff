"""A client for each shard, and which of them a name belongs to. An unsharded cluster has one."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import cast

from raftlock.client.clock import client_now_us
from raftlock.client.net.router import Router as Links
from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.budget import Priority, requests_max
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core.errors import STOPPING, UNCONFIRMED, NotServed, Overloaded
from raftlock.gateways.core.link import LinkSession
from raftlock_wire.shards import shard_of, shard_of_prefix

PAGE_MARGIN = 8
STOP_POLL_S = 0.005
CLOSE_TIMEOUT_S = 0.25
"""For closing the sessions, which otherwise expire."""
REFRESH_TIMEOUT_S = 2.0
NOT_FORMED = "the set of shards has not formed yet: every shard must be running"


class Router:
    """The links of one worker. They are the Python client's, with its discovery, failover and moves to the leader."""

    now_us = staticmethod(client_now_us)

    def __init__(
        self,
        links: Links,
        *,
        own: int | None,
        count: int,
        connections_max: int,
        warn: Callable[..., None],
    ) -> None:
        """`own` is the shard of the gateway's node, if it has one. `count` is that of the shards until a node states it."""
        self._links = links
        self.own = own
        self.title = "this gateway" if own is None else "this node"
        """What messages call the server that a caller has reached."""
        self._requests_max = requests_max(connections_max)
        self._warn = warn
        self.is_stopping = False
        self.placed = asyncio.Event()
        """Set once a node has accepted a link."""
        self.clients = [ShardClient(self, number) for number in range(count)]
        links.on_recount = self._recount
        links.when_placed(lambda _: self._recount())

    def _recount(self) -> None:
        if not self._links.count:
            self._links.when_placed(lambda _: self._recount())
            return
        known, count = self.clients, self._links.count
        self.clients = known[:count] + [ShardClient(self, n) for n in range(len(known), count)]
        self.placed.set()

    # Names and shards

    @property
    def count(self) -> int:
        """Return the number of shards."""
        return len(self.clients)

    @property
    def home(self) -> ShardClient:
        """Return the client of the own shard, or else of the one that an endpoint has led to."""
        return self.clients[self._links.home]

    def number_of(self, name: str) -> int:
        """Return the shard of a name."""
        return shard_of(name, count) if (count := len(self.clients)) > 1 else 0

    def of(self, name: str) -> ShardClient:
        """Return the client of a name's shard."""
        return self.clients[self.number_of(name)]

    def covering(self, prefix: str = "", *, only: int | None = None) -> Sequence[int]:
        """Return the shards that can have names with a prefix, unless the caller has chosen `only` one."""
        number = shard_of_prefix(prefix, self.count) if only is None else only
        return range(self.count) if number is None else (number,)

    @property
    def is_unformed(self) -> bool:
        """Return whether the set had not formed when a node last described it."""
        return (shards := self._links.set) is not None and not shards.directory.set_id

    async def refresh(self) -> None:
        """Ask a node to describe the set again."""
        await self._links.refresh(REFRESH_TIMEOUT_S, force=True)

    def label(self, number: int) -> str:
        """Return what precedes a message about one shard."""
        return f"shard {number}: " if self.count > 1 else ""

    def clock(self) -> float:
        """Return `now_us` in seconds."""
        return self.now_us() / 1e6

    # For the shards' clients

    def link(self, number: int) -> LinkSession:
        """Return a shard's core, at the present time. What it is given now is sent in this iteration of the loop."""
        if number >= self._links.count:
            raise NotServed(unknown=False, why=self._links.first.link.why_unreached)
        channel = self._links.channel(number)
        channel.core.calls.now_us = self.now_us()
        channel.link.flush_soon()
        return cast("LinkSession", channel.core)

    def _cores(self) -> dict[int, LinkSession]:
        return {n: cast("LinkSession", one.core) for n, one in self._links.channels.items()}

    def admit(self, number: int, caller: Caller, priority: Priority) -> None:
        """Raise NotServed if the gateway stops, or has no room for a request."""
        if self.is_stopping:
            raise NotServed(unknown=False, why=f"{self.title} is being stopped")
        if self.own not in (None, number) and self.is_unformed:
            raise NotServed(unknown=False, why=self.label(number) + NOT_FORMED)
        most = self._requests_max[priority]
        if sum([client.in_progress for client in self.clients]) >= most:
            counted = f"{most} requests"
        # Requests for a shard that is down pile up, and must leave room for the others'.
        elif len(self.clients) > 1 and self.clients[number].in_progress >= most // 2:
            counted = f"{most // 2} requests for shard {number}"
        else:
            return
        is_wait = priority is Priority.WAIT
        what = "blocking acquires and watches" if is_wait else "this kind of request"
        why = f"{counted} are in progress on {self.title}, which is its limit for {what}"
        self._warn("http_refused", address=caller.address, reason="overloaded", why=why)
        raise Overloaded(unknown=False, why=why, retry_after_ms=1_000)

    def explain(self, number: int, error: NotServed) -> NotServed:
        """Add to an error which shard it concerns, and why that has no link."""
        channel = self._links.channels.get(number)
        is_down = channel is not None and channel.link.wire is None
        if error.why == STOPPING or (is_down and self.is_stopping):
            error.why = f"{self.title} is being stopped"
        elif channel is not None and is_down:
            error.why = channel.link.why_unreached
            if self.is_unformed:
                error.why = NOT_FORMED
            elif number != self.own:
                self._warn("shard_unreachable", shard=number, why=error.why)
        elif number == self.own and error.why == UNCONFIRMED and self.link(number).window.is_silent:
            error.why = "this node does not respond"
        elif number != self.own:
            error.why = error.why.replace("this node", "the node")
        error.why = self.label(number) + (error.why or "the cluster did not respond")
        return error

    # Lifecycle

    def start(self) -> None:
        """Connect to the first node."""
        self._links.start()

    @property
    def withdrawals(self) -> int:
        """Return the number of abandoned acquires whose withdrawal is not confirmed yet."""
        return sum(one.listener is None for core in self._cores().values() for one in core.acquires)

    async def withdraw(self, *, within_s: float) -> None:
        """Refuse new requests and end the waits. Give the other requests, but no watch, this long to finish."""
        self.is_stopping, until_s = True, self.clock() + within_s
        for number in self._cores():
            self.link(number).stop(self.now_us())
        while any(one.in_progress > one.watches for one in self.clients) and self.clock() < until_s:  # noqa: ASYNC110 - an event would cost every request
            await asyncio.sleep(STOP_POLL_S)

    async def stop(self) -> None:
        """Close the sessions and the links, which ends the watches and fails the unfinished requests."""
        await self._links.release_all(CLOSE_TIMEOUT_S, ())
        await self._links.stop()
        for core in self._cores().values():
            core.abandon(STOPPING, self.now_us())


async def together[T](calls: Sequence[Awaitable[T]]) -> list[T]:
    """Return the results of concurrent calls. The first error cancels the rest, and is raised."""
    if len(calls) == 1:
        return [await calls[0]]
    tasks = [asyncio.ensure_future(call) for call in calls]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()


def share_of_page(limit: int, shards: int) -> int:
    """Return how many rows to ask of each shard for a merged page: nearly always enough, since names spread evenly."""
    return min(limit, 2 * limit // shards + PAGE_MARGIN)
