"""Divides a decoded frame into logged, unlogged and refused requests.

These checks need neither the lock table nor the log.
"""

from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Any

from raftlock.locks.operations import OPERATIONS, Route
from raftlock.replica.clients.decode import Message
from raftlock.replica.clients.key_writes import classify_write
from raftlock_wire.answers import Answer, BadRequest, Overloaded
from raftlock_wire.codec import array_body_offset, array_header, split_array
from raftlock_wire.limits import LIST_PAGE_MAX
from raftlock_wire.requests import AcquireClaims, Describe, List, Request, WriteKeys

QUEUE_FULL = "queue"
DISK_FULL = "disk"
AUDIT_FULL = "audit"
"""The audit log is at its size limit, and its oldest segments have not been shipped."""
RETRY_MS = 50
AUDIT_RETRY_MS = 1_000

_LOG = Route.LOG


@dataclass(slots=True)
class ClassifiedFrame:
    """The requests of one frame that have not been answered yet."""

    payload: bytes
    """A frame of `requests`, each in the client's own encoding."""
    requests: Sequence[Request]
    logged: list[Request]
    """Those that are appended to the log as they are."""
    unlogged: list[Request]
    sheddable: int
    """How many of `logged` are sheddable. Each counts with its weight."""
    extra_weight: int
    """What `logged` weighs beyond one each. An acquire weighs its names, and a key write its size."""
    sessions: list[int]
    """The sessions that its acquires keep alive."""
    plain: bool
    """Whether every request is of a plain operation."""

    def encode_logged(self) -> bytes:
        """Return the client's encodings of `logged`, concatenated."""
        if not self.unlogged:
            return self.payload[array_body_offset(self.payload) :]
        pairs = zip(split_array(self.payload), self.requests, strict=True)
        return b"".join([part for part, one in pairs if OPERATIONS[type(one)].route is _LOG])

    def without(self, request_ids: Container[int]) -> ClassifiedFrame:
        """Return the frame without the requests that have these ids."""
        removed = {at for at, request in enumerate(self.requests) if request.id in request_ids}
        payload, requests = _remove(self.payload, self.requests, removed)
        frame, _ = classify(payload, requests, None, self.sheddable + 1, QUEUE_FULL)
        return frame


def classify(
    payload: bytes,
    messages: Sequence[Message],
    attached: Container[int] | None,
    room: int,
    shortage: str,
) -> tuple[ClassifiedFrame, list[Answer]]:
    """Return the accepted requests of a frame, and the answers to the others.

    `attached` holds the connection's sessions, or is None if a follower has checked them. At most
    `room` sheddable requests are accepted. `shortage` names what is scarce, as OVERLOADED reports it.
    """
    logged: list[Request] = []
    unlogged: list[Request] = []
    sessions: list[int] = []
    refused: dict[int, Answer] = {}
    sheddable = extra_weight = session = 0
    plain = True
    # The operation says which fields a request has, which a type checker cannot follow.
    requests: Sequence[Any] = messages
    for request in requests:
        operation, weight = OPERATIONS.get(type(request)), 1
        if type(request) is AcquireClaims:
            weight = len(request.claims)
        elif type(request) is WriteKeys:
            operation, weight = classify_write(request)
        refusal: Answer
        if operation is None:
            refusal = bad_request(request.id, request.field, request.problem)
        elif operation.in_session and attached is not None and request.session not in attached:
            problem = f"{request.session} is not attached on this connection"
            refusal = bad_request(request.id, "session", problem)
        elif shortage == AUDIT_FULL and (operation.acquires or operation.grows):
            refusal = overloaded(request.id, AUDIT_FULL, AUDIT_RETRY_MS)
        elif (
            operation.sheddable
            and sheddable >= room
            # A full disk stops no read.
            and (shortage != DISK_FULL or operation.route is _LOG)
        ):
            refusal = overloaded(request.id, DISK_FULL if shortage == DISK_FULL else QUEUE_FULL)
        else:
            if operation.route is _LOG:
                logged.append(request)
                if operation.sheddable:
                    sheddable += weight
                if weight > 1:
                    extra_weight += weight - 1
                if operation.acquires and request.session != session:
                    session = request.session
                    sessions.append(session)
            else:
                unlogged.append(request)
            plain = plain and operation.plain
            continue
        refused[len(logged) + len(unlogged) + len(refused)] = refusal
    answers: list[Answer] = []
    if refused:
        payload, requests = _remove(payload, requests, refused)
        answers += refused.values()
    frame = ClassifiedFrame(
        payload, requests, logged, unlogged, sheddable, extra_weight, sessions, plain
    )
    return frame, answers


def _remove(
    payload: bytes, messages: Sequence[Any], positions: Container[int]
) -> tuple[bytes, list[Request]]:
    """Return a frame and its requests, without the messages at these positions."""
    kept = [at for at in range(len(messages)) if at not in positions]
    parts = split_array(payload) if kept else []
    payload = array_header(len(kept)) + b"".join([parts[at] for at in kept])
    return payload, [messages[at] for at in kept]


def page_rows(request: Request) -> int:
    """Return what a request takes of the budget for pages. A list searches, so it counts in full."""
    if type(request) is Describe:
        return request.limit
    return LIST_PAGE_MAX if type(request) is List else 0


def bad_request(request_id: int, field: str, problem: str) -> BadRequest:
    """Return the answer to a request that is invalid as it was sent."""
    return BadRequest(id=request_id, final=False, field=field, problem=problem)


def overloaded(request_id: int, reason: str = QUEUE_FULL, retry_ms: int = RETRY_MS) -> Overloaded:
    """Return the answer to a request that was shed. This attempt was not appended (R4)."""
    return Overloaded(id=request_id, retry_after_ms=retry_ms, reason=reason)
