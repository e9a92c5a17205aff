"""Hides a lock from a client that may not read it, by giving the answers of a free name.

RELEASE, RENEW and CHANGE_TTL need no rule, so that a holder can finish after its rights were
withdrawn. Their refusals would name the current token (NOT_HELD) or confirm a guessed one
(FORBIDDEN). Only the node that serves the connection knows its rights, so that node rewrites the
answers, whoever leads.
"""

from collections.abc import Iterable

from raftlock.locks.operations import OPERATIONS, Permission
from raftlock.replica.admission.authorization import Rights, names_only
from raftlock_wire.answers import (
    Answer,
    Forbidden,
    LeaseForbidden,
    LeaseNotHeld,
    NotHeld,
    Renewed,
)
from raftlock_wire.requests import Request
from raftlock_wire.status import Status


def ids_to_conceal(requests: Iterable[Request], rights: Rights) -> list[int]:
    """Return the ids of the holder's requests that name a lock which the client may not read."""
    if "" in rights.read:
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
            items = [
                LeaseNotHeld(token=0) if isinstance(item, (LeaseNotHeld, LeaseForbidden)) else item
                for item in answer.items
            ]
            return Renewed(id=answer.id, final=answer.final, items=items)
    return answer
