"""What the table answers without changing: renewals, checks, gets and lists."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache

from raftlock.locks.model import Grant, Waiter
from raftlock.locks.state import State
from raftlock.locks.store.index import owner_prefix
from raftlock.locks.store.session import Session
from raftlock.locks.store.token_index import TokenIndex
from raftlock_wire.answers import (
    Answer,
    Checked,
    LeaseAnswer,
    LeaseNotHeld,
    LeaseState,
    LockInfo,
    NotHeld,
)
from raftlock_wire.limits import RESOURCE_SIZE_MAX
from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.requests import Check
from raftlock_wire.status import Status

PAGE_STEPS_MAX = 4_000
"""Index entries that one page reads. If many are of ended locks, the page is short."""
FROM_THE_START = "!" * (RESOURCE_SIZE_MAX + 1)
"""The cursor of a list that has passed no name yet. An empty cursor would end the list."""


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
    """Return how a renewal of a token is handled, given the current grant of its resource."""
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
        if (grant := state.grants.get(resource)) and renewal_class(state, grant, token) is own
    }


def renewal_answer(state: State, grant: Grant | None, token: int) -> LeaseAnswer:
    """Return the answer to a renewal of a token, given the current grant of its resource."""
    if grant is None or grant.token != token:
        return LeaseNotHeld(token=grant.token if grant else 0)
    session = state.session(grant.session) if grant.detached or not grant.ttl_ms else None
    return LeaseState(
        status=int(Status.ENDING if grant.state is GrantState.ENDING else Status.OK),
        count=session.event_count if session else None,
        rev=grant.rev,
        ttl_ms=grant.ttl_ms,
    )


def check(state: State, request: Check) -> Answer:
    """Return whether a token is that of the current grant."""
    grant = state.lookup(request.resource)
    if grant is None or grant.token != request.token:
        return NotHeld(id=request.id, token=grant.token if grant else 0)
    status = Status.OFFERED if grant.offer else Status.OK
    return Checked(id=request.id, status=int(status), rev=grant.rev)


def get(state: State, resource: str) -> LockInfo | None:
    """Return what a get shows of a resource."""
    grant = state.lookup(resource)
    return None if grant is None else _info(state, grant)


def _info(state: State, of: Grant | Waiter) -> LockInfo:
    if isinstance(of, Grant):
        shown, token, rev, since_us = of.state, of.token, of.rev, of.granted_wall_us
    else:
        shown, token, rev, since_us = GrantState.WAITING, 0, 0, of.wall_us
    return LockInfo(
        resource=of.resource,
        state=int(shown),
        token=token,
        rev=rev,
        owner=of.owner,
        session=of.session,
        slot=of.slot,
        n=of.n,
        ttl_ms=of.ttl_ms,
        since_wall_us=since_us,
        principal=of.principal,
        address=of.address,
        metadata=of.metadata,
        waiters=state.queues.length(of.resource) if token else 0,
    )


def list_page(
    state: State, by: int, what: str | int, cursor: str, limit: int
) -> tuple[list[LockInfo], str]:
    """Return one page of a list and the cursor of the next, which is empty at the end."""
    if isinstance(what, str):
        return _names_page(state, by, what, "" if cursor == FROM_THE_START else cursor, limit)
    session = state.session(what)
    if session is None or session.ended:
        return [], ""
    return _session_page(state, session, cursor, limit)


def _names_page(
    state: State, by: int, what: str, last: str, limit: int
) -> tuple[list[LockInfo], str]:
    """List the locks with a prefix, or of an owner, whose names follow `last`.

    While the index is being built, pages are empty and the cursor stays. Unlike a refusal, that
    shows the client that the list is progressing, so it does not time out on a large table.
    """
    index = state.index.ready(by, what)
    if index is None:
        return [], last or FROM_THE_START
    before_name = owner_prefix(what) if by == ListBy.OWNER else ""
    prefix = before_name or what
    start = max(prefix, f"{before_name}{last}\0")
    found: list[LockInfo] = []
    for key in index.keys_from(start, steps=PAGE_STEPS_MAX):
        if key is None:
            return found, last or FROM_THE_START
        if not key.startswith(prefix):
            break
        last = key[len(before_name) :]
        if grant := state.lookup(last):
            found.append(_info(state, grant))
            if len(found) >= limit:
                return found, last
    return found, ""


def _session_page(
    state: State, session: Session, cursor: str, limit: int
) -> tuple[list[LockInfo], str]:
    """List a session's locks and offers, detached ones included, and then its waiters (L9).

    The cursor is the last token ("t17") or the last slot ("s3"). A lock that exists throughout is
    therefore listed, whatever else changes between two pages.
    """
    found: list[LockInfo] = []
    # Not `isdigit`, which accepts "²" although `int` does not.
    after = int(cursor[1:]) if cursor[1:].isdecimal() else 0
    if not cursor.startswith("s"):
        session.index = session.index or TokenIndex()
        session.index.update(session.locks, session.detached, session.event_count)
        tokens = session.index.after(after, limit=PAGE_STEPS_MAX)
        for token in tokens:
            resource = session.locks.get(token) or session.detached.get(token)
            grant = state.lookup(resource) if resource else None
            if grant is not None and grant.token == token:
                found.append(_info(state, grant))
            if len(found) >= limit:
                return found, f"t{token}"
        if len(tokens) == PAGE_STEPS_MAX:
            return found, f"t{tokens[-1]}"
        after = -1
    for slot in sorted(session.waiting):
        if slot > after:
            found.append(_info(state, session.waiter(slot)))
            if len(found) >= limit:
                return found, f"s{slot}"
    return found, ""
