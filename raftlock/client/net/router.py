"""A client's connections, one for each shard that it uses. An unsharded cluster is shard 0 of 1."""

import asyncio
import random
from collections.abc import Callable, Container, Sequence
from typing import TYPE_CHECKING

from raftlock.client.access_keys import AccessKey
from raftlock.client.clock import client_now_us
from raftlock.client.core.core import ClientSession
from raftlock.client.core.handles import Handle
from raftlock.client.core.retry import REQUESTS_MAX
from raftlock.client.errors import OutcomeUnknown, RaftlockError, TooManyRequests, Unavailable
from raftlock.client.net.connector import Connector
from raftlock.client.net.credential import Credential
from raftlock.client.net.reconnect import Link
from raftlock_wire.answers import ShardWelcome, Welcome

if TYPE_CHECKING:
    from raftlock.client.sharding.shard_set import Report, ShardSet

OTHER_COUNT = "the service was replaced by one with another number of shards"

type Placed = Callable[[RaftlockError | None], None]
"""Is called with None once the number of shards is known, or with why no node accepts the client."""


class Channel:
    """A client's connection, session and locks on one shard."""

    __slots__ = ("core", "link", "retired")

    def __init__(self, core: ClientSession, link: Link) -> None:
        self.core = core
        self.link = link
        self.retired = False
        """The number of shards has changed, so its names must be routed again."""


