"""The open watches of a node: it opens and closes them, and sends their events in turn.

A watch has at most one unacknowledged event with changes. A slow client therefore fills no socket
buffer, and the watchers of a busy name get many changes in one event.
"""

from collections import OrderedDict
from itertools import islice

from raftlock.locks import Applied
from raftlock.replica.access.authorization import may_watch
from raftlock.replica.apply.applier import Applier
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients
from raftlock.replica.clients.frames import bad_request
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.scheduler import SLACK_US, Scheduler, Stage
from raftlock.replica.watches.changes import ChangeBatch
from raftlock.replica.watches.cut_off import WHY_CUT_OFF, CutOff
from raftlock.replica.watches.holders import read_holders
from raftlock.replica.watches.journal import Journal
from raftlock.replica.watches.watcher import UNSYNCED, Watcher
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.answers import Answer, NoQuorum, QuotaExceeded, WatchedEvent, WatchEndedEvent
from raftlock_wire.entry import Entry
from raftlock_wire.requests import Watch, WatchAck
from raftlock_wire.watching import Reset, WatchEnd

TURN_WORK_MAX = 2_000
"""The work for watches in one turn, in units of about a microsecond. The rest waits."""
EVENT_WORK = 10
"""An event may need a write of its own."""
EVENT_SIZE_MAX = 256 << 10
PROGRESS_US = limits.WATCH_PROGRESS_MS * 800
"""Less than what clients are promised, because an event may have to wait for its turn."""
REVIEW_EVERY_US = 20_000
"""How often a node with watches checks that it is up to date."""
_COPIED_A_UNIT = 4

_WHY = {
    WatchEnd.CUT_OFF: WHY_CUT_OFF,
    WatchEnd.FORBIDDEN: "the access file no longer allows this client to read these locks",
}


