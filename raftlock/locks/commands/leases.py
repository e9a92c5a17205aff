"""Commands that name a grant by its token and any of its resources (P3)."""

from msgspec.structs import asdict, replace

from raftlock.locks import granting, queries
from raftlock.locks.commands.acquire import TABLE_SIZE
from raftlock.locks.commands.keys import end_lease
from raftlock.locks.context import Applied, Context
from raftlock.locks.model import ClaimGrant, Grant, KeyLease, is_exclusive
from raftlock.locks.state import State
from raftlock.locks.store.grants import grant_size
from raftlock.locks.versions import BOTH_FORCINGS_SINCE, CLAIMS_SINCE, LOST_ON_RELEASE_SINCE
from raftlock_wire import limits
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Forbidden,
    Forced,
    ForcedEvent,
    Forcing,
    LeaseAnswer,
    LeaseTerms,
    LockEvent,
    MetadataSerial,
    QuotaExceeded,
    Released,
)
from raftlock_wire.effects import Effect
from raftlock_wire.messages import Event, GrantState, Transition
from raftlock_wire.requests import (
    ChangeMetadata,
    ChangeTtl,
    ExpireLock,
    ForceRelease,
    LeaseRequest,
    LoggedRenew,
    Release,
)
from raftlock_wire.status import Status

ANOTHER_PRINCIPAL = "the lock is another principal's"
_RELEASED = Transition.RELEASED


def release(state: State, request: Release, context: Context) -> Answer:
    """End a grant, and offer its resources to the next waiters. Repeating it is harmless."""
    grant = state.lookup(request.resource, request.token)
    if grant is None or grant.token != request.token:
        return queries.not_held(state, request, grant)
    if grant.principal != context.principal:
        return Forbidden(id=request.id, why=ANOTHER_PRINCIPAL)
    granting.remove(state, grant, _RELEASED, context.applied, limits.STEPS_PER_COMMAND_MAX)
    audit_grant(grant, context.applied)
    # A lock that lives with its session is not renewed, so only an event can tell its holder that
    # another connection has released it (L9).
    is_foreign = not grant.ttl_ms and grant.address != context.address
    if is_foreign and state.version >= LOST_ON_RELEASE_SINCE:
        _tell_session(state, grant, Event.LOST, context.applied)
    return Released(id=request.id)


def audit_grant(grant: Grant, applied: Applied) -> None:
    """Tell the audit what a successful command does not say of its grant."""
    applied.owners.append(grant.owner)
    if type(grant) is ClaimGrant and not is_exclusive(grant.claims):
        applied.names += len(grant.claims)
        applied.note(Effect.CLAIMS, grant.claims)


def grant_to_change(state: State, request: LeaseRequest, context: Context) -> Grant | Answer:
    """Return the grant that a holder asks to change, or the refusal."""
    grant = state.lookup(request.resource, request.token)
    if grant is None or grant.token != request.token:
        return queries.not_held(state, request, grant)
    if grant.principal != context.principal:
        return Forbidden(id=request.id, why=ANOTHER_PRINCIPAL)
    if grant.state is GrantState.ENDING:
        return Answer(id=request.id, status=int(Status.ENDING))
    if type(request) is ChangeTtl and not grant.ttl_ms:
        problem = "the lock lives in its session and has no ttl of its own"
        return BadRequest(id=request.id, field="ttl_ms", problem=problem)
    if grant.offer:
        problem = "the offer is not taken up: renew it first"
        return BadRequest(id=request.id, field="token", problem=problem)
    return grant


def change_ttl(state: State, request: ChangeTtl, context: Context) -> Answer:
    """Restart a lease with another TTL, if its rev is the one that the client knows."""
    grant = grant_to_change(state, request, context)
    if isinstance(grant, Answer):
        return grant
    if grant.rev != request.rev:
        return LeaseTerms(
            id=request.id, status=int(Status.HELD), rev=grant.rev, ttl_ms=grant.ttl_ms
        )
    changed = _restart(state, grant, request.ttl_ms, context.applied)
    audit_grant(grant, context.applied)
    return LeaseTerms(id=request.id, rev=changed.rev, ttl_ms=changed.ttl_ms)


