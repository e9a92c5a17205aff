"""Requests that any node answers without the leader: its status, stale reads, audit queries, watches."""

from collections.abc import Callable, Mapping, Sequence

from raftlock.locks.keys.reads import KeyReads
from raftlock.locks.operations import OPERATIONS, Route
from raftlock.replica.access.authorization import Access, Rights
from raftlock.replica.access.loaded import LoadedFiles
from raftlock.replica.admission.identify import Identifications
from raftlock.replica.admission.refusal_counts import RefusalCounts
from raftlock.replica.apply.applier import Applier
from raftlock.replica.audit.queries import AuditQueries
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import bad_request
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.queries import read_answer
from raftlock.replica.watches.keys.watches import KeyWatches, KeyWatchRequest
from raftlock.replica.watches.watches import Watches
from raftlock.telemetry.counters import Counters
from raftlock_wire.answers import Answer, NamedValues
from raftlock_wire.requests import (
    AuditRead,
    Describe,
    Get,
    Hello,
    IdentifyNode,
    List,
    NodeDetails,
    NodeStatus,
    ReadKeys,
    ReportAccess,
    ReportRefusal,
    Request,
    Watch,
    WatchAck,
)

type StatusReport = Mapping[str, int | str | bool]

_UNCOUNTED = (Hello, ReportAccess, ReportRefusal)


def is_local(request: Request) -> bool:
    """Return whether the node that receives a request answers it."""
    return OPERATIONS[type(request)].route is Route.LOCAL or getattr(request, "stale", False)


class LocalRequests:
    """Answers from this node's own state."""

    def __init__(
        self,
        *,
        applier: Applier,
        leadership: Leadership,
        audit_queries: AuditQueries,
        identifications: Identifications,
        watches: Watches,
        key_watches: KeyWatches,
        status: Callable[[], StatusReport],
        access: Callable[[], Access | None],
        details: Callable[[NodeDetails, Rights | None], Answer],
        outbox: Outbox,
        refusals: RefusalCounts,
        counters: Counters | None,
    ) -> None:
        self._applier = applier
        self._leadership = leadership
        self._audit_queries = audit_queries
        self._identifications = identifications
        self._watches = watches
        self._key_watches = key_watches
        self._status = status
        self._access = access
        self._loaded = LoadedFiles()
        self._details = details
        self._outbox = outbox
        self._refusals = refusals
        self._counters = counters
        self._report: StatusReport | None = None
        """The status is computed at most once per turn."""
        self._now_us = 0
        self._key_reads = KeyReads()

    def begin_turn(self, now_us: int) -> None:
        """Start a turn at this monotonic time."""
        self._report, self._now_us = None, now_us
        self._key_reads.begin_turn()

    def closed(self, conn_id: int) -> None:
        """Close the watches of a connection, and forget its report."""
        self._loaded.closed(conn_id)
        self._watches.connection_closed(conn_id)
        self._key_watches.connection_closed(conn_id)

    def handle(self, origin: ClientConnection, requests: Sequence[Request]) -> None:
        """Answer or queue requests for which `is_local` holds."""
        answers: list[Answer] = []
        if any(getattr(request, "stale", False) for request in requests):
            self._applier.awaited(self._now_us)
        for request in requests:
            answer: Answer | None
            if isinstance(request, Hello):
                answer = bad_request(request.id, "request", "HELLO was answered already")
                self._refusals.refused(origin, [answer])
            elif type(request) is ReportRefusal:
                self._refusals.refused_at_gateway(origin.sender_of(request.id), request)
                answer = Answer(id=request.id)
            elif type(request) is ReportAccess:
                self._loaded.reported(origin.conn_id, request)
                answer = Answer(id=request.id)
            elif type(request) is NodeStatus:
                self._report = self._report or self._status()
                rights = origin.rights_of(origin.sender_of(request.id))
                loaded = self._loaded.status(self._access(), rights)
                answer = NamedValues(id=request.id, values={**self._report, **loaded})
            elif type(request) is NodeDetails:
                answer = self._details(request, origin.rights_of(origin.sender_of(request.id)))
            elif isinstance(request, (Get, Describe, List)):
                answer = self._read_stale(request)
            elif type(request) is ReadKeys:
                answer = self._key_reads.keys(self._applier.table, request)
            elif type(request) is AuditRead:
                answer = self._audit_queries.ask(origin, request)
                self._refusals.refused(origin, [answer] if answer else [])
            elif type(request) is IdentifyNode:
                answer = self._identifications.ask(origin, request)
            elif type(request) is Watch:
                answer = self._watches.open(origin, request, self._now_us)
                self._refusals.refused(origin, [answer])
            elif type(request) is WatchAck:
                answer = self._watches.acknowledged(origin, request)
            else:
                assert isinstance(request, KeyWatchRequest)
                answer = self._key_watches.handle(origin, request, self._now_us)
                self._refusals.refused(origin, [answer])
            if answer is not None:
                answers.append(answer)
                if self._counters is not None and not isinstance(request, _UNCOUNTED):
                    self._counters.operation(request.code, answer.status)
        if answers:
            self._outbox.answers(origin, answers)

    def _read_stale(self, request: Get | Describe | List) -> Answer:
        applier, now_us = self._applier, self._now_us
        if isinstance(request, List):
            applier.wake_maintenance()
        age_ms = 0 if self._leadership.serving else max(0, (now_us - applier.fresh_us) // 1_000)
        return read_answer(applier.table, request, age_ms=age_ms, leases=None, now_us=now_us)
