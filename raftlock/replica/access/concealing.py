"""Hides a lock from a client that may not read it, by giving the answers of a free name.

A holder's requests need no rule, so that it can finish after its rights were withdrawn. Their
refusals would name the current token (NOT_HELD), confirm a guessed one (FORBIDDEN), or say who
forced a grant out. The cycle of a deadlock names other clients' locks. Only the node that serves the
connection knows its rights, so that node rewrites the answers and events, whoever leads.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from raftlock.locks.operations import OPERATIONS, Permission
from raftlock.replica.access.authorization import Rights, names_only
from raftlock_wire.answers import (
    Answer,
    Deadlocked,
    DeadlockEvent,
    Forbidden,
    ForcedEvent,
    LeaseAnswer,
    LeaseEnding,
    LeaseForbidden,
    LeaseNotHeld,
    LeaseState,
    LockEvent,
    NotHeld,
    Renewed,
)
from raftlock_wire.cycles import HIDDEN, Wait
from raftlock_wire.requests import Request
from raftlock_wire.status import Status


def ids_to_conceal(requests: Iterable[Request], rights: Rights) -> list[int]:
    """Return the ids of the holder's requests that name a lock which the client may not read."""
    if rights.reads_all:
        return []
    return [
        request.id
        for request in requests
        if OPERATIONS[type(request)].permission is Permission.HOLDER
        and not names_only(request, rights.read)
    ]


def conceal(answer: Answer) -> Answer:
    """Return an answer without what it says about other clients' grants."""
    match answer:
        case NotHeld(final=True) | Forbidden(status=Status.FORBIDDEN, final=True):
            return NotHeld(id=answer.id, token=0)
        case Renewed():
            items = [_conceal_item(item) for item in answer.items]
            return Renewed(id=answer.id, final=answer.final, items=items)
    return answer


def _conceal_item(item: LeaseAnswer) -> LeaseAnswer:
    if isinstance(item, (LeaseNotHeld, LeaseForbidden)):
        return LeaseNotHeld(token=0)
    if isinstance(item, LeaseEnding):
        return LeaseState(
            status=item.status,
            count=item.count,
            rev=item.rev,
            ttl_ms=item.ttl_ms,
            expires_in_ms=item.expires_in_ms,
        )
    return item


def conceal_cycle(answer: Deadlocked, rights: Rights) -> Deadlocked:
    """Return the answer without the steps whose locks the client may not read."""
    return replace(answer, cycle=_readable(answer.cycle, rights))


def conceal_event(event: object, rights: Rights) -> object:
    """Return an event without what it says about locks that the client may not read."""
    if isinstance(event, DeadlockEvent):
        return replace(event, cycle=_readable(event.cycle, rights))
    if isinstance(event, ForcedEvent) and not event.resource.startswith(rights.read):
        return LockEvent(
            code=event.code,
            session=event.session,
            count=event.count,
            resource=event.resource,
            token=event.token,
        )
    return event


def _readable(cycle: Sequence[Wait], rights: Rights) -> list[Wait]:
    # Steps that a follower relays are plain arrays.
    steps = [Wait._make(step[: len(HIDDEN)]) for step in cycle]
    return [step if step.resource.startswith(rights.read) else HIDDEN for step in steps]
