"""What the table answers without changing: renewals by class, checks, infos and lists, and the index of names."""

import heapq
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from itertools import dropwhile, islice
from typing import TYPE_CHECKING, Any

from sortedcontainers import SortedSet

from raftlock.locks.packing import fields_of_all
from raftlock.locks.records import Grant, Session, Waiter
from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.table import LockTable

type Answer = tuple[Any, ...]


@dataclass(frozen=True, slots=True, eq=False)
class Terms:
    """What a renewal must know of a lease. Those that were granted together share one, which is quick to compare and to hash."""

    rev: int
    ttl_ms: int
    principal: str


type OwnLease = tuple[str, Terms]
"""The resource of a lease whose renewal is of the class OWN, and its terms."""

DELTA_MAX = 100_000
"""Names touched since the last merge; beyond it the index is dropped and built anew when a list asks for it."""
LIST_MERGE_MAX = 5_000
"""Names that a list may find missing in the index and bring up to date at once, at 2 us each."""
SLICE_TOUCHED, SLICE_BUILT = 5_000, 1_000
"""Names that a turn brings up to date for lists to come: more than it touches under full load, so that this ends."""
SLICE_DROPPED = 1_000
"""Names of a dropped index that a turn frees: under two milliseconds."""
OWNER_STEPS_MAX = 1_000
"""Names that one page of a list by owner looks at; a page may then be short, and its cursor goes on."""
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
    if by == ListBy.SESSION:
        session = table.session(what)
        return (
            ([], "")
            if session is None or session.ended
            else _session_page(table, session, cursor, limit)
        )
    prefix = what if by == ListBy.PREFIX else ""
    found: list[Answer] = []
    after = cursor >= prefix and cursor != ""
    names = table.index.names_from(table, max(cursor, prefix), after=after)
    for steps, name in enumerate(names, 1):
        if not name.startswith(prefix):
            return found, ""
        grant = table.lookup(name)
        if grant is not None and (by == ListBy.PREFIX or grant.owner == what):
            found.append(info(table, grant))
        if len(found) >= limit or steps >= OWNER_STEPS_MAX:
            return found, name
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
        # `cut` is in the order of the cuts, which an administrator chose: a cursor is a place in that of the tokens.
        cut = [(token, name) for token, name in sorted(session.cut.items()) if token > after]
        # Tokens grow, and so `locks` is in their order. A session may have a million: what is over is passed in C.
        tokens = dropwhile(after.__ge__, session.locks)
        held = ((token, session.locks[token]) for token in tokens)
        for token, resource in heapq.merge(held, cut):
            grant = table.lookup(resource)
            if grant is not None and grant.token == token:
                found.append(info(table, grant))
            if len(found) >= limit:
                return found, f"t{token}"
        after = -1
    for slot in sorted(session.waiting):
        if slot > after:
            found.append(_waiting_info(session.waiter(slot)))
            if len(found) >= limit:
                return found, f"s{slot}"
    return found, ""


class NameIndex:
    """The names of all locks in order, kept lazily: apply only notes which names it touched (decision 9).

    There is none until a list asks, and none long after the last one: most tables are never listed.
    A list that finds too much missing is refused, and turns go on with the index in slices until the list comes again.
    """

    def __init__(self) -> None:
        self.delta: dict[str, None] = {}
        """Names touched since the last merge: none are noted while there is no index."""
        self._names: SortedSet | None = None
        self._buckets_left = 0
        """How many buckets, the last ones of the table, are not in the index yet."""
        self._asked = 0
        """How many touched names are still brought up to date for the last list, and those that may follow it."""
        self._dropped: list[SortedSet] = []
        """Indexes that were dropped and are not freed yet."""

    @property
    def exists(self) -> bool:
        """Return whether there is an index that must hear of names."""
        return self._names is not None

    def parts(self) -> list[Any]:
        """Return the containers that it is made of."""
        return [self.delta, *self._dropped, *([] if self._names is None else [self._names])]

    def touch(self, name: str) -> None:
        """Note that a name may have come or gone."""
        if self._names is not None:
            self.delta[name] = None

    def bound(self) -> None:
        """Drop the index when too many names were touched since it was merged."""
        if len(self.delta) > DELTA_MAX:
            self.drop()

    def drop(self) -> None:
        """Go on without an index until a list asks for one."""
        self.delta.clear()
        if self._names:
            # Apply waits for this: to free a million names at once took 80 ms.
            self._dropped.append(self._names)
        self._names = None
        self._asked = 0

    def ask(self, table: LockTable) -> bool:
        """Return whether a list may be answered now. If not, the index is worked on until one may."""
        self._begin(table)
        # Enough to build it and to keep it for a while, as more pages follow; not for ever, as that costs each command.
        self._asked = 2 * (table.lock_count + DELTA_MAX)
        return self._missing(table) <= LIST_MERGE_MAX

    def wants_turn(self, table: LockTable) -> bool:
        """Return whether a list was refused for what is missing."""
        return self._asked > 0 and self._missing(table) > LIST_MERGE_MAX

    def go_on(self, table: LockTable) -> None:
        """Do a slice of what lists that were asked for need, and free one of what was dropped."""
        if self._dropped:
            names = self._dropped[-1]
            for _ in range(min(len(names), SLICE_DROPPED)):
                names.pop()
            if not names:
                self._dropped.pop()
        if self._asked > 0 and (self.delta or self._buckets_left):
            touched = min(len(self.delta), SLICE_TOUCHED)
            self._asked -= touched
            self._merge(table, touched + SLICE_BUILT * (self._buckets_left > 0))
            if self._asked <= 0:
                self.drop()

    def _merge(self, table: LockTable, steps: int) -> bool:
        """Bring some `steps` names up to date, the last bucket as a whole. Return whether any are left."""
        assert self._names is not None
        touched = list(islice(self.delta, steps))
        for name in touched:
            del self.delta[name]
            if table.stored(name) is not None:
                self._names.add(name)
            else:
                self._names.discard(name)
        steps -= len(touched)
        while steps > 0 and self._buckets_left:
            bucket = table.buckets[-self._buckets_left]
            self._names.update(bucket)
            self._buckets_left -= 1
            steps -= 1 + len(bucket)
        return bool(self.delta or self._buckets_left)

    def names_from(self, table: LockTable, start: str, *, after: bool) -> Any:
        """Iterate over names from `start` on (or after it)."""
        self._begin(table)
        while self._merge(table, DELTA_MAX):
            pass
        assert self._names is not None
        return self._names.irange(start, None, inclusive=(not after, True))

    def _begin(self, table: LockTable) -> None:
        if self._names is None:
            self._names = SortedSet()
            table.empty_nursery()
            self._buckets_left = len(table.buckets)

    def _missing(self, table: LockTable) -> int:
        """Return about how many names are not up to date."""
        return len(self.delta) + table.lock_count * self._buckets_left // len(table.buckets)
