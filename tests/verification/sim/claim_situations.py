"""Detects rare situations of shared locks, semaphores, several names and deadlocks."""

from collections.abc import Iterator

from raftlock.locks import Applied
from raftlock_wire.answers import GrantedEvent, OfferedEvent
from raftlock_wire.requests import EndDeadlock, Request
from tests.verification.checks.claims import Asked, Holdings


def of_grant(holdings: Holdings, token: int) -> Iterator[str]:
    """Yield the situations of a grant that has just been recorded."""
    asked = holdings.grants[token]
    if len(asked.claims) > 1:
        yield "several names are granted together"
    for resource, own in asked.claims.items():
        claims = [holdings.grants[held].claims[resource] for held in holdings.holders(resource)]
        limits = {claim.limit for claim in claims}
        if len(claims) > 1 and limits == {0}:
            yield "readers share a name"
        if len(claims) > 1 and sum(claim.weight for claim in claims) == own.limit:
            yield "a semaphore is filled"
        if len(limits - {0}) > 1:
            yield "the holders of a name state different limits"


def of_waiter(holdings: Holdings, asked: Asked) -> Iterator[str]:
    """Yield why an acquire has to wait."""
    misfits = [c for c in asked.claims.values() if not holdings.fits(c, holdings.grants)]
    if not misfits:
        yield "a claim that fits waits behind one that does not"
    for claim in misfits:
        held = [holdings.grants[t].claims[claim.resource] for t in holdings.holders(claim.resource)]
        if claim.weight + sum(other.weight for other in held) <= claim.limit:
            yield "a claim fits its own limit but not a holder's"


def in_effects(request: Request, added: Applied) -> Iterator[str]:
    """Yield the situations in what one command did."""
    served = [event for event in added.events if isinstance(event, OfferedEvent)]
    tokens = {event.token for event in served}
    if any(isinstance(event, GrantedEvent) for event in served):
        yield "a short wait ends in a grant"
    if len(served) > 1:
        yield "one command serves several waiters"
    if any(len(grant.claims) > 1 for _, grant in added.transitions if grant.token in tokens):
        yield "a waiter for several names is served"
    if served and len(served) == len(added.transitions) < len(added.dequeued):
        yield "a waiter leaves and those behind it are served"
    if isinstance(request, EndDeadlock):
        yield from _of_deadlock(request, is_ended=bool(added.dequeued))


def _of_deadlock(request: EndDeadlock, *, is_ended: bool) -> Iterator[str]:
    if not is_ended:
        yield "a deadlock is gone before its command is applied"
        return
    yield {
        1: "a waiter waits for its own grant",
        2: "a deadlock of two waiters is ended",
    }.get(len(request.cycle), "a deadlock of three or more waiters is ended")
    if not all(edge.token for edge in request.cycle):
        yield "a deadlock runs through a queue"
