"""Acquiring a lock, and the ways in which a wait ends without it.

An acquire's key is (session, slot, n). The slot records the outcome, so that a retry gets the same
answer and never a second grant (R1, R2). Only a recorded refusal is final: a delayed duplicate of
an unrecorded one might still succeed (R4).
"""

from msgspec.structs import astuple

from raftlock.locks import deadlocks, granting
from raftlock.locks.context import Applied, Context
from raftlock.locks.model import (
    ClaimContent,
    ClaimWaiter,
    Content,
    Grant,
    Outcome,
    Waiter,
    claim_on,
    is_exclusive,
)
from raftlock.locks.state import State
from raftlock.locks.store.holders import NO_LIMIT, Load
from raftlock.locks.store.session import Session
from raftlock.locks.store.sessions import outcome
from raftlock.locks.versions import ENTRY_STEPS_SINCE, SIZE_SINCE
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Cancelled,
    ClaimHeld,
    ClaimsGranted,
    Deadlocked,
    DeadlockEvent,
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
from raftlock_wire.cycles import Wait
from raftlock_wire.effects import Effect
from raftlock_wire.messages import Transition
from raftlock_wire.requests import (
    Acquire,
    AcquireClaims,
    AnyAcquire,
    Cancel,
    Claim,
    EndDeadlock,
    WaitTimeout,
)
from raftlock_wire.status import Status

NOTHING, WAITER, GRANT = 0, 1, 2
"""What a cancel withdrew."""
TABLE_SIZE = "table_size"
"""How refusals name the limit on the table's size."""
CANCEL_RESERVE = 16
"""Cancels may exceed that limit by one part in this many, so that a refused client can give up."""
CANCEL_RETRY_MS = 1_000
SWEEP_RETRY_MS = 20

_GRANTED = Transition.GRANTED


def acquire(state: State, request: AnyAcquire, context: Context) -> Answer:
    """Grant, queue or refuse an acquire, or repeat the recorded outcome of its key."""
    if type(request) is AcquireClaims:
        context.applied.names += len(request.claims) + len(request.holding)
    session = context.session
    if session is None or session.session_id != request.session:
        session = context.session = state.sessions.to_change(request.session)
    if session is None or session.ended:
        return SessionExpired(id=request.id)
    last = session.slots.get(request.slot)
    if last is not None and request.n <= last.n:
        return _repeat(state, request, session, last)
    if refusal := _over_limit(state, request, session):
        return refusal
    applied, claims = context.applied, request.claims
    if request.slot in session.waiting:
        # The slot is about to forget its earlier acquire, which must then not be granted.
        _end_wait(state, session, session.waiter(request.slot), Status.CANCELLED, applied)
    if state.sessions.ending and not granting.can_grant(state, claims):
        granting.clear_ended(state, claims, applied)
    if granting.can_grant(state, claims):
        grant = granting.issue(state, session, request, context.principal, context.address)
        applied.new_grants.append(grant)
        applied.transitions.append((_GRANTED, grant))
        kind = Granted if type(request) is Acquire else ClaimsGranted
        return kind(id=request.id, count=session.event_count, token=grant.token, rev=grant.rev)
    if request.wait_ms:
        return enqueue(state, request, session, context)
    return _refuse(state, request, session)


def _refuse(state: State, request: AnyAcquire, session: Session) -> Answer:
    if (found := blocker(state, request)) is None:
        return await_sweep(request)
    resource, detail = found
    content = _content(request)
    named = (resource,) if type(content) is ClaimContent else ()
    return _record(
        state, request, session, outcome(request.n, Status.HELD, content, detail + named)
    )


def blocker(state: State, request: AnyAcquire) -> tuple[str, tuple[str, int, int]] | None:
    """Return the first name that is known to be taken, and its holder's (owner, token, wall time)."""
    claim = next((claim for claim in request.claims if _is_blocked(state, claim)), None)
    if claim is None:
        return None
    holder = state.lookup(claim.resource)
    detail = (holder.owner, holder.token, holder.granted_wall_us) if holder else ("", 0, 0)
    return claim.resource, detail


def await_sweep(request: AnyAcquire) -> Overloaded:
    """Return the answer if only holders that reads show as gone may be in the way. It is no refusal (P4)."""
    return Overloaded(id=request.id, retry_after_ms=SWEEP_RETRY_MS, reason="sweep")