class Watches:
    """Serves WATCH and WATCH_ACK from what this node has applied."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        config: ReplicaConfig,
        applier: Applier,
        cut_off: CutOff,
        clients: Clients,
        outbox: Outbox,
        counters: Counters | None,
    ) -> None:
        self._cluster_id = config.cluster_id
        self.watches_max = config.watches_max
        self._journal = Journal(applier.applied_index)
        self._feeds = self._journal.feeds
        self._applier = applier
        self._cut_off = cut_off
        self._clients = clients
        self._outbox = outbox
        self._counters = counters
        self._by_connection: dict[int, dict[int, Watcher]] = {}
        self.watchers: OrderedDict[Watcher, int] = OrderedDict()
        """All of them, each with the time at which its next event is due. The earliest first."""
        self._task = scheduler.task(self._run, Stage.WATCHES)
        applier.observers.append(self)
        applier.spill = self._journal.take

    @property
    def backlog_size(self) -> int:
        """Return the bytes of changes that wait for watchers."""
        return self._feeds.size

    # Requests

    def open(self, origin: ClientConnection, request: Watch, now_us: int) -> Answer:
        """Open a watch. Its first event follows in its turn."""
        refusal = self._refusal(origin, request, now_us)
        # What a connection sent before it closed is still handled.
        if refusal is not None or origin.conn_id not in self._clients.local:
            return refusal or Answer(id=request.id)
        watcher = Watcher(origin, request, now_us)
        self._by_connection.setdefault(origin.conn_id, {})[request.watch] = watcher
        self.watchers[watcher] = now_us
        self.watchers.move_to_end(watcher, last=False)
        if request.after is None:
            watcher.reset = Reset.START.value
        elif request.after[0] != self._cluster_id:
            watcher.reset = Reset.UNKNOWN.value
        else:
            watcher.cursor = request.after[1:]
        self._feeds.ready[watcher] = None
        self._task.wake()
        return Answer(id=request.id)

    def _refusal(self, origin: ClientConnection, request: Watch, now_us: int) -> Answer | None:
        own = self._by_connection.get(origin.conn_id, {})
        if request.watch in own:
            return bad_request(request.id, "watch", f"{request.watch} is open on this connection")
        for quota, count, most in (
            (
                "watches_per_connection",
                0 if origin.is_link else len(own),
                limits.WATCHES_PER_CONNECTION_MAX,
            ),
            ("watches", len(self.watchers), self.watches_max),
        ):
            if count >= most:
                return QuotaExceeded(id=request.id, final=False, quota=quota, limit=most)
        if self._cut_off.holds(now_us):
            return NoQuorum(id=request.id, why=_WHY[WatchEnd.CUT_OFF])
        return None

    def acknowledged(self, origin: ClientConnection, request: WatchAck) -> Answer:
        """Let a watch have its next changes, or close it."""
        watcher = self._by_connection.get(origin.conn_id, {}).get(request.watch)
        if watcher is not None and not request.more:
            self._close(watcher)
        elif watcher is not None and watcher.unacknowledged:
            watcher.unacknowledged = False
            self._feeds.ready[watcher] = None
            self._task.wake()
        return Answer(id=request.id)

    def connection_closed(self, conn_id: int) -> None:
        """Close the watches of a connection."""
        for watcher in list(self._by_connection.get(conn_id, {}).values()):
            self._close(watcher)

    def rights_changed(self) -> None:
        """Give every watch a turn, in which its client's rights are checked."""
        self._feeds.ready.update(dict.fromkeys(self.watchers))
        self._task.wake()

    def stop(self) -> None:
        """Send every watch its latest cursor, which another node is likely to have still."""
        for watcher, due_us in list(self.watchers.items()):
            self._serve(watcher, due_us, is_due=True)

    def _close(self, watcher: Watcher) -> None:
        own = self._by_connection[watcher.origin.conn_id]
        del own[watcher.request.watch]
        if not own:
            del self._by_connection[watcher.origin.conn_id]
        del self.watchers[watcher]
        self._feeds.leave(watcher)
        self._feeds.ready.pop(watcher, None)

    def _end(self, watcher: Watcher, cause: WatchEnd) -> None:
        self._close(watcher)
        event = WatchEndedEvent(watch=watcher.request.watch, cause=cause.value, why=_WHY[cause])
        self._outbox.event(watcher.origin, event)
        if self._counters is not None:
            self._counters.watch_ended(cause.value)

    # Changes and events

    def applied(self, entry: Entry, applied: Applied) -> None:
        """Record an entry's transitions."""
        if applied.transitions:
            self._journal.applied(entry.index, entry.wall_us, applied.transitions)
            if self._feeds.ready:
                self._task.wake()

    def installed(self, index: int) -> None:
        """Continue after a snapshot."""
        self._journal.installed(index)
        self._task.wake()

    def _run(self, now_us: int) -> None:
        if self.watchers:
            self._applier.awaited(now_us)
            self._send_events(now_us)
        if self._feeds.ready:
            self._task.wake()
            if self._applier.table.index.wants_turn:
                self._applier.wake_maintenance()
        elif self.watchers:
            self._task.wake_at(min(next(iter(self.watchers.values())), self._cut_off.due_us))
            self._task.wake_at(now_us + REVIEW_EVERY_US, SLACK_US)

    def _send_events(self, now_us: int) -> None:
        """Send one turn's worth of events."""
        most = TURN_WORK_MAX // EVENT_WORK
        ready = self._feeds.ready
        if self._cut_off.holds(now_us):
            for watcher in list(islice(self.watchers, most)):
                self._end(watcher, WatchEnd.CUT_OFF)
            return
        for watcher, due_us in islice(self.watchers.items(), most):
            if due_us > now_us:
                break
            ready[watcher] = None
        work = 0
        # Each has one turn at most, since one that waits for the table's index is always ready.
        for _ in range(len(ready)):
            if work >= TURN_WORK_MAX:
                break
            watcher, _nothing = ready.popitem(last=False)
            work += self._serve(watcher, now_us, is_due=self.watchers[watcher] <= now_us)

    def _serve(self, watcher: Watcher, now_us: int, *, is_due: bool) -> int:
        """Send a watcher its next event, if it has changes or one is due. Return the work."""
        origin = watcher.origin
        rights = origin.rights_of(watcher.sender)
        if rights is not None and not may_watch(watcher.request, rights):
            self._end(watcher, WatchEnd.FORBIDDEN)
            return EVENT_WORK
        share = limits.WATCH_UNACKNOWLEDGED_SIZE_MAX // len(self._by_connection[origin.conn_id])
        parcel, reset, was_synced = ChangeBatch(min(share, EVENT_SIZE_MAX)), "", True
        if not watcher.unacknowledged:
            reset = self._restart_if_needed(watcher)
            was_synced = watcher.cursor != UNSYNCED
            if not self._fill(watcher, parcel) and not parcel.changes:
                self._feeds.ready[watcher] = None
        synced = watcher.cursor != UNSYNCED
        if not (parcel.changes or reset or is_due or (synced and not was_synced)):
            return 1 + parcel.work
        index, position = watcher.cursor
        event = WatchedEvent(
            watch=watcher.request.watch,
            reset=reset,
            synced=synced,
            index=index,
            position=position,
            changes=parcel.encoded(),
        )
        self._outbox.event(origin, event)
        watcher.unacknowledged |= bool(parcel.changes)
        self.watchers[watcher] = now_us + PROGRESS_US
        self.watchers.move_to_end(watcher)
        if self._counters is not None:
            self._counters.watched(len(parcel.changes), reset)
        return EVENT_WORK + parcel.work + len(parcel.changes) // _COPIED_A_UNIT

    def _restart_if_needed(self, watcher: Watcher) -> str:
        """Begin with the holders if a watcher cannot continue. Return why, or ""."""
        cause = watcher.reset or self._cursor_problem(watcher)
        if cause:
            self._feeds.leave(watcher)
            self._feeds.join(watcher)
            watcher.reset, watcher.cursor = "", UNSYNCED
            watcher.scanned = (watcher.request.name, 0)
        return cause

    def _cursor_problem(self, watcher: Watcher) -> str:
        if watcher.offset is None and watcher.cursor < (self._journal.history.first_index, 0):
            return Reset.TOO_OLD.value
        # By now this node has all that was committed when the watch was opened, even if it was
        # following a leader that had been deposed.
        has_caught_up = self._cut_off.fresh_us > watcher.opened_us + self._cut_off.after_us // 2
        if has_caught_up and watcher.cursor > (self._applier.applied_index + 1, 0):
            return Reset.UNKNOWN.value
        return ""

    def _fill(self, watcher: Watcher, parcel: ChangeBatch) -> bool:
        """Add a slice of what a watcher has not been sent. Return whether that was all."""
        if watcher.offset is None:
            if not self._journal.history.replay(watcher, parcel):
                return False
            self._feeds.join(watcher)
        if not self._feeds.read(watcher, parcel):
            return False
        if watcher.scanned is not None:
            if not read_holders(self._applier.table, watcher, parcel):
                return False
            watcher.scanned = None
        watcher.cursor = max(watcher.cursor, (self._applier.applied_index + 1, 0))
        return True
