"""Who gets a resource, and when: every grant begins and ends here.

A command does a bounded amount of work, since all nodes apply an entry in one go. One step is one
grant or waiter removed. What a command leaves undone, the leader continues with sweeps.
"""

from raftlock.locks.context import Applied
from raftlock.locks.model import Grant, Outcome, Waiter
from raftlock.locks.state import State
from raftlock.locks.store.session import Session
from raftlock.locks.store.size import SLOT_SIZE
from raftlock_wire import limits
from raftlock_wire.answers import OfferedEvent
from raftlock_wire.effects import Effect
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import Acquire
from raftlock_wire.status import Status

_AT_ONCE = GrantState.HELD, Status.OK
_FROM_QUEUE = GrantState.OFFERED, Status.OFFERED


def can_grant(state: State, resource: str, holder: Grant | None) -> bool:
    """Return whether a new acquire is granted: nobody holds the resource, and nobody waits."""
    return holder is None and resource not in state.queues.by_resource


def issue(
    state: State, session: Session, asked: Acquire | Waiter, principal: str, address: str
) -> Grant:
    """Grant a free resource under the next fencing token. A waiter gets an offer (L10)."""
    offer = type(asked) is Waiter
    grant_state, status = _FROM_QUEUE if offer else _AT_ONCE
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
    slot_size = SLOT_SIZE + state.grants.add(grant)
    state.sessions.record(session, asked.slot, Outcome(asked.n, status, grant, (), slot_size))
    if not grant.ttl_ms:
        session.locks[grant.token] = grant.resource
    return grant


def remove(state: State, grant: Grant, applied: Applied, steps: int) -> int:
    """End a grant, and offer its resource to the next waiter. Return the steps that are left."""
    state.grants.remove(grant)
    applied.ended.append(grant.token)
    if (grant.detached or not grant.ttl_ms) and (owner := state.sessions.to_change(grant.session)):
        owner.locks.pop(grant.token, None)
        owner.detached.pop(grant.token, None)
    if grant.resource in state.queues.by_resource:
        return hand_over(state, grant.resource, applied, steps - 1)
    return steps - 1


def revoke(state: State, grant: Grant, applied: Applied, steps: int | None = None) -> int:
    """Remove a grant that its holder has not released, and tell the audit."""
    applied.note(Effect.ENDED, grant.resource, grant.token, grant.owner, grant.session)
    return remove(state, grant, applied, steps or limits.STEPS_PER_COMMAND_MAX)


def hand_over(state: State, resource: str, applied: Applied, steps: int) -> int:
    """Offer a free resource to its oldest live waiter. Return the steps that are left."""
    queues = state.queues
    while resource in queues.by_resource:
        if steps <= 0:
            # New acquires queue behind the remaining waiters until a sweep has got through them.
            queues.pending_handoff[resource] = None
            break
        steps -= 1
        waiter = queues.pop(resource)
        session = state.sessions.to_change(waiter.session)
        assert session is not None, "a session is kept as long as it has waiters"
        del session.waiting[waiter.slot]
        applied.dequeued.append((waiter.session, waiter.slot, waiter.n))
        if session.ended:
            _note_dequeued(waiter, applied)
            continue
        queues.pending_handoff.pop(resource, None)
        _offer(state, session, waiter, applied)
        break
    return steps


def _offer(state: State, session: Session, waiter: Waiter, applied: Applied) -> None:
    grant = issue(state, session, waiter, waiter.principal, waiter.address)
    applied.updated_grants.append(grant)
    applied.events.append(
        OfferedEvent(
            session=grant.session,
            count=session.count_event(),
            slot=grant.slot,
            n=grant.n,
            resource=grant.resource,
            token=grant.token,
            rev=grant.rev,
        )
    )
    applied.note(
        Effect.OFFERED, grant.resource, grant.token, grant.owner, grant.session, grant.slot, grant.n
    )


def withdraw(state: State, session: Session, slot: int, applied: Applied) -> None:
    """Take the acquire of a slot that is waiting out of its queue."""
    waiter = session.waiter(slot)
    del session.waiting[slot]
    state.queues.remove(waiter)
    applied.dequeued.append((waiter.session, slot, waiter.n))
    _note_dequeued(waiter, applied)


def _note_dequeued(waiter: Waiter, applied: Applied) -> None:
    applied.note(
        Effect.UNQUEUED, waiter.resource, waiter.owner, waiter.session, waiter.slot, waiter.n
    )
