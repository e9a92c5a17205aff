"""The client's side of watches ("Watching" in wire/PROTOCOL.md), without I/O.

All watches of a client share one connection, which is not that of its locks: a flood of changes
cannot delay a renewal, and leaving a node that is behind does not disturb a session.
"""

from collections import deque
from collections.abc import Callable
from functools import partial

from raftlock.client.core.changes import Change, change_of
from raftlock.client.core.core import ClientSession
from raftlock.client.core.retry import Call, Request, Rng
from raftlock.client.errors import RaftlockError, Unavailable, refusal, refusal_of
from raftlock_wire import limits
from raftlock_wire.answers import Answer, Pushed, QuotaExceeded, WatchedEvent, WatchEndedEvent
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from raftlock_wire.watching import Cursor, WatchEnd, WatchReader

BACKLOG_MAX = 1_000
"""With this many changes waiting for its reader, a watch asks for no more.

One more event can be under way. The holders of a reset are queued whole, however many they are.
"""
SILENCE_US = 12_000_000
"""A node sends each watch an event every 5 s. After this long without any, it is presumed dead."""
LEAVE_AFTER_US = 250_000
"""How long to stay with a node that cannot serve watches, in case no other can either."""


class Changes:
    """The changes that wait for a watch's reader. Any thread may use `take` and `cursor`."""

    def __init__(self, cursor: str | None) -> None:
        self.on_ready: Callable[[], None] = lambda: None
        """Called when there are changes to take, or the watch is over."""
        self.backlog: deque[Change] = deque()
        self._received = self._taken = cursor

    @property
    def cursor(self) -> str | None:
        """Where to resume after what has been taken, or None before the holders are complete."""
        # Read before the backlog, which `put` extends first.
        received = self._received
        return self._taken if self.backlog else received

    def take(self) -> Change | None:
        """Return the next change, if any. Call `WatchSession.advance` once the backlog is empty."""
        try:
            change = self.backlog.popleft()
        except IndexError:
            return None
        self._taken = change.cursor
        return change

    def put(self, changes: list[Change], cursor: str | None) -> None:
        """Queue changes. `cursor` follows them, and is None until the holders are complete."""
        if not self.backlog:
            self._taken = self._received
        self.backlog.extend(changes)
        if cursor is not None:
            self._received = cursor
        if changes:
            self.on_ready()


class Subscription(Changes):
    """One watch of one cluster, over any number of connections."""

    def __init__(self, name: str, *, prefix: bool, cursor: Cursor | None = None) -> None:
        super().__init__(None if cursor is None else str(cursor))
        self.name = name
        self.prefix = prefix
        self.over = False
        self.error: RaftlockError | None = None
        """Why it is over, unless it was closed. An Unavailable has no message if no node answered."""
        self.is_open = False
        """Whether a node is serving it now."""
        self.number = 0
        """That of the latest attempt on this connection, or 0."""
        self.opening: Call | None = None
        self.ack_due = False
        self.reader = WatchReader(cursor)

    def add(self, event: WatchedEvent, cluster_id: str) -> None:
        """Queue an event's changes."""
        changes = [change_of(each, cluster_id) for each in self.reader.read(event, cluster_id)]
        self.ack_due |= bool(event.changes)
        self.put(changes, None if self.reader.cursor is None else str(self.reader.cursor))


