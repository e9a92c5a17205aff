"""What the table shows of holders and waiters: gets, descriptions and lists.

A page takes a bounded time, so it may be short or empty. Its cursor says where the next one begins.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import asdict

from raftlock.locks.model import Grant, Waiter, claim_on
from raftlock.locks.state import State
from raftlock.locks.store.claimed import PAGE_TOKENS
from raftlock.locks.store.holders import Holders
from raftlock.locks.store.index import owner_prefix
from raftlock.locks.store.session import Session
from raftlock.locks.store.token_index import TokenIndex
from raftlock_wire.answers import ClaimInfo, Description, DescriptionWithKeys, LockInfo
from raftlock_wire.limits import RESOURCE_SIZE_MAX
from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.requests import Describe

PAGE_STEPS_MAX = 4_000
"""Index entries, holders or waiters that one page reads. If many have ended, the page is short."""
STEPS_PER_ROW_MAX = 4
"""The same for each row that a describe asks for, since admission charges it by its rows."""
SCAN_STEPS_MAX = 20_000
"""Records whose owner one page compares, where there is no index."""
FROM_THE_START = "!" * (RESOURCE_SIZE_MAX + 1)
"""The cursor of a list that has passed no name yet. An empty cursor would end the list. As it is
longer than any name, a list by owner also puts it before its position among the claimed grants."""
PREFIXES_PER_PAGE_MAX = 4
"""How many of a reader's prefixes one page searches for an owner's locks."""
_AFTER_ALL = "\U0010ffff" * (RESOURCE_SIZE_MAX // 4)
"""With a prefix before it, it sorts after every name that has that prefix."""

type Found = tuple[Grant | Waiter, str]
"""A grant or a waiter, and the one of its resources under which it is shown."""
type Rows = Iterator[tuple[str, Found | None]]
"""What a list goes through, each with the cursor that follows it. None ends the page early."""


class _Whose(NamedTuple):
    """What a list by owner or principal selects."""

    by: int
    """The kind of index that has them."""
    name: str
    within: tuple[str, ...]

    @property
    def name_of(self) -> Callable[[Grant | Waiter], str]:
        """Return the function that reads the field which `name` is compared with."""
        return attrgetter("owner" if self.by == ListBy.OWNER else "principal")

    def claims(self, of: Grant | Waiter) -> Iterator[tuple[int, str]]:
        """Yield the position and the name of each claim that may be shown."""
        for position, claim in enumerate(of.claims, 1):
            if claim.resource.startswith(self.within):
                yield position, claim.resource


def get(state: State, resource: str) -> LockInfo | None:
    """Return the oldest holder of a resource."""
    grant = state.lookup(resource)
    return None if grant is None else _info(state, grant, resource)


def describe(state: State, request: Describe, age_ms: int = 0) -> Description:
    """Return the totals of a resource, and one page of its holders and its queue."""
    resource = request.resource
    rows = _of_resource(state, resource, request.cursor)
    steps_max = min(PAGE_STEPS_MAX, STEPS_PER_ROW_MAX * request.limit)
    found, cursor = _cut(state, rows, request.limit, steps_max)
    load = state.grants.load(resource)
    description = Description(
        id=request.id,
        age_ms=age_ms,
        holders=state.grants.holder_count(resource),
        weight=load.weight,
        limit=load.stated_limit if type(load) is Holders else load.weight,
        waiters=state.queues.length(resource),
        locks=[_claim_info(state, *one) for one in found],
        cursor=cursor,
        forcings=state.forcings.latest(resource),
    )
    if state.keys.size and (keys := state.keys.count_under(resource.encode())):
        return DescriptionWithKeys(**asdict(description), etcd_keys=keys)
    return description


def list_page(
    state: State, by: int, what: str | int, cursor: str, limit: int, within: tuple[str, ...] = ("",)
) -> tuple[list[LockInfo], str]:
    """Return one page of a list and the cursor of the next, which is empty at the end.

    A list by owner or principal has only names with one of the prefixes `within`, also in its cursor.
    """
    if isinstance(what, int):
        session = state.session(what)
        if session is None or session.ended:
            return [], ""
        return _session_page(state, session, cursor, limit)
    if by == ListBy.PREFIX:
        rows = _oldest_holders(state, _names(state, what, f"{_last_name(cursor)}\0"), cursor)
    elif by == ListBy.HOLDERS_BY_PREFIX:
        rows = _all_holders(state, what, cursor)
    else:
        kind, rows_of = _BY_CLIENT[by]
        rows = rows_of(state, _Whose(kind, what, within), cursor)
    found, cursor = _cut(state, rows, limit, PAGE_STEPS_MAX)
    shown = _claim_info if by >= ListBy.HOLDERS_BY_PREFIX else _info
    return [shown(state, *one) for one in found], cursor


def _cut(state: State, rows: Rows, limit: int, steps_max: int) -> tuple[list[Found], str]:
    """Take one page of rows, leaving out what ended sessions have left behind."""
    page: list[Found] = []
    ending = state.sessions.ending
    for steps, (cursor, found) in enumerate(rows, 1):
        if found is None:
            return page, cursor
        of = found[0]
        if not (of.session in ending and (isinstance(of, Waiter) or state.is_orphan(of))):
            page.append(found)
        if len(page) >= limit or steps >= steps_max:
            return page, cursor
    return page, ""


def _info(
    state: State, of: Grant | Waiter, resource: str, record: type[LockInfo] = LockInfo
) -> LockInfo:
    if isinstance(of, Grant):
        shown, token, rev, since_us = of.state, of.token, of.rev, of.granted_wall_us
    else:
        shown, token, rev, since_us = GrantState.WAITING, 0, 0, of.wall_us
    return record(
        resource=resource,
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
        waiters=state.queues.length(resource) if token else 0,
    )


def _claim_info(state: State, of: Grant | Waiter, resource: str) -> ClaimInfo:
    info = _info(state, of, resource, ClaimInfo)
    assert isinstance(info, ClaimInfo)
    claims = of.claims
    claim = claims[0] if len(claims) == 1 else claim_on(resource, of)
    assert claim is not None
    info.weight, info.limit, info.names = claim.weight, claim.limit, len(claims)
    info.offer = isinstance(of, Grant) and of.offer
    return info


def _numbers(cursor: str, count: int) -> tuple[int, ...]:
    """Return the numbers of a cursor such as "17:3". Anything else is before the first row."""
    # Not `isdigit`, which accepts "²" although `int` does not.
    numbers = tuple(int(part) for part in cursor.split(":") if part.isdecimal())
    return numbers if len(numbers) == count else (0,) * count


def _cursor(*numbers: int) -> str:
    return ":".join(map(str, numbers))


def _of_resource(state: State, resource: str, cursor: str) -> Rows:
    """Go through the holders of a resource, and then its queue."""
    (token,), (session, slot, n, wall_us) = _numbers(cursor, 1), _numbers(cursor, 4)
    if not session:
        for grant in state.grants.holders(resource, max(token, state.orphans_until(resource))):
            yield _cursor(grant.token), (grant, resource)
    if (queue := state.queues.by_resource.get(resource)) is None:
        return
    # If the last waiter has left, its slot may be waiting again, further back in the queue.
    last = state.waiting(session, slot, n)
    rest = queue.behind(last) if last and claim_on(resource, last) else queue.since(wall_us)
    for waiter in map(state.waiter, rest):
        yield _cursor(waiter.session, waiter.slot, waiter.n, waiter.wall_us), (waiter, resource)


def _names(
    state: State, prefix: str, start: str, whose: _Whose | None = None
) -> Iterator[str | None]:
    """Yield the names with a prefix, from `start` on. None ends the page early.

    While the index is being built, pages are empty and the cursor stays. Unlike a refusal, that
    shows the client that the list is progressing, so it does not time out on a large table.
    """
    index = state.index.ready(*(whose[:2] if whose else (ListBy.PREFIX, prefix)))
    if index is None:
        yield None
        return
    before_name = owner_prefix(whose.name) if whose else ""
    prefix = before_name + prefix
    for key in index.keys_from(max(prefix, before_name + start), steps=PAGE_STEPS_MAX):
        if key is not None and not key.startswith(prefix):
            return
        yield key and key[len(before_name) :]


def _last_name(cursor: str) -> str:
    return "" if cursor == FROM_THE_START else cursor


def _oldest_holders(state: State, names: Iterator[str | None], cursor: str) -> Rows:
    """Go through names that follow the cursor, which is the last name."""
    last = _last_name(cursor)
    for name in names:
        if name is None:
            yield last or FROM_THE_START, None
        elif grant := state.lookup(last := name):
            yield name, (grant, name)


def _all_holders(state: State, prefix: str, cursor: str) -> Rows:
    """Go through each holder of the names with a prefix. The cursor is "token:name"."""
    number, _, last = cursor.partition(":")
    (token,) = _numbers(number, 1)
    for name in _names(state, prefix, last):
        if name is None:
            yield cursor or "0:", None
            return
        for grant in state.grants.holders(name, token if name == last else 0):
            yield (cursor := f"{grant.token}:{name}"), (grant, name)


def _held(state: State, whose: _Whose, cursor: str) -> Rows:
    """Go through a client's exclusive locks by name, and then its other grants by token."""
    if cursor != FROM_THE_START and cursor.startswith(FROM_THE_START):
        return _claimed(state, whose, _numbers(cursor.removeprefix(FROM_THE_START), 2))
    return chain(_exclusive(state, whose, cursor), _claimed(state, whose, (0, 0)))


