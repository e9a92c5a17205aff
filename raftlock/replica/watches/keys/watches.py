"""The open watches of keys: it opens and closes them, and sends their events in turn.

A watch ends with its first event, and the gateway opens the next when its client has read that one.
So a slow client makes the node keep nothing: it falls behind in the ring, which all watches share.

A watch is *ready* while it has a part of the ring to search, and then *idle* until one of its keys
changes. An idle watch's position moves with the key space, so the floor never overtakes it.
"""

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from itertools import chain, islice

from raftlock.locks import Applied
from raftlock.locks.keys.space import KeySpace
from raftlock.replica.access.authorization import may_use_keys
from raftlock.replica.apply.applier import Applier
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients
from raftlock.replica.clients.frames import bad_request
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.scheduler import SLACK_US, Scheduler, Stage
from raftlock.replica.watches.cut_off import WHY_CUT_OFF, CutOff
from raftlock.replica.watches.keys.idle import IdleWatchers
from raftlock.replica.watches.keys.prompt_commits import PromptCommits
from raftlock.replica.watches.keys.watcher import EVENT_OVERHEAD_SIZE, Compacted, KeyWatcher
from raftlock.replica.watches.watches import EVENT_WORK, REVIEW_EVERY_US, TURN_WORK_MAX
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.answers import Answer, NoQuorum, QuotaExceeded
from raftlock_wire.entry import Entry
from raftlock_wire.keys import KeyEvent, KeysAnswer, KeysWatched, KeyWatchEnd
from raftlock_wire.requests import AckKeyEvents, CancelKeyWatch, FlushKeyWatch, WatchKeys

KeyWatchRequest = WatchKeys | CancelKeyWatch | FlushKeyWatch | AckKeyEvents

_SCAN_WORK = 4
_STEPS_A_UNIT = 8
_BYTES_A_UNIT = 1_000


class _Subscriber:
    """A connection that has opened a watch."""

    __slots__ = ("origin", "ready", "unacknowledged_size", "watchers")

    def __init__(self, origin: ClientConnection) -> None:
        self.origin = origin
        self.watchers: dict[int, KeyWatcher] = {}
        self.ready: OrderedDict[KeyWatcher, None] = OrderedDict()
        self.unacknowledged_size = 0

    @property
    def owes_ack(self) -> bool:
        return self.unacknowledged_size >= limits.KEY_WATCH_WINDOW_SIZE


