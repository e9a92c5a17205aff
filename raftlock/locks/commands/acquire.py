"""Acquiring a lock, and giving up the attempt.

An acquire's key is (session, slot, n). The slot records the outcome, so that a retry gets the same
answer and never a second grant (R1, R2). Only a recorded refusal is final: a delayed duplicate of
an unrecorded one might still succeed (R4).
"""

from raftlock.locks import granting
from raftlock.locks.context import Context
from raftlock.locks.model import Content, Grant, Outcome, Waiter
from raftlock.locks.state import State
from raftlock.locks.store.session import Session
from raftlock.locks.store.sessions import outcome
from raftlock.locks.versions import SIZE_SINCE
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Cancelled,
    Granted,
    GrantOver,
    Held,
    Overloaded,
    Queued,
    QuotaExceeded,
    SessionExpired,
    StillGranted,
    TimeoutEvent,
    WaitOver,
)
from raftlock_wire.requests import Acquire, Cancel, WaitTimeout
from raftlock_wire.status import Status

NOTHING, WAITER, GRANT = 0, 1, 2
"""What a cancel withdrew."""
TABLE_SIZE = "table_size"
"""How refusals name the limit on the table's size."""
CANCEL_RESERVE = 16
"""Cancels may exceed that limit by one part in this many, so that a refused client can give up."""
CANCEL_RETRY_MS = 1_000


def acquire(state: State, request: Acquire, context: Context) -> Answer:
    """Grant, queue or refuse an acquire, or repeat the recorded outcome of its key."""
    session = state.sessions.live(request.session)
    if session is None:
        return SessionExpired(id=request.id)
    last = session.slots.get(request.slot)
    if last is not None and request.n <= last.n:
        return _repeat(state, request, session, last)
    if refusal := _over_limit(state, request, session):
        return refusal
    if request.slot in session.waiting:
        # The slot is about to forget its earlier acquire, which must then not be granted.
        granting.withdraw(state, session, request.slot, context.applied)
    holder = state.grants.get(request.resource)
    if holder is not None and state.is_orphan(holder):
        granting.revoke(state, holder, context.applied)
        holder = state.grants.get(request.resource)
    if granting.can_grant(state, request.resource, holder):
        grant = granting.issue(state, session, request, context.principal, context.address)
        context.applied.new_grants.append(grant)
        return Granted(id=request.id, count=session.event_count, token=grant.token, rev=grant.rev)
    if request.wait_ms:
        return _enqueue(state, request, session, context)
    detail = (holder.owner, holder.token, holder.granted_wall_us) if holder else ("", 0, 0)
    return _record(
        state, request, session, outcome(request.n, Status.HELD, _content(request), detail)
    )


def _over_limit(state: State, request: Acquire, session: Session) -> Answer | None:
    if request.slot >= state.settings.slots_max or request.slot >= session.slots_max:
        limit = min(state.settings.slots_max, session.slots_max)
        return QuotaExceeded(id=request.id, final=False, quota="slots", limit=limit)
    if state.stamp_us < state.refuse_until_us:
        # Clients may still rely on grants from before the recovery (T2).
        retry_after_ms = (state.refuse_until_us - state.stamp_us) // 1_000 + 1
        return Overloaded(id=request.id, retry_after_ms=retry_after_ms, reason="restore")
    if state.is_full:
        return QuotaExceeded(id=request.id, final=False, quota=TABLE_SIZE, limit=state.size_limit)
    return None


def _enqueue(state: State, request: Acquire, session: Session, context: Context) -> Answer:
    limit = state.settings.waiters_per_resource_max
    if state.queues.length(request.resource) >= limit:
        refused = outcome(request.n, Status.QUOTA_EXCEEDED, _content(request), ("waiters", limit))
        return _record(state, request, session, refused)
    waiter = Waiter(
        session=request.session,
        slot=request.slot,
        n=request.n,
        resource=request.resource,
        owner=request.owner,
        ttl_ms=request.ttl_ms,
        wait_ms=request.wait_ms,
        metadata=request.metadata,
        principal=context.principal,
        address=context.address,
        wall_us=state.wall_us,
    )
    state.queues.append(waiter)
    session.waiting[request.slot] = request.resource
    context.applied.queued.append((request.session, request.slot, request.n, request.wait_ms))
    return _record(state, request, session, outcome(request.n, Status.QUEUED, waiter))


def _record(state: State, request: Acquire, session: Session, new: Outcome) -> Answer:
    state.sessions.record(session, request.slot, new)
    return _answer(state, request, session, new)


