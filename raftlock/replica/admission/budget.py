"""Overload control: how many requests a connection and its tenant may add, and what a frame costs a turn."""

from collections import Counter

from raftlock.locks.operations import Route
from raftlock.replica.apply.applier import Applier
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import (
    AUDIT_FULL,
    AUDIT_RETRY_MS,
    DISK_FULL,
    QUEUE_FULL,
    Frame,
    Refused,
    overloaded,
    page_rows,
    weigh_request,
)
from raftlock.replica.clients.key_writes import weigh
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.tenants.tenants import Tenant
from raftlock_wire import limits
from raftlock_wire.requests import Describe, ReadKeys, Renew

REQUESTS_MAX = limits.ORDINARY_REQUESTS_MAX + limits.RESERVED_REQUESTS_MAX
SPARE_ROWS = 3
"""A describe is cut to what its resource has now, and this many that may come before its answer."""

# Work is counted in units of about a microsecond.
FRAME_WORK = 16
REQUEST_WORK = 2
_UNLOGGED_WORK = 12
_ROWS_PER_UNIT = 2
_LEASES_PER_UNIT = 4
"""A renewal counts an eighth of an acquire: it is that much cheaper, and delaying it loses a lock."""


def work_of(frame: Frame) -> int:
    """Return what a frame costs a turn, apart from what its checks find."""
    work = FRAME_WORK + REQUEST_WORK * (len(frame.requests) + frame.extra_weight)
    for request in frame.unlogged:
        work += _UNLOGGED_WORK
        if type(request) is Renew:
            work += request.lease_count // _LEASES_PER_UNIT
        elif type(request) is ReadKeys:
            weight, _ = weigh(request.operation)
            work += REQUEST_WORK * weight
    return work


class Budget:
    """Shares the leader's capacity among the tenants, and among their connections."""

    def __init__(
        self,
        *,
        leadership: Leadership,
        log_writer: LogWriter,
        recorder: AuditRecorder,
        applier: Applier,
    ) -> None:
        self._leadership = leadership
        self._log_writer = log_writer
        self._recorder = recorder
        self._applier = applier
        self.shortage = QUEUE_FULL
        """The reason for which requests are shed in this turn."""
        self._rows_left = 0
        self._rows: Counter[ClientConnection | Tenant] = Counter()
        """Rows of pages accepted in this turn, by connection and by tenant."""

    def begin_turn(self) -> None:
        """Renew the limits that apply to each turn."""
        serving = self._leadership.serving
        if serving and not self._log_writer.room:
            self.shortage = DISK_FULL
        else:
            self.shortage = AUDIT_FULL if serving and self._recorder.full else QUEUE_FULL
        # Pages of earlier turns that await a ReadIndex round may all be answered in this one.
        self._rows_left = limits.PAGES_PER_TURN_MAX * limits.LIST_PAGE_MAX - self._leadership.pages
        self._rows.clear()

    def _exceeds_share(self, origin: ClientConnection, leases: int = 0) -> bool:
        """Return whether a connection, with `leases` more to renew, would hold more than is free.

        One flooding connection thus gets half of the capacity, and n of them leave 1 / (n + 1) to
        the others (dynamic thresholds: Choudhury and Hahne, 1998).
        """
        held, tenant = origin.in_flight + origin.leases_in_flight + leases, origin.tenant
        return held > REQUESTS_MAX - self._leadership.requests - tenant.counted(tenant.requests)

    def shed_excess(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse a whole frame if its connection has more than its share in flight."""
        if self._exceeds_share(origin):
            return [(request, overloaded(request.id)) for request in frame.requests]
        return []

    def shed_load(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse the sheddable requests that there is no room for, and what a full audit stops."""
        room, shortage = self._room(origin), self.shortage
        refused: Refused = []
        if frame.sheddable < room and shortage != AUDIT_FULL:
            return refused
        for request in frame.requests:
            operation, weight = weigh_request(request)
            is_logged = operation.route is Route.LOG
            if shortage == AUDIT_FULL and (operation.acquires or operation.grows):
                refused.append((request, overloaded(request.id, AUDIT_FULL, AUDIT_RETRY_MS)))
            # A full disk stops no read.
            elif operation.sheddable and room <= 0 and (is_logged or shortage != DISK_FULL):
                reason = DISK_FULL if shortage == DISK_FULL else QUEUE_FULL
                refused.append((request, overloaded(request.id, reason)))
            elif operation.sheddable and is_logged:
                room -= weight
        return refused

    def _room(self, origin: ClientConnection) -> int:
        """Return how many sheddable requests are accepted. The last quarter is for light clients."""
        if self.shortage == DISK_FULL:
            return 0
        most = limits.ORDINARY_REQUESTS_MAX
        if origin.in_flight > limits.LIGHT_REQUESTS_MAX:
            most -= most // 4
        most -= origin.tenant.counted(origin.tenant.logged)
        # A frame is applied in one go, so it may have no more names than plain acquires would have.
        return min(most - self._leadership.sheddable, limits.FRAME_MESSAGES_MAX)

    def shed_pages(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse the pages beyond what one turn may answer: 20 bytes can ask for a megabyte.

        Most describes are of a name with one holder. They get a lower limit, and count only that.
        """
        refused: Refused = []
        tenant, table = origin.tenant, self._applier.table
        own_max = limits.PAGES_PER_CONNECTION_MAX * limits.LIST_PAGE_MAX
        for request in frame.requests:
            if type(request) is Describe:
                name = request.resource
                present = table.grants.holder_count(name) + table.queues.length(name)
                request.limit = min(request.limit, present + SPARE_ROWS)
            if rows := page_rows(request):
                frame.extra_work += rows // _ROWS_PER_UNIT
                free = self._rows_left - tenant.counted(max(tenant.pages, self._rows[tenant]))
                if rows <= min(free, own_max - self._rows[origin]):
                    self._rows_left -= rows
                    self._rows[origin] += rows
                    self._rows[tenant] += rows
                else:
                    refused.append((request, overloaded(request.id)))
        return refused

    def shed_renewals(self, origin: ClientConnection, frame: Frame) -> Refused:
        """Refuse all renews of a frame if their leases exceed the connection's share."""
        renews = [request for request in frame.requests if type(request) is Renew]
        if renews and self._exceeds_share(origin, sum([renew.lease_count for renew in renews])):
            return [(renew, overloaded(renew.id)) for renew in renews]
        return []
