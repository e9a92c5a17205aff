"""Acquires with an idempotency key, whose nonce identifies them in place of (session, slot, n).

A nonce has a live session or a keyed outcome, never both. One that is granted or refused at once
gets the outcome, which is small. One that waits gets a session, which receives its events. A
cancel turns either into CANCELLED, and gives an unknown nonce that outcome.
"""

from hashlib import blake2b

from msgspec.msgpack import Encoder
from msgspec.structs import asdict

from raftlock.locks import granting
from raftlock.locks.commands import acquire, sessions
from raftlock.locks.context import Context
from raftlock.locks.state import State
from raftlock.locks.store.keyed import KeyedOutcome
from raftlock.locks.store.session import Session
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Cancelled,
    ClaimsGranted,
    Forbidden,
    Granted,
    KeyedGranted,
    KeyedQueued,
    Queued,
    QuotaExceeded,
    StillGranted,
    WaitOver,
)
from raftlock_wire.limits import KEYED_TTL_MS
from raftlock_wire.messages import Transition
from raftlock_wire.requests import AcquireClaims, AcquireKeyed, Cancel, CancelKeyed, KeyedRequest
from raftlock_wire.status import Status

CONTENT_HASH_SIZE = 8

_GRANTED, _OK = Transition.GRANTED, Status.OK
_NOT_OWN = "the key is another principal's"
_REUSED = "the key was used for another acquire"
_encode_sorted = Encoder(order="deterministic").encode


def acquire_keyed(state: State, request: AcquireKeyed, context: Context) -> Answer:
    """Grant, queue or refuse an acquire, or repeat the recorded outcome of its nonce."""
    if session_id := state.sessions.by_nonce.get(request.nonce):
        return _in_session(state, request, session_id, context)
    applied, claims = context.applied, request.claims
    applied.names += len(claims)
    if recorded := state.keyed.get(request.nonce):
        return _repeat(state, request, recorded, context) or _answer(state, request, recorded)
    if refusal := acquire.table_refusal(state, request):
        return refusal
    if state.sessions.ending and not granting.can_grant(state, claims):
        granting.clear_ended(state, claims, applied)
    if not granting.can_grant(state, claims):
        return _wait_or_refuse(state, request, context)
    grant = granting.issue(state, None, request, context.principal, context.address)
    applied.new_grants.append(grant)
    applied.transitions.append((_GRANTED, grant))
    outcome = KeyedOutcome(context.principal, _content(request), _OK, (grant.token,))
    state.keyed.add(request.nonce, outcome, state.stamp_us)
    kind = Granted if len(claims) == 1 else ClaimsGranted
    return kind(id=request.id, count=0, token=grant.token, rev=grant.rev)


def cancel_keyed(state: State, request: CancelKeyed, context: Context) -> Answer:
    """Withdraw the acquire of a nonce, whether or not it has arrived (R3)."""
    if session_id := state.sessions.by_nonce.get(request.nonce):
        return _in_session(state, request, session_id, context)
    withdrawn, token = acquire.NOTHING, 0
    outcome = KeyedOutcome(context.principal, _content(request), Status.CANCELLED, ())
    if recorded := state.keyed.get(request.nonce):
        if refusal := _repeat(state, request, recorded, context):
            return refusal
        if recorded.status is _OK:
            (granted,) = recorded.detail
            withdrawn, token = acquire.cancel_grant(state, request.resource, granted, context)
        state.keyed.replace(request.nonce, outcome)
    elif refusal := acquire.no_room_to_cancel(state, request.id):
        return refusal
    else:
        state.keyed.add(request.nonce, outcome, state.stamp_us)
    return Cancelled(id=request.id, count=0, withdrawn=withdrawn, token=token)


def _cancel_in(state: State, session: Session, request: CancelKeyed, context: Context) -> Answer:
    last = session.slots.get(request.slot)
    if last is not None and acquire.is_of_another(last, _as_acquire_of(session, request)):
        return BadRequest(id=request.id, field="n", problem=_REUSED)
    if request.slot in session.waiting:
        # Gateways that wait for this key see the new count in their next poll, and ask again.
        session.count_event()
    cancel = Cancel(request.id, session.session_id, request.slot, request.n)
    return acquire.cancel(state, cancel, context)


