"""One watch (P7), on an in-process connection of its own.

It passes changes on as they come, and asks for more only when the gateway does. The backlog of a slow caller therefore
stays in the node, which bounds it.
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftlock.gateways.local.connection import ANSWER_TIMEOUT_S, LocalConnection
from raftlock.gateways.local.errors import NotServed, WatchClosed
from raftlock.gateways.local.model import WatchRequest
from raftlock_wire.answers import Pushed, WatchEndedEvent
from raftlock_wire.limits import WATCH_SILENCE_MS
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from raftlock_wire.watching import Change, Cursor, Watched

NUMBER = 1
"""The watch's number on its connection."""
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


class LocalWatch:
    """A watch. Call `open` first and `close` last."""

    def __init__(self, connection: LocalConnection, cluster_id: str) -> None:
        self._connection = connection
        self._cluster_id = cluster_id
        self._synced = True
        self._owes_ack = False

    async def open(self, request: WatchRequest) -> None:
        """Open the watch, or raise `Refused` or `NotServed`."""
        await self._call(Op.WATCH, NUMBER, *request)
        self._connection.bind()

    def close(self) -> None:
        """End the watch, together with its connection."""
        self._connection.finish()

    def cursor_after(self, change: Change) -> Cursor:
        """Return where to resume after a change of a batch that does not build the holders."""
        return Cursor(self._cluster_id, change.log_index, change.position)

    async def next_batch(self) -> Batch:
        """Acknowledge the last batch and wait for the next, or raise `WatchClosed`."""
        if self._owes_ack:
            more = True
            try:
                await self._call(Op.WATCH_ACK, NUMBER, more)
            except NotServed as error:
                raise WatchClosed(DISCONNECTED, error.why) from None
        event = await self._next_event()
        self._owes_ack = bool(event.changes)
        builds_holders = bool(event.reset) or not self._synced
        self._synced = event.synced
        cursor = Cursor(self._cluster_id, event.log_index, event.position) if event.synced else None
        changes = [Change.from_array(array) for array in event.changes]
        return Batch(event.reset, builds_holders, changes, cursor)

    async def _next_event(self) -> Watched:
        connection = self._connection
        while True:
            event = await connection.event(WATCH_SILENCE_MS / 1_000)
            if connection.dropped_events:
                raise WatchClosed(DISCONNECTED, "the events were not read in time")
            if event is None:
                why = connection.closed_because or "the node has stopped reporting"
                raise WatchClosed(DISCONNECTED, why)
            match Pushed.from_array(event).code:
                case Event.WATCHED:
                    return Watched.from_event(event)
                case Event.WATCH_ENDED:
                    ended = WatchEndedEvent.from_array(event)
                    raise WatchClosed(ended.cause, ended.why)

    async def _call(self, op: Op, *fields: object) -> None:
        until_s = self._connection.clock() + ANSWER_TIMEOUT_S
        reply = await self._connection.call(op, *fields, until_s=until_s)
        reply.expect(Status.OK)