def _is_blocked(state: State, claim: Claim) -> bool:
    """Return whether waiters, or holders that are known to be live, keep a claim from a grant."""
    if granting.can_grant(state, (claim,)):
        return False
    if not state.sessions.ending or claim.resource in state.queues.by_resource:
        return True
    if state.version >= ENTRY_STEPS_SINCE:
        return not state.has_orphans(claim.resource)
    live = Load(0, NO_LIMIT)
    for grant in granting.oldest_holders(state, claim.resource):
        if not state.is_orphan(grant) and (held := claim_on(claim.resource, grant)):
            live.weight += held.weight
            live.limit = min(live.limit, held.limit or NO_LIMIT)
    return not granting.fits(claim, live)


def _over_limit(state: State, request: AnyAcquire, session: Session) -> Answer | None:
    if request.slot >= state.settings.slots_max or request.slot >= session.slots_max:
        limit = min(state.settings.slots_max, session.slots_max)
        return QuotaExceeded(id=request.id, final=False, quota="slots", limit=limit)
    return table_refusal(state, request)


def table_refusal(state: State, request: AnyAcquire) -> Answer | None:
    """Return the answer to a new acquire, if the table takes none at present."""
    if state.stamp_us < state.refuse_until_us:
        # Clients may still rely on grants from before the recovery (T2).
        retry_after_ms = (state.refuse_until_us - state.stamp_us) // 1_000 + 1
        return Overloaded(id=request.id, retry_after_ms=retry_after_ms, reason="restore")
    if state.is_full:
        return QuotaExceeded(id=request.id, final=False, quota=TABLE_SIZE, limit=state.size_limit)
    return None


def enqueue(state: State, request: AnyAcquire, session: Session, context: Context) -> Answer:
    """Queue an acquire that cannot be granted, unless one of its queues is full."""
    limit = state.settings.waiters_per_resource_max
    if longest_queue(state, request) >= limit:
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
    if type(request) is AcquireClaims:
        holding = deadlocks.held_by_session(state, request.session, request.holding)
        if holding or not is_exclusive(request.claims):
            waiter = ClaimWaiter(*astuple(waiter) + (request.claims, holding))  # noqa: RUF005
        if holding:
            context.applied.suspects.append((request.session, request.slot, request.n))
    state.queues.append(waiter)
    session.waiting[request.slot] = request.resource
    context.applied.queued.append((request.session, request.slot, request.n, request.wait_ms))
    return _record(state, request, session, outcome(request.n, Status.QUEUED, waiter))


def longest_queue(state: State, request: AnyAcquire) -> int:
    """Return the most waiters that one of an acquire's names has."""
    return max([state.queues.length(claim.resource) for claim in request.claims])


def _record(state: State, request: AnyAcquire, session: Session, new: Outcome) -> Answer:
    state.sessions.record(session, request.slot, new)
    return _answer(state, request, session, new)


def _repeat(state: State, request: AnyAcquire, session: Session, last: Outcome) -> Answer:
    if request.n < last.n:
        problem = f"{request.n} is below {last.n}, the slot's last acquire"
        return BadRequest(id=request.id, field="n", problem=problem)
    if is_of_another(last, request):
        problem = f"{last.n} of this slot was used for another acquire"
        return BadRequest(id=request.id, field="n", problem=problem)
    return _answer(state, request, session, last)


def is_of_another(last: Outcome, request: AnyAcquire) -> bool:
    """Return whether a slot's outcome is that of an acquire with other fields (R2)."""
    return last.of is not None and _content(last.of) != _content(request)


def _answer(state: State, request: AnyAcquire, session: Session, recorded: Outcome) -> Answer:
    """Return what a recorded outcome means now. A grant may have ended since."""
    count, status = session.event_count, recorded.status
    if status is Status.QUEUED:
        return Queued(id=request.id, count=count, place=longest_queue(state, request))
    if status is Status.HELD:
        return held(request, count, *recorded.detail)
    if status is Status.DEADLOCK:
        return Deadlocked(id=request.id, count=count, cycle=[Wait(*one) for one in recorded.detail])
    if status is Status.QUOTA_EXCEEDED:
        quota, limit = recorded.detail
        return QuotaExceeded(id=request.id, quota=quota, limit=limit)
    if not isinstance(recorded.of, Grant):
        return WaitOver(id=request.id, status=int(status), count=count)
    return repeat_grant(state, request, count, status, recorded.of.token)


def repeat_grant(
    state: State, request: AnyAcquire, count: int, status: Status, token: int
) -> Answer:
    """Return the answer to a repeated acquire that got this token."""
    current = state.lookup(request.resource, token)
    if current is None or current.token != token:
        token = current.token if current else 0
        return GrantOver(id=request.id, status=int(Status.NOT_HELD), count=count, token=token)
    if current.detached:
        return GrantOver(id=request.id, status=int(Status.ENDING), count=count, token=current.token)
    return StillGranted(
        id=request.id, status=int(status), count=count, token=current.token, rev=current.rev
    )