def _in_session(state: State, request: KeyedRequest, session_id: int, context: Context) -> Answer:
    session = state.sessions.to_change(session_id)
    assert session is not None
    if session.principal != context.principal:
        return Forbidden(id=request.id, why=_NOT_OWN)
    # A request can overtake an expiry that the leader decided on before it arrived. That expiry
    # would forget a key that has just been used, so a new rev makes it void (L2).
    session.rev = state.applied_index
    if type(request) is CancelKeyed:
        return _cancel_in(state, session, request, context)
    return _extended(acquire.acquire(state, _as_acquire_of(session, request), context), session_id)


def _wait_or_refuse(state: State, request: AcquireKeyed, context: Context) -> Answer:
    waiters_max = state.settings.waiters_per_resource_max
    detail: tuple[str | int, ...]
    if not request.wait_ms:
        if (blocker := acquire.blocker(state, request)) is None:
            return acquire.await_sweep(request)
        resource, holder = blocker
        # The name is not stored if the request states it, as it nearly always does.
        status, detail = (
            Status.HELD,
            holder if resource == request.resource else (*holder, resource),
        )
    elif acquire.longest_queue(state, request) >= waiters_max:
        status, detail = Status.QUOTA_EXCEEDED, ("waiters", waiters_max)
    else:
        return _enqueue(state, request, context)
    outcome = KeyedOutcome(context.principal, _content(request), status, detail)
    state.keyed.add(request.nonce, outcome, state.stamp_us)
    return _answer(state, request, outcome)


def _enqueue(state: State, request: AcquireKeyed, context: Context) -> Answer:
    limit = state.settings.sessions_max
    if state.session_count >= limit:
        return QuotaExceeded(id=request.id, final=False, quota="sessions", limit=limit)
    session = sessions.create(state, request.nonce, KEYED_TTL_MS, context)
    queued = acquire.enqueue(state, _as_acquire_of(session, request), session, context)
    return _extended(queued, session.session_id)


def _repeat(
    state: State, request: KeyedRequest, recorded: KeyedOutcome, context: Context
) -> Answer | None:
    """Keep a known key. Return a refusal if the request is not about the same acquire."""
    if recorded.principal != context.principal:
        return Forbidden(id=request.id, why=_NOT_OWN)
    state.keyed.keep(request.nonce, state.stamp_us)
    if recorded.content != _content(request):
        return BadRequest(id=request.id, field="n", problem=_REUSED)
    return None


def _answer(state: State, request: AcquireKeyed, recorded: KeyedOutcome) -> Answer:
    """Return what a recorded outcome means now. A grant may have ended since."""
    if recorded.status is Status.HELD:
        return acquire.held(request, 0, *recorded.detail)
    if recorded.status is Status.QUOTA_EXCEEDED:
        quota, limit = recorded.detail
        return QuotaExceeded(id=request.id, quota=quota, limit=limit)
    if recorded.status is Status.CANCELLED:
        return WaitOver(id=request.id, status=int(Status.CANCELLED), count=0)
    (token,) = recorded.detail
    return _extended(acquire.repeat_grant(state, request, 0, _OK, token), 0)


def _as_acquire_of(session: Session, request: KeyedRequest) -> AcquireClaims:
    terms = request.claims, request.owner, request.ttl_ms, request.wait_ms, request.metadata, ()
    return AcquireClaims(request.id, session.session_id, request.slot, request.n, *terms)


def _extended(answer: Answer, session_id: int) -> Answer:
    """Return an acquire's answer with the elements that only a gateway needs."""
    if type(answer) is StillGranted:
        return KeyedGranted(**asdict(answer), repeated=True)
    return KeyedQueued(**asdict(answer), session=session_id) if type(answer) is Queued else answer


def _content(request: KeyedRequest) -> bytes:
    asked = request.claims, request.owner, request.ttl_ms, request.wait_ms, request.metadata
    return blake2b(_encode_sorted(asked), digest_size=CONTENT_HASH_SIZE).digest()
