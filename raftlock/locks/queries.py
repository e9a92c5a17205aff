"""What the table answers without changing: renewals by class, checks, infos and lists."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from typing import TYPE_CHECKING, Any

from raftlock.locks.model import Grant, Session, Waiter
from raftlock.locks.store.index import owner_prefix
from raftlock.locks.store.packing import fields_of_all
from raftlock.locks.store.token_index import TokenIndex
from raftlock_wire.limits import RESOURCE_SIZE_MAX
from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.state_machine import LockTable

type Answer = tuple[Any, ...]


@dataclass(frozen=True, slots=True, eq=False)
class Terms:
    """What a renewal must know of a lease. Those that were granted together share one, which is quick to compare and to hash."""

    rev: int
    ttl_ms: int
    principal: str


type OwnLease = tuple[str, Terms]
"""The resource of a lease whose renewal is of the class OWN, and its terms."""

PAGE_STEPS_MAX = 4_000
"""Entries of an index that one page reads. Where many are of locks that have ended, the page is short."""
FROM_THE_START = "!" * (RESOURCE_SIZE_MAX + 1)
"""The cursor of a list that has passed no name yet. It is too long to be one, and an empty cursor would end the list."""
_TOKEN, _REV, _STATE, _TTL_MS, _PRINCIPAL = map(
    Grant._fields.index, ("token", "rev", "state", "ttl_ms", "principal")
)


class RenewalClass(Enum):
    """Which way a renewal goes."""

    NOT_HELD = auto()
    ENDING = auto()
    OFFER = auto()
    """Through the log: it takes the offer up (L10)."""
    LOGGED = auto()
    """Through the log (L6)."""
    SESSION = auto()
    """Answered OK, and does nothing (L9)."""
    OWN = auto()
    """Re-arms the leader's deadline (L4)."""


def renewal_class(table: LockTable, grant: Grant | None, token: int) -> RenewalClass:
    """Return the class of a renewal of this token, by what `lookup` says of its resource."""
    if grant is None or grant.token != token:
        return RenewalClass.NOT_HELD
    if grant.state is GrantState.ENDING:
        return RenewalClass.ENDING
    if grant.offer:
        return RenewalClass.OFFER
    if not grant.ttl_ms:
        return RenewalClass.SESSION
    return RenewalClass.LOGGED if table.is_logged_class(grant) else RenewalClass.OWN


def own_leases(table: LockTable, asked: Sequence[tuple[str, int]]) -> dict[int, OwnLease]:
    """Return by token those of these (resource, token) that are held, and renewed without the log (L4)."""
    held, logged_ttl_ms = int(GrantState.HELD), table.settings.logged_renewal_ttl_ms
    grants = fields_of_all(table.stored_all([resource for resource, _ in asked]))
    shared = cache(Terms)
    return {
        token: (resource, shared(grant[_REV], grant[_TTL_MS], grant[_PRINCIPAL]))
        for (resource, token), grant in zip(asked, grants, strict=True)
        if grant is not None
        and grant[_TOKEN] == token
        and grant[_STATE] == held
        and 0 < grant[_TTL_MS] < logged_ttl_ms
    }


def renewal_answer(table: LockTable, grant: Grant | None, token: int) -> Answer:
    """Return the item that answers a renewal that needs no log entry, by what `lookup` says of its resource."""
    if grant is None or grant.token != token:
        return (int(Status.NOT_HELD), grant.token if grant is not None else 0)
    session = table.session(grant.session) if not grant.ttl_ms or grant.cut else None
    count = session.count if session is not None else None
    status = Status.ENDING if grant.state is GrantState.ENDING else Status.OK
    return (int(status), count, grant.rev, grant.ttl_ms, -1)


def check_answer(table: LockTable, request_id: int, resource: str, token: int) -> Answer:
    """Return whether a token is the current grant."""
    grant = table.lookup(resource)
    if grant is None or grant.token != token:
        return (request_id, int(Status.NOT_HELD), True, grant.token if grant is not None else 0)
    status = Status.OFFERED if grant.offer else Status.OK
    return (request_id, int(status), True, grant.rev)


def info(table: LockTable, grant: Grant) -> Answer:
    """Return what people and clients see of a grant."""
    queue = table.queues.get(grant.resource)
    return (
        grant.resource,
        int(grant.state),
        grant.token,
        grant.rev,
        grant.owner,
        grant.session,
        grant.slot,
        grant.n,
        grant.ttl_ms,
        grant.granted_wall_us,
        grant.principal,
        grant.address,
        grant.metadata,
        len(queue) if queue is not None else 0,
        None,
    )


def _waiting_info(waiter: Waiter) -> Answer:
    return (
        waiter.resource,
        int(GrantState.WAITING),
        0,
        0,
        waiter.owner,
        waiter.session,
        waiter.slot,
        waiter.n,
        waiter.ttl_ms,
        waiter.wall_us,
        waiter.principal,
        waiter.address,
        waiter.metadata,
        0,
        None,
    )


def list_page(
    table: LockTable, by: int, what: Any, cursor: str, limit: int
) -> tuple[list[Answer], str]:
    """Return one page in the order of names, or of a session's tokens, and the cursor of the next."""
    if by != ListBy.SESSION:
        return _names_page(table, by, what, "" if cursor == FROM_THE_START else cursor, limit)
    session = table.session(what)
    if session is None or session.ended:
        return [], ""
    return _session_page(table, session, cursor, limit)


def _names_page(
    table: LockTable, by: int, what: str, last: str, limit: int
) -> tuple[list[Answer], str]:
    """List the locks with a prefix, or of an owner, whose names follow `last`.

    While the index is being built the page is empty and its cursor stays. Unlike a refusal, that shows the client that the
    list goes on, so none times out however large the table is.
    """
    index = table.index.ready(table, by, what)
    if index is None:
        return [], last or FROM_THE_START
    before_name = owner_prefix(what) if by == ListBy.OWNER else ""
    prefix = before_name or what
    start = max(prefix, f"{before_name}{last}\0")
    found: list[Answer] = []
    for key in index.keys_from(table, start, steps=PAGE_STEPS_MAX):
        if key is None:
            return found, last or FROM_THE_START
        if not key.startswith(prefix):
            break
        last = key[len(before_name) :]
        if grant := table.lookup(last):
            found.append(info(table, grant))
            if len(found) >= limit:
                return found, last
    return found, ""


def _session_page(
    table: LockTable, session: Session, cursor: str, limit: int
) -> tuple[list[Answer], str]:
    """List a session's locks and offers, what was cut out of it, and its waiting acquires (L9).

    The cursor is the last token ("t17"), then the last slot ("s3"): a lock that is there all the time is on a page,
    whatever else comes and goes between two pages.
    """
    found: list[Answer] = []
    # `isdigit` is true of "²" too, which `int` refuses: a client could end the node with it.
    after = int(cursor[1:]) if cursor[1:].isdecimal() else 0
    if not cursor.startswith("s"):
        session.index = session.index or TokenIndex()
        tokens = session.index.after(session, after, limit=PAGE_STEPS_MAX)
        for token in tokens:
            resource = session.locks.get(token) or session.cut.get(token)
            grant = table.lookup(resource) if resource else None
            if grant is not None and grant.token == token:
                found.append(info(table, grant))
            if len(found) >= limit:
                return found, f"t{token}"
        if len(tokens) == PAGE_STEPS_MAX:
            return found, f"t{tokens[-1]}"
        after = -1
    for slot in sorted(session.waiting):
        if slot > after:
            found.append(_waiting_info(session.waiter(slot)))
            if len(found) >= limit:
                return found, f"s{slot}"
    return found, ""
