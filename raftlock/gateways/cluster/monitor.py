"""Finds out which leaders a separate gateway reaches, also while it has no callers.

A client notices a silent or leaderless node only while it has a request in flight. Without these probes, a gateway that
its balancer has dropped would stay with such a node, and never be ready again.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from functools import partial

from raftlock.client.net.reconnect import NO_LEADER
from raftlock.client.net.router import Router as Links
from raftlock.gateways.cluster.connector import LinkConnector
from raftlock.gateways.cluster.router import NOT_FORMED, Router
from raftlock.gateways.core.errors import NotServed
from raftlock.gateways.order import Linked, Note, Refused, ShardLink
from raftlock_wire.answers import Answer
from raftlock_wire.requests import GetSettings
from raftlock_wire.status import Status

PROBE_EVERY_S = 1.0
PROBE_TIMEOUT_US = 2_000_000
"""Longer than an election, so that a failover takes no gateway out of its balancer."""
FAILURES_EVERY_S = 0.1


class LinkMonitor:
    """Logs why a worker has no link, and tells its supervisor which ones it has."""

    def __init__(
        self, router: Router, links: Links, tell: Callable[[Note], None], warn: Callable[..., None]
    ) -> None:
        self._router = router
        self._links = links
        self._tell = tell
        self._warn = warn
        self._found: dict[int, ShardLink] = {}
        self._probing: set[int] = set()
        self._has_leader = asyncio.Event()

    async def first_link(self, connector: LinkConnector, endpoints: Sequence[str]) -> None:
        """Wait until a node accepts a link, and then briefly for a leader."""
        link = self._links.first.link
        while not await _within(self._router.placed, FAILURES_EVERY_S):
            # One node's refusal is not final, since its access file may be stale.
            if all(endpoint in link.failures for endpoint in endpoints):
                self._warn("cluster_unreachable", why="; ".join(sorted(link.failures.values())))
                if connector.refusal:
                    self._tell(Refused(connector.refusal))
                await _within(self._router.placed, PROBE_EVERY_S)
        self._probe()
        await _within(self._has_leader, PROBE_TIMEOUT_US / 1e6)

    async def run(self) -> None:
        """Probe every shard until cancelled."""
        while True:
            await asyncio.sleep(PROBE_EVERY_S)
            self._probe()

    def _probe(self) -> None:
        for shard in set(range(self._links.count)) - self._probing:
            self._probing.add(shard)
            core, reply = self._router.link(shard), partial(self._answered, shard)
            # Only a leader that a majority has just confirmed answers this.
            core.send(None, GetSettings(0), core.now_us + PROBE_TIMEOUT_US, reply, is_urgent=True)

    def _answered(self, shard: int, outcome: Answer | NotServed, _sent_us: int) -> None:
        self._probing.discard(shard)
        channel, shards = self._links.channels.get(shard), self._links.set
        if channel is None or self._router.is_stopping:
            return
        is_up, why = channel.link.wire is not None, ""
        if not is_up:
            why = channel.link.why_unreached
        elif isinstance(outcome, NotServed) or outcome.status != Status.OK:
            why = NO_LEADER
        elif shards is not None and not shards.directory.set_id:
            why = NOT_FORMED
        node, leader = channel.core.node_id if is_up else 0, 0 if why else channel.core.leader_id
        if why:
            self._warn("shard_unreachable", shard=shard, why=why)
        if (found := ShardLink(shard, node, leader)) != self._found.get(shard):
            self._found[shard] = found
            self._found = {n: self._found[n] for n in range(self._links.count) if n in self._found}
            self._tell(Linked(list(self._found.values())))
        if leader:
            self._has_leader.set()


async def _within(event: asyncio.Event, timeout_s: float) -> bool:
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(event.wait(), timeout_s)
    return event.is_set()