class KeyWatches:
    """Serves watches of keys from what this node has applied."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        applier: Applier,
        cut_off: CutOff,
        prompt_commits: PromptCommits,
        clients: Clients,
        outbox: Outbox,
        counters: Counters | None,
    ) -> None:
        self._applier = applier
        self._cut_off = cut_off
        self._prompt_commits = prompt_commits
        self._clients = clients
        self._outbox = outbox
        self._counters = counters
        self.count = 0
        """The number of open watches."""
        self._subscribers: dict[int, _Subscriber] = {}
        self._turns: OrderedDict[_Subscriber, None] = OrderedDict()
        """Those that may have ready watches. They are served in rotation, one watch at a time."""
        self._idle = IdleWatchers()
        self._space: KeySpace | None = None
        self._revision = 0
        """No idle watch has an event up to this revision of that key space."""
        self._events: list[KeyEvent] = []
        """What has been applied since."""
        self._task = scheduler.task(self._run, Stage.WATCHES)
        self.wake = self._task.wake

    # Requests

    def handle(self, origin: ClientConnection, request: KeyWatchRequest, now_us: int) -> Answer:
        """Answer a request. A watch's event follows in its turn."""
        self._task.wake()
        if isinstance(request, WatchKeys):
            return self._refusal(origin, request, now_us) or self._open(origin, request)
        subscriber = self._subscribers.get(origin.conn_id)
        if subscriber is None:
            pass
        elif isinstance(request, AckKeyEvents):
            subscriber.unacknowledged_size = 0
            self._turns[subscriber] = None
        elif watcher := subscriber.watchers.get(request.watch):
            if isinstance(request, CancelKeyWatch):
                self._close(watcher)
            else:
                self._flush(watcher)
        return Answer(id=request.id)

    def _refusal(self, origin: ClientConnection, request: WatchKeys, now_us: int) -> Answer | None:
        subscriber = self._subscribers.get(origin.conn_id)
        if subscriber and request.watch in subscriber.watchers:
            return bad_request(request.id, "watch", f"{request.watch} is open on this connection")
        if self.count >= (most := limits.KEY_WATCHES_MAX):
            return QuotaExceeded(id=request.id, final=False, quota="key_watches", limit=most)
        return NoQuorum(id=request.id, why=WHY_CUT_OFF) if self._cut_off.holds(now_us) else None

    def _open(self, origin: ClientConnection, request: WatchKeys) -> Answer:
        revision, conn_id = self._applier.table.keys.revision, origin.conn_id
        # What a connection sent before it closed is still handled.
        if conn_id in self._clients.local:
            if conn_id not in self._subscribers:
                self._subscribers[conn_id] = _Subscriber(origin)
            if not self.count:
                self._applier.observers.append(self)
            self.count += 1
            watcher = KeyWatcher(conn_id, request, request.start_revision or revision + 1)
            watcher.sender = origin.senders.get(request.id)
            self._subscribers[conn_id].watchers[request.watch] = watcher
            self._make_ready(watcher)
        return KeysAnswer(id=request.id, revision=revision)

    def _flush(self, watcher: KeyWatcher) -> None:
        watcher.is_flushed = True
        self._follow_changes()
        if self._idle.remove(watcher):
            self._wake((watcher,))

    def connection_closed(self, conn_id: int) -> None:
        """Close the watches of a connection."""
        if subscriber := self._subscribers.get(conn_id):
            for watcher in list(subscriber.watchers.values()):
                self._close(watcher)
            self._turns.pop(subscriber, None)
            del self._subscribers[conn_id]

    def rights_changed(self) -> None:
        """Give every watch a turn, in which its client's rights are checked."""
        self._wake(self._idle.take_all())
        self._task.wake()

    def _close(self, watcher: KeyWatcher) -> None:
        subscriber = self._subscribers[watcher.conn_id]
        del subscriber.watchers[watcher.request.watch]
        subscriber.ready.pop(watcher, None)
        self._idle.remove(watcher)
        self.count -= 1
        if not self.count:
            self._applier.observers.remove(self)
            self._space, self._events = None, []

    # Waking

    def applied(self, entry: Entry, applied: Applied) -> None:
        """Collect an entry's changes of keys."""
        del entry
        if applied.key_events or self._applier.table.keys is not self._space:
            self._events += applied.key_events
            self._task.wake()

    def installed(self, index: int) -> None:
        """Continue after a snapshot."""
        del index
        self._task.wake()

    def _make_ready(self, watcher: KeyWatcher) -> None:
        subscriber = self._subscribers[watcher.conn_id]
        subscriber.ready[watcher] = None
        self._turns[subscriber] = None

    def _wake(self, watchers: Iterable[KeyWatcher]) -> None:
        """Let watches that were idle continue from where the key space was last followed to."""
        for watcher in watchers:
            watcher.start = max(watcher.start, self._revision + 1)
            self._make_ready(watcher)

    def _follow_changes(self) -> None:
        """Wake the idle watches that what was applied since the last call may concern."""
        space, events = self._applier.table.keys, self._events
        if space is not self._space:
            # A snapshot or a recovery has replaced it, with no events for what changed.
            self._wake(self._idle.take_all())
        elif events:
            for watcher, revision in self._idle.take_changed(events):
                watcher.start = max(watcher.start, revision)
                self._make_ready(watcher)
        self._space, self._revision, self._events = space, space.revision, []

    # The turn

    def _run(self, now_us: int) -> None:
        if self.count:
            self._applier.awaited(now_us)
            self._prompt_commits.ask(now_us)
            self._send_events(now_us)
        if self.count:
            self._task.wake_at(now_us if self._turns else self._cut_off.due_us)
            self._task.wake_at(now_us + REVIEW_EVERY_US, SLACK_US)

    def _send_events(self, now_us: int) -> None:
        """Send one turn's worth of events."""
        self._follow_changes()
        if self._cut_off.holds(now_us):
            watchers = chain.from_iterable(
                subscriber.watchers.values() for subscriber in self._subscribers.values()
            )
            for watcher in list(islice(watchers, TURN_WORK_MAX // EVENT_WORK)):
                if self._idle.remove(watcher):
                    self._wake((watcher,))
                self._end(watcher, KeyWatchEnd.CUT_OFF)
            return
        work = 0
        while self._turns and work < TURN_WORK_MAX:
            subscriber, _ = self._turns.popitem(last=False)
            if subscriber.ready and not subscriber.owes_ack:
                watcher, _ = subscriber.ready.popitem(last=False)
                work += self._serve(subscriber.origin, watcher)
                if subscriber.ready:
                    self._turns[subscriber] = None

    def _serve(self, origin: ClientConnection, watcher: KeyWatcher) -> int:
        """Search a slice of the ring for a watch, and send what it finds. Return the work."""
        rights = origin.rights_of(watcher.sender or origin.sender)
        if rights is not None and not may_use_keys(watcher.request, rights):
            self._end(watcher, KeyWatchEnd.FORBIDDEN)
            return EVENT_WORK
        space = self._applier.table.keys
        try:
            events, size, revision, steps = watcher.scan(space)
        except Compacted as compacted:
            self._end(watcher, KeyWatchEnd.COMPACTED)
            return EVENT_WORK + compacted.steps // _STEPS_A_UNIT
        work = _SCAN_WORK + steps // _STEPS_A_UNIT
        has_caught_up = revision == space.revision
        if events or (has_caught_up and watcher.is_flushed):
            self._send(watcher, events, size, revision, None)
            return work + EVENT_WORK + len(events) + size // _BYTES_A_UNIT
        if has_caught_up:
            self._idle.add(watcher)
        else:
            self._make_ready(watcher)
        return work

    def _end(self, watcher: KeyWatcher, cause: KeyWatchEnd) -> None:
        revision = min(max(watcher.start - 1, 0), self._applier.table.keys.revision)
        self._send(watcher, (), 0, revision, cause)

    def _send(
        self,
        watcher: KeyWatcher,
        events: Sequence[KeyEvent],
        size: int,
        revision: int,
        end: KeyWatchEnd | None,
    ) -> None:
        subscriber = self._subscribers[watcher.conn_id]
        owed_ack = subscriber.owes_ack
        subscriber.unacknowledged_size += EVENT_OVERHEAD_SIZE + size
        event = KeysWatched(
            watch=watcher.request.watch,
            events=events,
            revision=revision,
            next_start=watcher.start,
            end=end,
            floor=self._applier.table.keys.ring.floor,
            wants_ack=subscriber.owes_ack and not owed_ack,
            next_skip=watcher.skip,
        )
        self._outbox.event(subscriber.origin, event)
        self._close(watcher)
        if self._counters is not None:
            self._counters.keys_watched(len(events), end)