def change_metadata(state: State, request: ChangeMetadata, context: Context) -> Answer:
    """Replace a grant's metadata, unless a later change came first. The lease is not affected."""
    before = grant_to_change(state, request, context)
    if isinstance(before, Answer):
        return before
    grant = before if type(before) is ClaimGrant else granting.with_claims(before, before.claims)
    if request.serial > grant.serial:
        changed = replace(grant, metadata=request.metadata, serial=request.serial)
        if state.is_full and grant_size(changed) > grant_size(before):
            limit = state.size_limit
            return QuotaExceeded(id=request.id, final=False, quota=TABLE_SIZE, limit=limit)
        state.grants.update(before, changed)
        context.applied.transitions.append((Transition.METADATA_CHANGED, changed))
    elif (request.serial, request.metadata) != (grant.serial, grant.metadata):
        return MetadataSerial(id=request.id, status=int(Status.HELD), serial=grant.serial)
    audit_grant(grant, context.applied)
    return MetadataSerial(id=request.id, serial=request.serial)


def logged_renew(state: State, request: LoggedRenew, context: Context) -> LeaseAnswer:
    """Take up an offer (L10), or renew a long lease (L6)."""
    grant = state.lookup(request.resource, request.token)
    if grant is not None and grant.token == request.token and grant.state is not GrantState.ENDING:
        grant = _restart(state, grant, grant.ttl_ms, context.applied)
        audit_grant(grant, context.applied)
    return queries.renewal_answer(state, grant, request.resource, request.token)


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
    if grant.offer:
        applied.transitions.append((Transition.TAKEN_UP, restarted))
    return restarted


def expire_lock(state: State, request: ExpireLock, context: Context) -> Answer:
    """End a lease, if its token and rev are still those that the leader found due (L2)."""
    grant = state.lookup(request.resource, request.token)
    if grant is not None and grant.token == request.token and grant.rev == request.rev:
        if type(grant) is KeyLease:
            end_lease(state, grant, context.applied)
            return Answer(id=0)
        cause = Transition.FORCED if grant.state is GrantState.ENDING else Transition.EXPIRED
        granting.revoke(state, grant, cause, context.applied)
        if grant.offer or grant.detached:
            _tell_session(state, grant, Event.LOST, context.applied)
    return Answer(id=0)


def force_release(state: State, request: ForceRelease, context: Context) -> Answer:
    """End a grant for an administrator: at once, or by refusing renewals until it expires."""
    grant = state.lookup(request.resource, request.token)
    if grant is None or grant.token != request.token:
        return queries.not_held(state, request, grant)
    audit_grant(grant, context.applied)
    if state.version >= CLAIMS_SINCE and (request.now or grant.state is not GrantState.ENDING):
        forcing = Forcing(
            token=grant.token,
            owner=grant.owner,
            principal=context.principal,
            address=context.address,
            reason=request.reason,
            wall_us=state.wall_us,
        )
        names = [claim.resource for claim in grant.claims]
        state.forcings.add(names, forcing, replaces=state.version < BOTH_FORCINGS_SINCE)
    if request.now:
        granting.revoke(state, grant, Transition.FORCED, context.applied)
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
    applied.transitions.append((Transition.ENDING, ending))


def _tell_session(state: State, grant: Grant, event: Event, applied: Applied) -> None:
    if session := state.sessions.live(grant.session):
        told = LockEvent(
            code=int(event),
            session=grant.session,
            count=session.count_event(),
            resource=grant.resource,
            token=grant.token,
        )
        forcing = state.forcings.get(grant.resource, grant.token)
        applied.events.append(ForcedEvent(**asdict(told), forcing=forcing) if forcing else told)