def _exclusive(state: State, whose: _Whose, cursor: str) -> Rows:
    searched = 0
    for prefix in sorted(whose.within):
        # That also skips a prefix which an earlier one covers.
        if _last_name(cursor) >= (end := prefix + _AFTER_ALL) and prefix:
            continue
        if searched == PREFIXES_PER_PAGE_MAX:
            yield cursor, None
        names = _names(state, prefix, f"{_last_name(cursor)}\0", whose)
        yield from _oldest_holders(state, names, cursor)
        cursor, searched = end, searched + 1


def _claimed(state: State, whose: _Whose, after: tuple[int, ...]) -> Rows:
    pages, steps, name_of = state.grants.claimed.pages, 0, whose.name_of
    for number in state.grants.claimed.page_numbers.irange(after[0] // PAGE_TOKENS):
        if steps >= SCAN_STEPS_MAX:
            yield FROM_THE_START + _cursor(number * PAGE_TOKENS, 0), None
        page = pages[number]
        steps += 8 + len(page)
        for token in sorted([token for token, one in page.items() if name_of(one) == whose.name]):
            for position, name in whose.claims(page[token]):
                if (token, position) > after:
                    yield FROM_THE_START + _cursor(token, position), (page[token], name)


def _waiting(state: State, whose: _Whose, cursor: str) -> Rows:
    """Go through the sessions' waiters. The cursor is "bucket:session:slot:claim"."""
    after, steps, name_of = _numbers(cursor, 4), 0, whose.name_of
    for number, bucket in enumerate(state.sessions.buckets[after[0] :], after[0]):
        for session_id in sorted([key for key, session in bucket.items() if session.waiting]):
            if (number, session_id) < after[:2]:
                continue
            if steps >= SCAN_STEPS_MAX:
                yield _cursor(number, session_id, 0, 0), None
            session = bucket[session_id]
            steps += 4 * len(session.waiting)
            for waiter in map(session.waiter, sorted(session.waiting)):
                for position, name in whose.claims(waiter) if name_of(waiter) == whose.name else ():
                    if (key := (number, session_id, waiter.slot, position)) > after:
                        yield _cursor(*key), (waiter, name)
        steps += len(bucket)
        if steps >= SCAN_STEPS_MAX:
            yield _cursor(number + 1, 0, 0, 0), None


_BY_CLIENT: dict[int, tuple[int, Callable[[State, _Whose, str], Rows]]] = {
    ListBy.OWNER: (ListBy.OWNER, _held),
    ListBy.HOLDERS_BY_OWNER: (ListBy.OWNER, _held),
    ListBy.WAITERS_BY_OWNER: (ListBy.OWNER, _waiting),
    ListBy.HOLDERS_BY_PRINCIPAL: (ListBy.HOLDERS_BY_PRINCIPAL, _held),
    ListBy.WAITERS_BY_PRINCIPAL: (ListBy.HOLDERS_BY_PRINCIPAL, _waiting),
}


def _session_page(
    state: State, session: Session, cursor: str, limit: int
) -> tuple[list[LockInfo], str]:
    """List a session's locks and offers, detached ones included, and then its waiters (L9).

    The cursor is the last token ("t17") or the last slot ("s3"). A lock that exists throughout is
    therefore listed, whatever else changes between two pages.
    """
    found: list[LockInfo] = []
    (after,) = _numbers(cursor[1:], 1)
    if not cursor.startswith("s"):
        session.index = session.index or TokenIndex()
        session.index.update(session.locks, session.detached, session.event_count)
        tokens = session.index.after(after, limit=PAGE_STEPS_MAX)
        for token in tokens:
            resource = session.locks.get(token) or session.detached.get(token)
            grant = state.lookup(resource, token) if resource else None
            if grant is not None and grant.token == token:
                found.append(_info(state, grant, grant.resource))
            if len(found) >= limit:
                return found, f"t{token}"
        if len(tokens) == PAGE_STEPS_MAX:
            return found, f"t{tokens[-1]}"
        after = -1
    for slot in sorted(session.waiting):
        if slot > after:
            found.append(_info(state, session.waiter(slot), session.waiting[slot]))
            if len(found) >= limit:
                return found, f"s{slot}"
    return found, ""
