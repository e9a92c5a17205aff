"""One watch (P7), for as long as its link keeps its connection.

It passes changes on as they come, and asks for more only when the gateway does. The backlog of a slow caller therefore
stays in the node, which bounds it.
"""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple, Protocol

from raftlock.gateways.core.errors import STOPPING, WatchClosed
from raftlock.gateways.core.link import LinkSession
from raftlock_wire.answers import Pushed, WatchedEvent, WatchEndedEvent
from raftlock_wire.limits import WATCH_SILENCE_MS
from raftlock_wire.watching import Change, Cursor

EVENTS_MAX = 64
"""Events that a watch holds. All but one only report that the node is alive."""
DISCONNECTED = "disconnected"
"""The cause of an end that the node did not announce with WATCH_ENDED."""


class Batch(NamedTuple):
    """The next changes of a watch. A batch without any shows that the node is alive."""

    reset: str
    """Empty, or why the holders are sent anew, beginning with this batch."""
    builds_holders: bool
    """Whether the changes only build the set of holders, which is complete once there is a cursor."""
    changes: Sequence[Change]
    cursor: Cursor | None
    """Where to resume after this batch."""


class WatchHost(Protocol):
    """What a watch needs from its shard's client."""

    watches: int

    def link(self) -> LinkSession:
        """Return the shard's core."""


class ShardWatch:
    """The gateway's end of a watch, which takes events from the moment that it exists. Call `close` last."""

    def __init__(self, host: WatchHost) -> None:
        self._host = host
        self._link = link = host.link()
        self.number = link.last_watch = link.last_watch + 1
        link.watches[self.number] = self._arrived
        self._events: asyncio.Queue[Pushed | None] = asyncio.Queue()
        self._synced = True
        self._owes_ack = self._is_counted = False

    def opened(self) -> None:
        """Count the watch, now that the request that opened it is over."""
        self._cluster_id, self._is_counted = self._link.cluster_id, True
        self._host.watches += 1

    def close(self) -> None:
        """End the watch."""
        self._host.watches -= self._is_counted
        self._is_counted = False
        if self._link.watches.pop(self.number, None) and self._host.link() is self._link:
            self._link.acknowledge(self.number, more=False)

    def _arrived(self, event: Pushed | None) -> None:
        if self._events.qsize() >= EVENTS_MAX:
            self._link.watches.pop(self.number, None)
            event = None
        self._events.put_nowait(event)

    def cursor_after(self, change: Change) -> Cursor:
        """Return where to resume after a change of a batch that does not build the holders."""
        return Cursor(self._cluster_id, change.log_index, change.position)

    async def next_batch(self) -> Batch:
        """Acknowledge the last batch and wait for the next, or raise `WatchClosed`."""
        if self._owes_ack and self.number in self._link.watches:
            self._host.link().acknowledge(self.number, more=True)
        try:
            async with asyncio.timeout(WATCH_SILENCE_MS / 1_000):
                event = await self._events.get()
        except TimeoutError:
            raise WatchClosed(DISCONNECTED, "the node has stopped reporting") from None
        if isinstance(event, WatchEndedEvent):
            raise WatchClosed(event.cause, event.why)
        if not isinstance(event, WatchedEvent):
            why = STOPPING if self._link.is_stopping else "the connection to the node was closed"
            raise WatchClosed(DISCONNECTED, why)
        self._owes_ack = bool(event.changes)
        builds_holders = bool(event.reset) or not self._synced
        self._synced = event.synced
        cursor = Cursor(self._cluster_id, event.index, event.position) if event.synced else None
        return Batch(event.reset, builds_holders, event.changes, cursor)
