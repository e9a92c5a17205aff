"""Who gets a resource, and when: every grant begins and ends here (rules P1 to P4).

A command does a bounded amount of work, since all nodes apply an entry in one go. One step is one
claim of a grant or waiter that is removed. An entry's steps are bounded too. What a command leaves
undone, the leader continues with sweeps.
"""

from collections import deque
from collections.abc import Iterable
from functools import partial
from itertools import islice

from msgspec.structs import astuple

from raftlock.locks.context import Applied
from raftlock.locks.model import ClaimGrant, Grant, Outcome, Waiter, is_exclusive
from raftlock.locks.state import State
from raftlock.locks.store.holders import Load
from raftlock.locks.store.session import Session
from raftlock.locks.store.size import REMEMBERED_SIZE, SLOT_SIZE, claims_size
from raftlock.locks.versions import ENTRY_STEPS_SINCE, SHORT_WAITS_SINCE
from raftlock_wire import limits
from raftlock_wire.answers import GrantedEvent, OfferedEvent
from raftlock_wire.effects import Effect
from raftlock_wire.messages import GrantState, Transition
from raftlock_wire.requests import Acquire, AnyAcquire, Claim
from raftlock_wire.status import Status

_HELD = GrantState.HELD, Status.OK
_OFFERED = GrantState.OFFERED, Status.OFFERED


def fits(claim: Claim, load: Load) -> bool:
    """Return whether the total weight stays within every limit that was stated (P1)."""
    total = load.weight + claim.weight
    return total <= load.limit and (total <= claim.limit or not claim.limit)


def can_grant(state: State, claims: tuple[Claim, ...]) -> bool:
    """Return whether a new acquire is granted: all its claims fit, and nobody waits for them (P2)."""
    for claim in claims:
        resource = claim.resource
        if resource in state.queues.by_resource or not fits(claim, state.grants.load(resource)):
            return False
    return True


def _is_next(state: State, waiter: Waiter) -> bool:
    """Return whether a waiter is granted: all its claims fit, and it is first in each queue (P2)."""
    for claim in waiter.claims:
        first = state.queues.by_resource[claim.resource].first
        is_first = first.session == waiter.session and first.slot == waiter.slot
        if not is_first or not fits(claim, state.grants.load(claim.resource)):
            return False
    return True


def issue(
    state: State,
    session: Session | None,
    asked: AnyAcquire | Waiter,
    principal: str,
    address: str,
    offer: bool = False,
) -> Grant:
    """Grant all claims under the next fencing token (P3), or only offer them (L10).

    The session's slot records the grant. A keyed acquire has none.
    """
    grant_state, status = _OFFERED if offer else _HELD
    state.token += 1
    grant = Grant(
        asked.resource,
        state.token,
        state.applied_index,
        grant_state,
        asked.owner,
        asked.session,
        asked.slot,
        asked.n,
        asked.ttl_ms,
        asked.wait_ms,
        asked.metadata,
        principal,
        address,
        state.wall_us,
        state.stamp_us,
        offer,
        False,
    )
    slot_size = SLOT_SIZE
    if type(asked) is not Acquire and not is_exclusive(asked.claims):
        grant = with_claims(grant, asked.claims)
        slot_size += claims_size(grant.claims, REMEMBERED_SIZE)
    slot_size += state.grants.add(grant)
    if session is None:
        return grant
    state.sessions.record(session, asked.slot, Outcome(asked.n, status, grant, (), slot_size))
    if not grant.ttl_ms:
        session.locks[grant.token] = grant.resource
    return grant


def with_claims(grant: Grant, claims: tuple[Claim, ...]) -> ClaimGrant:
    """Return a plain grant in the form that lists its claims."""
    return ClaimGrant(*astuple(grant) + (claims, 0))  # noqa: RUF005 (one tuple, for the type checker)


def may_step(state: State, applied: Applied, steps: int) -> bool:
    """Return whether a command that has so many steps left may take one in its entry."""
    return steps > 0 and not _is_spent(state, applied)


def _is_spent(state: State, applied: Applied) -> bool:
    return applied.steps >= limits.STEPS_PER_ENTRY_MAX and state.version >= ENTRY_STEPS_SINCE


def remove(state: State, grant: Grant, cause: Transition, applied: Applied, steps: int) -> int:
    """End a grant, and serve the queues of its resources. Return the steps that are left."""
    state.grants.remove(grant)
    applied.ended.append(grant.token)
    applied.transitions.append((cause, grant))
    applied.holds[cause].append(grant.granted_wall_us)
    if (grant.detached or not grant.ttl_ms) and (owner := state.sessions.to_change(grant.session)):
        owner.locks.pop(grant.token, None)
        owner.detached.pop(grant.token, None)
    if type(grant) is Grant and grant.resource not in state.queues.by_resource:
        applied.steps += 1
        return steps - 1
    applied.steps += len(grant.claims)
    return _left(state, grant.claims, applied, steps - len(grant.claims))


def revoke(
    state: State, grant: Grant, cause: Transition, applied: Applied, steps: int | None = None
) -> int:
    """Remove a grant that its holder has not released, and tell the audit."""
    _note_grant(Effect.ENDED, grant, applied)
    return remove(state, grant, cause, applied, steps or limits.STEPS_PER_COMMAND_MAX)