class WatchSession(ClientSession):
    """A client that only watches. It is driven like any other, but never opens a session.

    When `calls.silent` is set after a `tick`, the driver must connect to another node.
    """

    def __init__(self, rng: Rng) -> None:
        super().__init__(rng=rng, nonces=bytes, session_ttl_ms=limits.SESSION_TTL_MS_DEFAULT)
        self.subscriptions: dict[Subscription, None] = {}
        self._by_number: dict[int, Subscription] = {}
        self._leave_us: int | None = None
        """When to give up on this node, unless it serves a watch first."""

    @property
    def wants_node(self) -> str | None:
        """None: any node serves watches, and the leader has enough to do."""
        return None

    @property
    def is_needed(self) -> bool:
        """Whether there is any watch."""
        return bool(self.subscriptions)

    def watch(self, watch: Subscription, now_us: int, until_us: int | None = None) -> None:
        """Start a watch. It fails unless a node accepts it by `until_us`, and then resumes for ever."""
        self.calls.now_us = now_us
        self.subscriptions[watch] = None
        self._open(watch, until_us)

    def advance(self, watch: Subscription, now_us: int) -> None:
        """Ask for more changes, or resume on this connection, if the backlog has room."""
        self.calls.now_us = now_us
        if watch.over or len(watch.backlog) >= BACKLOG_MAX:
            return
        if watch.ack_due:
            watch.ack_due = False
            self._acknowledge(watch.number, more=True)
        elif not watch.is_open and watch.opening is None:
            self._open(watch, None)

    def unwatch(self, watch: Subscription, now_us: int, error: RaftlockError | None = None) -> None:
        """End a watch. Its backlog can still be taken."""
        self.calls.now_us = now_us
        if watch.over:
            return
        if watch.opening is not None:
            self.calls.finish(watch.opening)
        if watch.number:
            self._acknowledge(watch.number, more=False)
        self._forget_attempt(watch)
        self.subscriptions.pop(watch, None)
        watch.error, watch.over = error, True
        watch.on_ready()

    # Opening

    def _open(self, watch: Subscription, until_us: int | None) -> None:
        watch.opening = Call(
            partial(self._attempt, watch),
            partial(self._answered, watch),
            lambda call: self.unwatch(watch, self.now_us, Unavailable(call.why)),
            until_us,
            on_rejected=lambda _, error: self.unwatch(watch, self.now_us, error),
        )
        self.calls.start(watch.opening, self.now_us)

    def _attempt(self, watch: Subscription, request_id: int) -> Request:
        self._forget_attempt(watch)
        # A request's ID is never used again, so it can also number the attempt.
        watch.number = request_id
        self._by_number[request_id] = watch
        after = watch.reader.resume()
        return (int(Op.WATCH), request_id, request_id, watch.prefix, watch.name, after)

    def _forget_attempt(self, watch: Subscription) -> None:
        self._by_number.pop(watch.number, None)
        watch.number, watch.is_open, watch.ack_due = 0, False, False

    def _answered(self, watch: Subscription, call: Call, answer: Answer, _sent_us: int) -> bool:
        status = Status(answer.status)
        if status is Status.OK:
            watch.opening, watch.is_open = None, True
            self._leave_us = self.now_us + SILENCE_US
            return True
        self._forget_attempt(watch)
        if status is Status.OVERLOADED:
            return False
        if isinstance(answer, QuotaExceeded) and answer.quota == "watches":
            call.why = f"the node already serves {answer.limit} watches, the maximum"
        elif status is not Status.NO_QUORUM:
            self.unwatch(watch, self.now_us, refusal_of(answer))
            return True
        self._leave_by(self.now_us + self.calls.jittered(LEAVE_AFTER_US))
        return False

    def _acknowledge(self, number: int, *, more: bool) -> None:
        # Once, because the number means nothing on another connection.
        call = Call(lambda i: (int(Op.WATCH_ACK), i, number, more), lambda *_: True, once=True)
        self.calls.start(call, self.now_us)

    # The connection

    def event(self, event: Pushed, now_us: int) -> None:
        """Handle the events of watches. Without a session, no other matters."""
        if isinstance(event, WatchEndedEvent) and event.watch in self._by_number:
            self._ended(self._by_number[event.watch], event.cause, event.why)
        elif isinstance(event, WatchedEvent):
            if (watch := self._by_number.get(event.watch)) is None:
                # The node may have opened an attempt that timed out here.
                self._acknowledge(event.watch, more=False)
                return
            self._leave_us = now_us + SILENCE_US
            watch.add(event, self.cluster_id)
            self.advance(watch, now_us)

    def _ended(self, watch: Subscription, cause: str, why: str) -> None:
        self._forget_attempt(watch)
        if cause == WatchEnd.FORBIDDEN:
            self.unwatch(watch, self.now_us, refusal(Status.FORBIDDEN, (why,)))
        else:
            self._leave_by(self.now_us)
            self.advance(watch, self.now_us)

    def disconnected(self, now_us: int) -> None:
        """Handle the loss of the connection. Each watch resumes from its cursor on the next one."""
        super().disconnected(now_us)
        self._leave_us = None
        for watch in self.subscriptions:
            self._forget_attempt(watch)
            self.advance(watch, now_us)

    # Time

    def _leave_by(self, at_us: int) -> None:
        self._leave_us = at_us if self._leave_us is None else min(self._leave_us, at_us)

    def tick(self, now_us: int) -> None:
        """Run the timers."""
        super().tick(now_us)
        if self._leave_us is not None and now_us >= self._leave_us:
            self._leave_us = None
            self.calls.silent = True

    def next_deadline_us(self) -> int | None:
        """Return when `tick` is next due, or None."""
        times = (super().next_deadline_us(), self._leave_us)
        return min((at_us for at_us in times if at_us is not None), default=None)