def _repeat(state: State, request: Acquire, session: Session, last: Outcome) -> Answer:
    if request.n < last.n:
        problem = f"{request.n} is below {last.n}, the slot's last acquire"
        return BadRequest(id=request.id, field="n", problem=problem)
    if last.of is not None and _content(last.of) != _content(request):
        problem = f"{last.n} of this slot was used for another acquire"
        return BadRequest(id=request.id, field="n", problem=problem)
    return _answer(state, request, session, last)


def _answer(state: State, request: Acquire, session: Session, recorded: Outcome) -> Answer:
    """Return what a recorded outcome means now. A grant may have ended since."""
    count, status = session.event_count, recorded.status
    if status is Status.QUEUED:
        return Queued(id=request.id, count=count, place=state.queues.length(request.resource))
    if status is Status.HELD:
        owner, token, since_us = recorded.detail
        return Held(id=request.id, count=count, owner=owner, token=token, since_wall_us=since_us)
    if status is Status.QUOTA_EXCEEDED:
        quota, limit = recorded.detail
        return QuotaExceeded(id=request.id, quota=quota, limit=limit)
    if not isinstance(recorded.of, Grant):
        return WaitOver(id=request.id, status=int(status), count=count)
    current = state.lookup(request.resource)
    if current is None or current.token != recorded.of.token:
        token = current.token if current else 0
        return GrantOver(id=request.id, status=int(Status.NOT_HELD), count=count, token=token)
    if current.detached:
        return GrantOver(id=request.id, status=int(Status.ENDING), count=count, token=current.token)
    return StillGranted(
        id=request.id, status=int(status), count=count, token=current.token, rev=current.rev
    )


def _content(asked: Acquire | Grant | Waiter | Content) -> Content:
    return Content(asked.resource, asked.owner, asked.ttl_ms, asked.wait_ms, asked.metadata)


def cancel(state: State, request: Cancel, context: Context) -> Answer:
    """Withdraw an acquire, whether or not it has arrived (R3)."""
    session = state.sessions.live(request.session)
    if session is None:
        return SessionExpired(id=request.id)
    last = session.slots.get(request.slot)
    if last is None and (answer := _cancel_over_limit(state, request, session)):
        return answer
    withdrawn, token = NOTHING, 0
    if last is None or request.n >= last.n:
        cancelled = last.of if last is not None and request.n == last.n else None
        if request.slot in session.waiting:
            granting.withdraw(state, session, request.slot, context.applied)
            withdrawn = WAITER if cancelled else NOTHING
        elif isinstance(cancelled, Grant):
            grant = state.lookup(cancelled.resource)
            if grant is not None and grant.token == cancelled.token:
                granting.revoke(state, grant, context.applied)
                withdrawn, token = GRANT, grant.token
        content = _content(cancelled) if cancelled else None
        state.sessions.record(session, request.slot, outcome(request.n, Status.CANCELLED, content))
    return Cancelled(id=request.id, count=session.event_count, withdrawn=withdrawn, token=token)


def _cancel_over_limit(state: State, request: Cancel, session: Session) -> Answer | None:
    """Answer a cancel for which no new slot may be recorded."""
    if state.version < SIZE_SINCE:
        return None
    if request.slot >= min(state.settings.slots_max, session.slots_max):
        # The acquire could be delayed until `slots_max` is raised, and be granted after its client
        # was told CANCELLED. So the slot stays closed to this session.
        session.slots_max = min(session.slots_max, request.slot)
        return Cancelled(id=request.id, count=session.event_count, withdrawn=NOTHING, token=0)
    limit = state.size_limit
    if limit and state.size >= limit + limit // CANCEL_RESERVE:
        return Overloaded(id=request.id, retry_after_ms=CANCEL_RETRY_MS, reason=TABLE_SIZE)
    return None


def wait_timeout(state: State, request: WaitTimeout, context: Context) -> Answer:
    """End a wait, unless it was granted or cancelled meanwhile (R5)."""
    session, slot = state.sessions.live(request.session), request.slot
    if session is not None and slot in session.waiting and session.waiter(slot).n == request.n:
        timed_out = outcome(request.n, Status.TIMEOUT, session.waiter(slot))
        granting.withdraw(state, session, slot, context.applied)
        state.sessions.record(session, slot, timed_out)
        count = session.count_event()
        event = TimeoutEvent(session=request.session, count=count, slot=slot, n=request.n)
        context.applied.events.append(event)
    return Answer(id=0)