def held(
    request: AnyAcquire, count: int, owner: str, token: int, since_us: int, resource: str = ""
) -> Held:
    """Return the refusal of an acquire. An empty `resource` is its first name."""
    if type(request) is Acquire:
        return Held(id=request.id, count=count, owner=owner, token=token, since_wall_us=since_us)
    return ClaimHeld(
        id=request.id,
        count=count,
        owner=owner,
        token=token,
        since_wall_us=since_us,
        resource=resource or request.resource,
    )


def _content(asked: AnyAcquire | Grant | Waiter | Content) -> Content:
    """Return what was asked for. One exclusive claim is the same in either kind of request."""
    if isinstance(asked, Content):
        return asked
    terms = asked.resource, asked.owner, asked.ttl_ms, asked.wait_ms, asked.metadata
    return Content(*terms) if is_exclusive(asked.claims) else ClaimContent(*terms, asked.claims)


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
            granting.withdraw(state, session, request.slot, Status.CANCELLED, context.applied)
            withdrawn = WAITER if cancelled else NOTHING
        elif isinstance(cancelled, Grant):
            withdrawn, token = cancel_grant(state, cancelled.resource, cancelled.token, context)
        content = _content(cancelled) if cancelled else None
        state.sessions.record(session, request.slot, outcome(request.n, Status.CANCELLED, content))
    return Cancelled(id=request.id, count=session.event_count, withdrawn=withdrawn, token=token)


def cancel_grant(state: State, resource: str, token: int, context: Context) -> tuple[int, int]:
    """End a grant if it still exists. Return what was withdrawn, and its token."""
    grant = state.lookup(resource, token)
    if grant is None or grant.token != token:
        return NOTHING, 0
    granting.revoke(state, grant, Transition.CANCELLED, context.applied)
    return GRANT, token


def _cancel_over_limit(state: State, request: Cancel, session: Session) -> Answer | None:
    """Answer a cancel for which no new slot may be recorded."""
    if state.version < SIZE_SINCE:
        return None
    if request.slot >= min(state.settings.slots_max, session.slots_max):
        # The acquire could be delayed until `slots_max` is raised, and be granted after its client
        # was told CANCELLED. So the slot stays closed to this session.
        session.slots_max = min(session.slots_max, request.slot)
        return Cancelled(id=request.id, count=session.event_count, withdrawn=NOTHING, token=0)
    return no_room_to_cancel(state, request.id)


def no_room_to_cancel(state: State, request_id: int) -> Answer | None:
    """Return the answer to the cancel of an unknown acquire, if the table cannot record it."""
    limit = state.size_limit
    if limit and state.size >= limit + limit // CANCEL_RESERVE:
        return Overloaded(id=request_id, retry_after_ms=CANCEL_RETRY_MS, reason=TABLE_SIZE)
    return None


def wait_timeout(state: State, request: WaitTimeout, context: Context) -> Answer:
    """End a wait, unless it was granted or cancelled meanwhile (R5)."""
    waiter = state.waiting(request.session, request.slot, request.n)
    if waiter is not None and (session := state.sessions.live(waiter.session)):
        _end_wait(state, session, waiter, Status.TIMEOUT, context.applied)
        count = session.count_event()
        event = TimeoutEvent(session=waiter.session, count=count, slot=waiter.slot, n=waiter.n)
        context.applied.events.append(event)
    return Answer(id=0)


def end_deadlock(state: State, request: EndDeadlock, context: Context) -> Answer:
    """End the first wait of a cycle, if every edge of it still holds (P6)."""
    cycle, first = deadlocks.confirm(state, request.cycle), request.cycle[0]
    if cycle and (session := state.sessions.live(first.session)):
        waiter, applied = session.waiter(first.slot), context.applied
        for claim in waiter.claims:
            key = waiter.session, waiter.slot, waiter.n
            applied.note(Effect.DEADLOCK, claim.resource, waiter.owner, *key, cycle)
        _end_wait(state, session, waiter, Status.DEADLOCK, applied, cycle)
        count = session.count_event()
        applied.events.append(
            DeadlockEvent(
                session=waiter.session, count=count, slot=waiter.slot, n=waiter.n, cycle=cycle
            )
        )
    return Answer(id=0)


def _end_wait(
    state: State,
    session: Session,
    waiter: Waiter,
    status: Status,
    applied: Applied,
    detail: tuple[Wait, ...] = (),
) -> None:
    granting.withdraw(state, session, waiter.slot, status, applied)
    state.sessions.record(session, waiter.slot, outcome(waiter.n, status, waiter, detail))
