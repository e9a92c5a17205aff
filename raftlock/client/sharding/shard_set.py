"""Keeps a client's map of its set current."""

import asyncio
import math
import random
from collections.abc import Callable, Collection, Sequence
from typing import Protocol

from raftlock.client.net.connection import Connection
from raftlock.client.net.connector import Connector
from raftlock.client.sharding.directory import Directory, Source
from raftlock.client.sharding.survey import Report, successor, survey
from raftlock.transport.dialer import Dialer
from raftlock_wire.answers import Welcome
from raftlock_wire.reading import shard_map
from raftlock_wire.shards import ShardMap, mixed_keys, shard_of, shard_of_prefix

__all__ = ["Report", "ShardSet"]

SURVEY_PAUSE_MIN_S, SURVEY_PAUSE_MAX_S = 0.25, 4.0
"""The pause between surveys. It doubles, so that the clients of a dead shard do not flood the others."""
FRESH_S = 1.0
"""A map that a node reported this recently is not fetched again for a caller."""


class Link(Protocol):
    """What a set needs from a client's link. `reconnect.Link` documents each member."""

    shard: int
    wire: Connection | None

    def leave_unless(self, cluster_id: str) -> None: ...


class ShardSet:
    """The set that a client uses."""

    def __init__(
        self,
        first: ShardMap,
        endpoints: Sequence[str],
        rng: random.Random,
        connector: Connector,
        links: Collection[Link],
        moved: Callable[[Report], None],
    ) -> None:
        """`links` are the client's, as they come and go. `moved` is called when another set has replaced this one."""
        self.directory = Directory(first, endpoints, rng.random())
        self._count = len(first.routes)
        self._rng = rng
        self._connector = connector
        self._links = links
        self._moved = moved
        self._dialer = Dialer()
        self._surveying: asyncio.Task[None] | None = None
        self._pause_s = SURVEY_PAUSE_MIN_S
        self._next_survey_s = -math.inf
        self._refreshed_s = asyncio.get_running_loop().time()

    def shard_of(self, name: str) -> int:
        """Return the number of a name's shard."""
        return shard_of(name, self._count)

    def shard_of_prefix(self, prefix: str) -> int | None:
        """Return the only shard that can have names with this prefix, or None if any can."""
        return shard_of_prefix(prefix, self._count)

    @staticmethod
    def check_together(names: Sequence[str]) -> None:
        """Raise ValueError unless these names can be acquired together."""
        if why := mixed_keys(names):
            raise ValueError(f"resource: {why}")

    def greeted(self, endpoint: str, welcome: Welcome) -> None:
        """Learn from the answer to a link's hello, unless it is from another set."""
        self._learn(Report(endpoint, shard_map(welcome)))

    def _learn(self, report: Report) -> None:
        if report.map is not None and self.directory.is_same_set(report.map):
            self.directory.learn(report.map, report.endpoint)
            self._refreshed_s = asyncio.get_running_loop().time()
            for link in self._links:
                link.leave_unless(self.directory.routes[link.shard].cluster_id)

    def survey_soon(self, key: str | None) -> None:
        """Fetch the map in the background, unless that was done a moment ago."""
        if self._surveying is None and asyncio.get_running_loop().time() >= self._next_survey_s:
            sources = self.directory.sources()
            # A node that was removed or cut off has a stale map, and must not be the one to answer
            # every time.
            self._rng.shuffle(sources)
            self._start_survey(sources, key)

    async def refresh(self, key: str | None, timeout_s: float, *, force: bool = False) -> None:
        """Fetch the map unless it is fresh. If no node answers in time, the old one stays."""
        if force or asyncio.get_running_loop().time() >= self._refreshed_s + FRESH_S:
            await asyncio.wait(
                {self._start_survey(self.directory.sources(), key)}, timeout=timeout_s
            )

    def _start_survey(self, sources: list[Source], key: str | None) -> asyncio.Task[None]:
        if self._surveying is None:
            self._surveying = asyncio.get_running_loop().create_task(self._survey(sources, key))
        return self._surveying

    async def _survey(self, sources: list[Source], key: str | None) -> None:
        loop = asyncio.get_running_loop()
        if loop.time() > self._next_survey_s + SURVEY_PAUSE_MAX_S:
            self._pause_s = SURVEY_PAUSE_MIN_S
        # A node that has restarted without a majority may not have applied the entry that formed its set.
        witnesses = () if self.directory.set_id else self._connector.witnesses
        sources = [*sources, *((address, None) for address in witnesses)]
        try:
            reports = await survey(self.directory, sources, self._dialer, self._connector, key)
        finally:
            self._surveying = None
        self._next_survey_s = loop.time() + self._pause_s * (0.5 + self._rng.random())
        self._pause_s = min(2 * self._pause_s, SURVEY_PAUSE_MAX_S)
        # A witness counts only if its set includes this cluster, and is never a reason to move.
        reports = [
            one
            for one in reports
            if one.endpoint not in witnesses
            or (one.map and one.map.set_id and self.directory.is_same_set(one.map))
        ]
        for report in reports:
            self._learn(report)
        in_use = any(link.wire for link in self._links)
        if (other := successor(self.directory, reports, in_use=in_use)) is not None:
            self._moved(other)

    def stop(self) -> list[asyncio.Task[None]]:
        """Cancel the survey, and return what is still to end."""
        self._next_survey_s = math.inf
        if self._surveying is None:
            return []
        self._surveying.cancel()
        return [self._surveying]