def withdraw(
    state: State,
    session: Session,
    slot: int,
    outcome: Status,
    applied: Applied,
    steps: int | None = None,
) -> int:
    """Take a slot's waiter out of its queues, and serve them. Return the steps that are left."""
    waiter = session.waiter(slot)
    _dequeue(state, session, waiter, applied)
    _note_dequeued(waiter, outcome, applied)
    steps = (steps or limits.STEPS_PER_COMMAND_MAX) - len(waiter.claims)
    return _left(state, waiter.claims, applied, steps)


def clear_ended(state: State, claims: tuple[Claim, ...], applied: Applied) -> None:
    """Remove what ended sessions have left on these resources, as far as one command can."""
    steps = limits.STEPS_PER_COMMAND_MAX
    for claim in claims:
        if not state.has_orphans(claim.resource):
            continue
        if _is_spent(state, applied):
            return
        oldest = list(oldest_holders(state, claim.resource))
        orphans = list(filter(state.is_orphan, oldest))
        # The orphans may all be further back, and then each acquire would search in vain.
        applied.steps += len(oldest) - len(orphans)
        for grant in orphans:
            if not may_step(state, applied, steps):
                return
            steps = revoke(state, grant, Transition.SESSION_ENDED, applied, steps)
    _left(state, claims, applied, steps)


def oldest_holders(state: State, resource: str) -> Iterable[Grant]:
    """Return as many holders of a resource as a command may look at, orphans included."""
    return islice(state.grants.holders(resource), limits.STEPS_PER_COMMAND_MAX)


def _left(state: State, claims: tuple[Claim, ...], applied: Applied, steps: int) -> int:
    """Serve the queues that a grant or a waiter has left (P4), unless a sweep is going to."""
    waiting, pending = state.queues.by_resource, state.queues.pending_handoff
    names = [c.resource for c in claims if c.resource in waiting and c.resource not in pending]
    return hand_over(state, names, applied, steps) if names else steps


def hand_over(state: State, resources: Iterable[str], applied: Applied, steps: int) -> int:
    """Serve the waiters at the front of these queues while they fit. Return the steps left."""
    queues, unserved = state.queues, deque(resources)
    while unserved:
        resource = unserved.popleft()
        waiter = _next_to_leave(state, resource)
        if waiter is None:
            queues.pending_handoff.pop(resource, None)
        elif not may_step(state, applied, steps):
            # New acquires queue behind the remaining waiters until a sweep has got through them.
            queues.pending_handoff[resource] = None
        else:
            session = state.sessions.to_change(waiter.session)
            assert session is not None, "a session is kept as long as it has waiters"
            _dequeue(state, session, waiter, applied)
            if session.ended:
                _note_dequeued(waiter, Status.SESSION_EXPIRED, applied)
            else:
                _serve(state, session, waiter, applied)
            # Its leaving may unblock the next waiter in each of its queues.
            names = [claim.resource for claim in waiter.claims]
            unserved += names
            steps -= len(names)
    return steps


def _next_to_leave(state: State, resource: str) -> Waiter | None:
    """Return the first waiter of a resource, if it is served or its session has ended."""
    queue = state.queues.by_resource.get(resource)
    if queue is None or (load := state.grants.load(resource)).weight >= load.limit:
        return None
    waiter = state.waiter(queue.first)
    return waiter if waiter.session in state.sessions.ending or _is_next(state, waiter) else None


def _dequeue(state: State, session: Session, waiter: Waiter, applied: Applied) -> None:
    del session.waiting[waiter.slot]
    state.queues.remove(waiter)
    applied.steps += len(waiter.claims)
    applied.dequeued.append((waiter.session, waiter.slot, waiter.n))


def _waited_briefly(state: State, session: Session, waiter: Waiter) -> bool:
    """Return whether a waiter is as likely to be alive as a client that is granted at once (L10).

    A step of the wall clock can only choose the wrong one of two safe outcomes.
    """
    ttl_us = (waiter.ttl_ms or session.ttl_ms) * 1_000
    short_us = min(limits.SHORT_WAIT_MS_MAX * 1_000, ttl_us // 3)
    return state.version >= SHORT_WAITS_SINCE and state.wall_us - waiter.wall_us <= short_us


def _serve(state: State, session: Session, waiter: Waiter, applied: Applied) -> None:
    """End a short wait in a grant, and a long one in an offer, since that waiter may have died."""
    held = _waited_briefly(state, session, waiter)
    grant = issue(state, session, waiter, waiter.principal, waiter.address, offer=not held)
    applied.updated_grants.append(grant)
    applied.waits[Status.OK].append(waiter.wall_us)
    applied.transitions.append((Transition.GRANTED if held else Transition.OFFERED, grant))
    event = partial(GrantedEvent, held=True) if held else OfferedEvent
    applied.events.append(
        event(
            session=grant.session,
            count=session.count_event(),
            slot=grant.slot,
            n=grant.n,
            resource=grant.resource,
            token=grant.token,
            rev=grant.rev,
        )
    )
    _note_grant(Effect.GRANTED if held else Effect.OFFERED, grant, applied, grant.slot, grant.n)


def _note_grant(effect: Effect, grant: Grant, applied: Applied, *key: int) -> None:
    for claim in grant.claims:
        terms = () if claim.limit == 1 else (claim.weight, claim.limit)
        applied.note(effect, claim.resource, grant.token, grant.owner, grant.session, *key, *terms)


def _note_dequeued(waiter: Waiter, outcome: Status, applied: Applied) -> None:
    applied.waits[outcome].append(waiter.wall_us)
    key = waiter.session, waiter.slot, waiter.n
    for claim in waiter.claims:
        applied.note(Effect.UNQUEUED, claim.resource, waiter.owner, *key)
