"""The queue of clients' audit queries.

One page is read at a time. The queue is bounded, both in total and per connection.
"""

from collections import deque
from collections.abc import Callable

from raftlock.locks import LockTable
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients
from raftlock.replica.clients.frames import overloaded
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.queries import RecordsJob, RecordsRead
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.telemetry.counters import Counters
from raftlock_wire.answers import Answer
from raftlock_wire.limits import AUDIT_READS_MAX, AUDIT_READS_PER_CONNECTION_MAX
from raftlock_wire.requests import AuditRead


class AuditQueries:
    """Queues AUDIT_READ requests and sends their answers."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        table: Callable[[], LockTable],
        clients: Clients,
        outbox: Outbox,
        effects: Effects,
        counters: Counters | None,
    ) -> None:
        self._table = table
        self._clients = clients
        self._outbox = outbox
        self._effects = effects
        self._counters = counters
        self._queue: deque[tuple[ClientConnection, AuditRead]] = deque()
        self._waiting: dict[tuple[ClientConnection, str], int] = {}
        """The number of queued requests per connection and principal."""
        self._in_flight: tuple[ClientConnection, AuditRead] | None = None
        self._read: RecordsRead | None = None
        self.records = 0
        """Records sent since the process started."""
        self.scanned = 0
        """Bytes of entries and results scanned to find them."""
        self._task = scheduler.task(self._run, Stage.BACKGROUND)

    def __len__(self) -> int:
        return len(self._queue) + (self._in_flight is not None)

    def ask(self, origin: ClientConnection, request: AuditRead) -> Answer | None:
        """Queue a request. Return an OVERLOADED answer if the queue is full."""
        asker = origin, origin.sender_of(request.id).principal
        own = self._waiting.get(asker, 0)
        if len(self._queue) >= AUDIT_READS_MAX or own >= AUDIT_READS_PER_CONNECTION_MAX:
            return overloaded(request.id)
        self._waiting[asker] = own + 1
        self._queue.append((origin, request))
        self._task.wake()
        return None

    def done(self, read: RecordsRead) -> None:
        """Accept the result of the read in flight."""
        self._read = read
        self._task.wake()

    def _run(self, _now_us: int) -> None:
        """Send the page that was read, if any, and start the next read."""
        read, self._read = self._read, None
        if read is not None and self._in_flight is not None:
            origin, request = self._in_flight
            self._in_flight = None
            self.records += read.records
            self.scanned += read.scanned
            if self._counters is not None:
                self._counters.operation(request.code, read.status)
            self._outbox.page(origin, request.id, read.encoded)
        while self._queue and self._in_flight is None:
            origin, request = self._queue.popleft()
            sender = origin.sender_of(request.id)
            asker = origin, sender.principal
            self._waiting[asker] -= 1
            if not self._waiting[asker]:
                del self._waiting[asker]
            if origin.conn_id in self._clients.local:
                self._in_flight = (origin, request)
                rights = origin.rights_of(sender)
                cycles = rights is None or rights.reads_all
                job = RecordsJob(request, self._table().applied_index, cycles)
                self._effects.record_jobs.append(job)