class Router:
    """Learns the number of shards from the first hello, and connects to each on first use."""

    def __init__(
        self,
        endpoints: Sequence[str],
        connector: Connector,
        access_key: AccessKey,
    ) -> None:
        self.rng = random.SystemRandom()
        self._endpoints = self.rng.sample(endpoints, len(endpoints))
        self._connector = connector
        self._access_key = access_key
        self._links: dict[Link, None] = {}
        """Those of the channels and of the watches."""
        self._stopping: set[asyncio.Task[None]] = set()
        self._unplaced: dict[Placed, None] = {}
        self.count = 0
        """The number of shards, or 0 until a node has answered."""
        self.set: ShardSet | None = None
        """None unless the service is sharded."""
        self.home = 0
        """The shard that a configured endpoint led to."""
        self.channels: dict[int, Channel] = {}
        """By shard, those that a call has used."""
        self.first = self._new_channel(0)
        """The channel that finds the service."""
        self._spare: Channel | None = self.first
        """The first channel, until a call uses it or another shard is connected."""
        self.on_recount: Callable[[], None] = lambda: None
        self.started = False

    def start(self) -> None:
        """Start connecting, unless already started."""
        if not self.started:
            self.started = True
            self.first.link.start()

    def shards_of(self, name: str, *, is_prefix: bool, within: int | None) -> Sequence[int]:
        """Return the shards that a name or prefix concerns, for a client that may be confined to one.

        The count must be known. Raise ValueError.
        """
        if within is not None:
            self.check_shard(within)
        if self.set is None:
            return (0,)
        if not (is_prefix or self.set.directory.set_id):
            # No name is served before the set forms. Perhaps it has, or another endpoint leads to it.
            self.set.survey_soon(self._credential.key)
        shard = self.set.shard_of_prefix(name) if is_prefix else self.set.shard_of(name)
        if within is None:
            return range(self.count) if shard is None else (shard,)
        if not is_prefix and shard != within:
            raise ValueError(f"resource: {name!r:.200} belongs to shard {shard}, not to {within}")
        return (within,)

    def check_shard(self, number: int) -> None:
        """Raise ValueError unless there is such a shard."""
        if number >= self.count:
            shards = "only shard 0" if self.count == 1 else f"shards 0 to {self.count - 1}"
            raise ValueError(f"shard: there is no shard {number}; this service has {shards}")

    # Channels and links

    def channel(self, shard: int) -> Channel:
        """Return a shard's channel, connecting if it is new. The count must be known."""
        if (channel := self.channels.get(shard)) is None:
            if self._spare is not None and self._spare.link.shard == shard:
                channel, self._spare = self._spare, None
            else:
                channel = self._new_channel(shard)
                channel.link.start()
            self.channels[shard] = channel
        return channel

    def _new_channel(self, shard: int) -> Channel:
        core = self._connector.core(self.rng)
        return Channel(core, self.link(core, shard))

    def link(self, core: ClientSession, shard: int) -> Link:
        """Return a new link to a shard, not yet started. End it with `drop`."""
        endpoints = self.rng.sample(self._endpoints, len(self._endpoints))
        link = Link(core, endpoints, self.rng, self._connector, self._access_key, self, shard)
        if self.set is not None:
            # A new shard must not have to wait for the identity provider.
            link.credential.adopt(self._credential)
        self._links[link] = None
        return link

    @property
    def _credential(self) -> Credential:
        """That of a connected link if there is one, since its token is kept fresh."""
        return next((link for link in self._links if link.wire), self.first.link).credential

    def drop(self, link: Link) -> None:
        """Stop a link in the background."""
        if link in self._links:
            del self._links[link]
            # Eagerly, so that the link takes no further step: its shard may no longer exist.
            stopping = asyncio.Task(link.stop(), loop=asyncio.get_running_loop(), eager_start=True)
            self._stopping.add(stopping)
            stopping.add_done_callback(self._stopping.discard)

    async def release_all(self, timeout_s: float, in_use: Container[Handle]) -> None:
        """Release the locks that are not in use, and close the sessions, on all shards at once."""
        channels = list(self.channels.values())
        for channel in channels:
            channel.core.close(client_now_us(), in_use)
            channel.link.flush()
        loop = asyncio.get_running_loop()
        end_s = loop.time() + timeout_s
        for channel in channels:
            await channel.link.settle(max(0.0, end_s - loop.time()))

    async def stop(self) -> None:
        """Close every connection."""
        self.started = False
        surveys = [] if self.set is None else self.set.stop()
        for link in list(self._links):
            self.drop(link)
        if tasks := {*self._stopping, *surveys}:
            await asyncio.wait(tasks)

    # The set

    def when_placed(self, done: Placed) -> None:
        """Call `done` when the count, which is unknown, becomes known. Raise TooManyRequests."""
        if len(self._unplaced) >= REQUESTS_MAX:
            raise TooManyRequests(
                f"this client already has {REQUESTS_MAX} pending requests, the maximum"
            )
        self._unplaced[done] = None

    def forget(self, done: Placed) -> None:
        """Undo `when_placed`."""
        self._unplaced.pop(done, None)

    def rejected(self, error: RaftlockError) -> None:
        """Fail the callers that wait for the count: no node accepts the API key."""
        self._tell_unplaced(error)

    def _tell_unplaced(self, error: RaftlockError | None) -> None:
        unplaced, self._unplaced = self._unplaced, {}
        for done in unplaced:
            done(error)

    def greeted(self, link: Link, endpoint: str, welcome: Welcome) -> None:
        """Learn from an accepted hello. Raise Unavailable unless the link may use that node."""
        if self.set is None and isinstance(welcome, ShardWelcome):
            from raftlock.client.sharding.shard_set import Report

            self._moved(Report(endpoint, welcome.shards))
        elif not self.count:
            self._recount(1)
        if link not in self._links:
            raise Unavailable(OTHER_COUNT)
        if self.set is not None:
            self.set.greeted(endpoint, welcome)
            if self.set.directory.routes[link.shard].cluster_id != welcome.cluster_id:
                raise Unavailable("it belongs to another shard, or to a cluster outside the set")
            if self._spare is not None and self._spare.link is not link and self.channels:
                self.drop(self._spare.link)
                self._spare = None

    def _moved(self, report: Report) -> None:
        """Start using the set, or the unsharded cluster, that a configured endpoint has led to."""
        from raftlock.client.sharding.shard_set import ShardSet

        if self.set is not None:
            self.set.stop()
        self.set, self.home, count = None, 0, 1
        if (found := report.map) is not None:
            self.home, count = found.shard, len(found.routes)
            self.set = ShardSet(
                found, self._endpoints, self.rng, self._connector, self._links, self._moved
            )
            self.set.directory.learn(found, report.endpoint)
        if count != self.count:
            self._recount(count)
        elif found is not None:
            for link in self._links:
                link.leave_unless(found.routes[link.shard].cluster_id)

    def _recount(self, count: int) -> None:
        before, self.count = self.count, count
        if not before:
            self.first.link.shard = self.home
            self._tell_unplaced(None)
            return
        retired, self.channels, self._spare = self.channels, {}, None
        for link in list(self._links):
            self.drop(link)
        for channel in retired.values():
            channel.retired = True
            channel.core.abandon(OTHER_COUNT, client_now_us())
        self.on_recount()

    async def refresh(self, timeout_s: float, *, force: bool = False) -> None:
        """Bring the map of a sharded service up to date, if a node answers in time."""
        if self.set is not None:
            await self.set.refresh(self._credential.key, timeout_s, force=force)

    # Errors

    def unreachable(self, channel: Channel) -> Unavailable:
        """Return the error for a request that was never sent."""
        if channel.retired:
            return Unavailable(OTHER_COUNT)
        if channel.link.wire is not None:
            none = "the request timed out: the cluster has no leader or no quorum"
            return self.on_shard(channel.link, Unavailable(channel.core.why_no_session or none))
        return self.on_shard(channel.link, Unavailable(channel.link.why_unreached))

    def explained(self, channel: Channel, error: RaftlockError) -> RaftlockError:
        """Return a core's error for the caller. An Unavailable has no message if nothing was sent."""
        if isinstance(error, Unavailable) and not str(error):
            return self.unreachable(channel)
        if channel.retired and isinstance(error, OutcomeUnknown):
            return OutcomeUnknown(f"the outcome is unknown, because {OTHER_COUNT}")
        return self.on_shard(channel.link, error)

    def on_shard[Error: RaftlockError](self, link: Link, error: Error) -> Error:
        """Name the shard in a timeout, if there are several."""
        if self.count > 1 and isinstance(error, Unavailable | OutcomeUnknown):
            return type(error)(f"shard {link.shard}: {error}")
        return error
