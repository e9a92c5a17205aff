"""Commands that name a grant by its resource and token."""

from msgspec.structs import replace

from raftlock.locks import granting, queries
from raftlock.locks.context import Applied, Context
from raftlock.locks.model import Grant
from raftlock.locks.state import State
from raftlock.locks.versions import LOST_ON_RELEASE_SINCE
from raftlock_wire import limits
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Forbidden,
    Forced,
    LeaseAnswer,
    LeaseTerms,
    LockEvent,
    NotHeld,
    Released,
)
from raftlock_wire.messages import Event, GrantState
from raftlock_wire.requests import ChangeTtl, ExpireLock, ForceRelease, LoggedRenew, Release
from raftlock_wire.status import Status

ANOTHER_PRINCIPAL = "the lock is another principal's"


def release(state: State, request: Release, context: Context) -> Answer:
    """Free a resource, and offer it to the next waiter. Repeating it is harmless."""
    grant = state.lookup(request.resource)
    if grant is None or grant.token != request.token:
        return NotHeld(id=request.id, token=grant.token if grant else 0)
    if grant.principal != context.principal:
        return Forbidden(id=request.id, why=ANOTHER_PRINCIPAL)
    granting.remove(state, grant, context.applied, limits.STEPS_PER_COMMAND_MAX)
    context.applied.owners.append(grant.owner)
    # A lock that lives with its session is not renewed, so only an event can tell its holder that
    # another connection has released it (L9).
    is_foreign = not grant.ttl_ms and grant.address != context.address
    if is_foreign and state.version >= LOST_ON_RELEASE_SINCE:
        _tell_session(state, grant, Event.LOST, context.applied)
    return Released(id=request.id)


def change_ttl(state: State, request: ChangeTtl, context: Context) -> Answer:
    """Restart a lease with another TTL, if its rev is the one that the client knows."""
    grant = state.lookup(request.resource)
    if grant is None or grant.token != request.token:
        return NotHeld(id=request.id, token=grant.token if grant else 0)
    if grant.principal != context.principal:
        return Forbidden(id=request.id, why=ANOTHER_PRINCIPAL)
    if grant.state is GrantState.ENDING:
        return Answer(id=request.id, status=int(Status.ENDING))
    if not grant.ttl_ms:
        problem = "the lock lives in its session and has no ttl of its own"
        return BadRequest(id=request.id, field="ttl_ms", problem=problem)
    if grant.offer:
        problem = "the offer is not taken up: renew it first"
        return BadRequest(id=request.id, field="token", problem=problem)
    if grant.rev != request.rev:
        return LeaseTerms(
            id=request.id, status=int(Status.HELD), rev=grant.rev, ttl_ms=grant.ttl_ms
        )
    changed = _restart(state, grant, request.ttl_ms, context.applied)
    return LeaseTerms(id=request.id, rev=changed.rev, ttl_ms=changed.ttl_ms)


def logged_renew(state: State, request: LoggedRenew, context: Context) -> LeaseAnswer:
    """Take up an offer (L10), or renew a long lease (L6)."""
    grant = state.lookup(request.resource)
    if grant is not None and grant.token == request.token and grant.state is not GrantState.ENDING:
        grant = _restart(state, grant, grant.ttl_ms, context.applied)
    return queries.renewal_answer(state, grant, request.token)


def _restart(state: State, grant: Grant, ttl_ms: int, applied: Applied) -> Grant:
    """Let a lease count from this entry, under a new rev (L1)."""
    restarted = replace(
        grant,
        rev=state.applied_index,
        stamp_us=state.stamp_us,
        ttl_ms=ttl_ms,
        state=GrantState.HELD,
        offer=False,
    )
    state.grants.update(grant, restarted)
    applied.updated_grants.append(restarted)
    applied.owners.append(grant.owner)
    return restarted


def expire_lock(state: State, request: ExpireLock, context: Context) -> Answer:
    """End a lease, if its token and rev are still those that the leader found due (L2)."""
    grant = state.lookup(request.resource)
    if grant is not None and grant.token == request.token and grant.rev == request.rev:
        granting.revoke(state, grant, context.applied)
        if grant.offer or grant.detached:
            _tell_session(state, grant, Event.LOST, context.applied)
    return Answer(id=0)


def force_release(state: State, request: ForceRelease, context: Context) -> Answer:
    """End a grant for an administrator: at once, or by refusing renewals until it expires."""
    grant = state.lookup(request.resource)
    if grant is None or grant.token != request.token:
        return NotHeld(id=request.id, token=grant.token if grant else 0)
    context.applied.owners.append(grant.owner)
    if request.now:
        granting.revoke(state, grant, context.applied)
        _tell_session(state, grant, Event.LOST, context.applied)
    elif grant.state is not GrantState.ENDING:
        _let_expire(state, grant, context.applied)
    return Forced(id=request.id, now=request.now)


def _let_expire(state: State, grant: Grant, applied: Applied) -> None:
    ending = replace(grant, state=GrantState.ENDING)
    if not grant.ttl_ms and not grant.offer and (session := state.sessions.live(grant.session)):
        # It would last as long as its session. It gets a lease of its own, which nothing renews (L9).
        ending = replace(ending, ttl_ms=session.ttl_ms, detached=True)
        session.detached[grant.token] = session.locks.pop(grant.token)
        _tell_session(state, grant, Event.CUT, applied)
    state.grants.update(grant, ending)
    applied.updated_grants.append(ending)


def _tell_session(state: State, grant: Grant, event: Event, applied: Applied) -> None:
    if session := state.sessions.live(grant.session):
        applied.events.append(
            LockEvent(
                code=int(event),
                session=grant.session,
                count=session.count_event(),
                resource=grant.resource,
                token=grant.token,
            )
        )
