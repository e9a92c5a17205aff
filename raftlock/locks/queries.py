"""What the table answers about leases without changing: renewals, checks and TTLs."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from itertools import batched, compress

from msgspec.structs import asdict

from raftlock.locks.model import Grant
from raftlock.locks.state import State
from raftlock.locks.store.encoding import Stored, decode_all
from raftlock.locks.store.grants import SLICE_LEASES
from raftlock_wire.answers import (
    Answer,
    Checked,
    ForcedOut,
    LeaseAnswer,
    LeaseEnding,
    LeaseForcedOut,
    LeaseNotHeld,
    LeaseState,
    NotHeld,
)
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import Check, LeaseRequest
from raftlock_wire.status import Status


class RenewalClass(Enum):
    """How a renewal is handled."""

    NOT_HELD = auto()
    ENDING = auto()
    OFFER = auto()
    """Logged: it takes up the offer (L10)."""
    LOGGED = auto()
    """Logged, because the lease is long (L6)."""
    SESSION = auto()
    """Answered OK, without any effect (L9)."""
    OWN = auto()
    """Not logged: it moves the leader's deadline (L4)."""


@dataclass(frozen=True, slots=True, eq=False)
class Terms:
    """What a renewal must know of a lease. Leases share one, so it is compared by identity."""

    rev: int
    ttl_ms: int
    principal: str


type OwnLease = tuple[str, Terms]
"""The resource and the terms of a lease of the class OWN."""


def renewal_class(state: State, grant: Grant | None, token: int) -> RenewalClass:
    """Return how a renewal of a token is handled, given what `lookup` found for it."""
    if grant is None or grant.token != token:
        return RenewalClass.NOT_HELD
    if grant.state is GrantState.ENDING:
        return RenewalClass.ENDING
    if grant.offer:
        return RenewalClass.OFFER
    if not grant.ttl_ms:
        return RenewalClass.SESSION
    return RenewalClass.LOGGED if state.grants.is_logged(grant) else RenewalClass.OWN


def own_leases(state: State, asked: Iterable[tuple[str, int]]) -> dict[int, OwnLease]:
    """Return by token those of these (resource, token) that are of the class OWN."""
    shared, own = cache(Terms), RenewalClass.OWN
    return {
        token: (resource, shared(grant.rev, grant.ttl_ms, grant.principal))
        for resource, token in asked
        if (grant := state.grants.get(resource, token))
        and renewal_class(state, grant, token) is own
    }


def own_grants(
    state: State, asked: Sequence[tuple[str, int]], stored: Sequence[Stored | None]
) -> list[Grant | None]:
    """Return the grant of each (resource, token) of the class OWN that has a stored form, and otherwise None."""
    names = compress([resource for resource, _ in asked], stored)
    grants, own = iter(decode_all(names, list(filter(None, stored)))), RenewalClass.OWN
    return [
        grant if one and renewal_class(state, grant := next(grants), token) is own else None
        for (_, token), one in zip(asked, stored, strict=True)
    ]


def renewal_answer(state: State, grant: Grant | None, resource: str, token: int) -> LeaseAnswer:
    """Return the answer to a renewal of a token, given what `lookup` found for it."""
    if grant is None or grant.token != token:
        current, forcing = grant.token if grant else 0, state.forcings.get(resource, token)
        return (
            LeaseForcedOut(token=current, forcing=forcing)
            if forcing
            else LeaseNotHeld(token=current)
        )
    session = state.session(grant.session) if grant.detached or not grant.ttl_ms else None
    is_ending = grant.state is GrantState.ENDING
    answer = LeaseState(
        status=int(Status.ENDING if is_ending else Status.OK),
        count=session.event_count if session else None,
        rev=grant.rev,
        ttl_ms=grant.ttl_ms,
    )
    if is_ending and (forcing := state.forcings.get(resource, token)):
        return LeaseEnding(**asdict(answer), forcing=forcing)
    return answer


def not_held(state: State, request: LeaseRequest, oldest: Grant | None) -> NotHeld:
    """Return the answer for a token that is not current, given the resource's oldest holder."""
    token = oldest.token if oldest else 0
    if forcing := state.forcings.get(request.resource, request.token):
        return ForcedOut(id=request.id, token=token, forcing=forcing)
    return NotHeld(id=request.id, token=token)


def check(state: State, request: Check) -> Answer:
    """Return whether a token is that of a current grant."""
    grant = state.lookup(request.resource, request.token)
    if grant is None or grant.token != request.token:
        return not_held(state, request, grant)
    status = Status.OFFERED if grant.offer else Status.OK
    return Checked(id=request.id, status=int(status), rev=grant.rev)


def ttl_slices(state: State) -> Iterator[list[int]]:
    """Yield the TTLs of all sessions, locks and leases, a few at a time.

    The state may change in between. One that exists throughout is not missed.
    """
    for sessions in batched(state.sessions, SLICE_LEASES, strict=False):
        yield [0 if session.ended else session.ttl_ms for session in sessions]
    for grants in state.grants.slices():
        yield [grant.ttl_ms for grant in grants]
