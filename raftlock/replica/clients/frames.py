"""A decoded client frame, and the refusals that all checks share."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from raftlock.locks.operations import OPERATIONS, Operation, Route
from raftlock.replica.clients.decode import Message
from raftlock.replica.clients.key_writes import classify_write
from raftlock_wire.answers import Answer, BadRequest, Overloaded
from raftlock_wire.codec import array_body_offset, array_header, split_array
from raftlock_wire.limits import LIST_PAGE_MAX, PAGES_PER_CONNECTION_MAX
from raftlock_wire.own import pack_own
from raftlock_wire.requests import (
    AcquireClaims,
    AcquireKeyed,
    CancelKeyed,
    Describe,
    KeyedRequest,
    List,
    NodeDetails,
    Request,
    Top,
    WriteKeys,
)

QUEUE_FULL = "queue"
DISK_FULL = "disk"
AUDIT_FULL = "audit"
"""The audit log is at its size limit, and its oldest segments have not been shipped."""
RETRY_MS = 50
AUDIT_RETRY_MS = 1_000

_LOG = Route.LOG
_WEIGHED = (AcquireClaims, AcquireKeyed, CancelKeyed, WriteKeys)

type Refused = list[tuple[Message, Answer]]
"""Requests that a check has refused, each with its answer."""


class Frame:
    """The requests of one frame that have not been answered yet.

    Checks `drop` requests. Until `repack`, all other attributes still count those.
    """

    __slots__ = (
        "_decoded",
        "extra_weight",
        "extra_work",
        "kinds",
        "logged",
        "payload",
        "requests",
        "reservations",
        "sessions",
        "sheddable",
        "unlogged",
    )

    def __init__(self, payload: bytes, messages: Sequence[Message]) -> None:
        self.payload = payload
        """A frame of the requests, each in the client's own encoding."""
        # The operation says which fields a request has, which a type checker cannot follow.
        self.requests: Sequence[Any] = messages
        self.reservations: Sequence[Callable[[], None]] = ()
        """Each ends a reservation of the principal's quota."""
        self.extra_work = 0
        """What checks have found it to cost the turn, beyond its number of requests."""
        self._classify()

    def _classify(self) -> None:
        self._decoded = self.requests
        self.kinds: set[type] = set(map(type, self.requests))
        self.logged: list[Request] = []
        """Those that are appended to the log as they are."""
        self.unlogged: list[Request] = []
        self.sessions: list[int] = []
        """The sessions that its acquires keep alive."""
        sheddable = extra_weight = session = 0
        for request in self.requests:
            operation, weight = OPERATIONS.get(type(request)), 1
            if type(request) in _WEIGHED:
                operation, weight = weigh_request(request)
                extra_weight += weight - 1
            if operation is None:
                continue
            (self.logged if operation.route is _LOG else self.unlogged).append(request)
            if operation.sheddable and operation.route is _LOG:
                sheddable += weight
            if operation.acquires and request.session != session:
                session = request.session
                self.sessions.append(session)
        self.sheddable = sheddable
        """How many of `logged` are sheddable. Each counts with its weight."""
        self.extra_weight = extra_weight
        """What `logged` weighs beyond one each."""

    def drop(self, requests: Iterable[Message]) -> None:
        """Remove these very requests. Others with the same id stay."""
        dropped = set(map(id, requests))
        self.requests = [request for request in self.requests if id(request) not in dropped]

    def repack(self) -> None:
        """Bring the payload and the totals up to date with what was dropped."""
        if self.requests is not self._decoded:
            self.payload = array_header(len(self.requests)) + self._encodings(self.requests)
            self._classify()

    def substitute(self, others: Mapping[int, Request]) -> None:
        """Put other requests in the places of some, which are given by their `id()`."""
        self.repack()
        pairs = zip(split_array(self.payload), self.requests, strict=True)
        parts = [pack_own(others[id(one)]) if id(one) in others else part for part, one in pairs]
        self.payload = array_header(len(parts)) + b"".join(parts)
        self.requests = [others.get(id(one), one) for one in self.requests]
        self._classify()

    def encode_logged(self) -> bytes:
        """Return the client's encodings of `logged`, concatenated."""
        if self.unlogged:
            return self._encodings(self.logged)
        return self.payload[array_body_offset(self.payload) :]

    def _encodings(self, requests: Sequence[Request]) -> bytes:
        wanted = set(map(id, requests))
        pairs = zip(split_array(self.payload), self._decoded, strict=True) if wanted else ()
        return b"".join([part for part, request in pairs if id(request) in wanted])


def weigh_request(request: Request) -> tuple[Operation, int]:
    """Return the row that applies to a request, and its weight: an acquire's names, a write's size."""
    if type(request) is WriteKeys:
        return classify_write(request)
    names = len(request.claims) if isinstance(request, (AcquireClaims, KeyedRequest)) else 1
    return OPERATIONS[type(request)], names


def page_rows(request: Request) -> int:
    """Return what a request takes of the budget for pages. A list searches, so it counts in full."""
    if type(request) is Describe:
        return request.limit
    if type(request) is NodeDetails:
        # Without names, it compares queues, which takes as long as several pages.
        return len(request.resources) or PAGES_PER_CONNECTION_MAX * LIST_PAGE_MAX
    return LIST_PAGE_MAX if isinstance(request, List | Top) else 0


def bad_request(request_id: int, field: str, problem: str) -> BadRequest:
    """Return the answer to a request that is invalid as it was sent."""
    return BadRequest(id=request_id, final=False, field=field, problem=problem)


def overloaded(request_id: int, reason: str = QUEUE_FULL, retry_ms: int = RETRY_MS) -> Overloaded:
    """Return the answer to a request that was shed. This attempt was not appended (R4)."""
    return Overloaded(id=request_id, retry_after_ms=retry_ms, reason=reason)
