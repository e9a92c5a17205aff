"""Pages of locks over several shards. If one of them fails, so does the page."""

import math
from collections.abc import Sequence

from msgspec.structs import replace

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster import reads
from raftlock.gateways.cluster.router import Router, share_of_page, together
from raftlock.gateways.cluster.shard import ANSWER_TIMEOUT_S, ShardClient
from raftlock.gateways.core.errors import InvalidRequest
from raftlock_wire.answers import LockInfo, LockPage
from raftlock_wire.limits import RESOURCE_SIZE_MAX
from raftlock_wire.messages import ListBy
from raftlock_wire.requests import List

BY_PREFIX = (ListBy.PREFIX, ListBy.HOLDERS_BY_PREFIX)
_AT_START = "!" * (RESOURCE_SIZE_MAX + 1)
"""The cursor of a list that has passed no name yet."""

type _Place = tuple[str, float]
"""A name and a token, by which lists of a prefix are sorted."""


def shards_of(router: Router, request: List, *, only: int | None = None) -> Sequence[int]:
    """Return the shards that a list must read."""
    return router.covering(str(request.what) if request.by in BY_PREFIX else "", only=only)


async def list_locks(
    router: Router,
    shards: Sequence[int],
    request: List,
    caller: Caller,
    *,
    patience_s: float = ANSWER_TIMEOUT_S,
) -> LockPage:
    """Return a page of the locks of these shards, as `reads.list_locks` does for one."""
    until_s = router.clock() + patience_s
    if len(shards) == 1 and (request.by in BY_PREFIX or router.count == 1):
        return await reads.list_locks(router.clients[shards[0]], request, caller, until_s)
    if request.by in BY_PREFIX:
        return await _merged([router.clients[n] for n in shards], request, caller, until_s)
    return await _in_turn(router, shards, request, caller, until_s)


def is_held_up(request: List, page: LockPage) -> bool:
    """Return whether a shard has not moved its cursor, which means that its node is building an index."""
    is_at_start = page.cursor.endswith(_AT_START)
    return bool(page.cursor) and (is_at_start or page.cursor == request.cursor)


async def _merged(
    clients: Sequence[ShardClient], request: List, caller: Caller, until_s: float
) -> LockPage:
    """Merge by name. The cursor of such a list is a place among names, and so means the same in every shard."""
    by, limit = request.by, request.limit

    async def read(client: ShardClient, cursor: str) -> LockPage:
        part = replace(request, cursor=cursor, limit=share_of_page(limit, len(clients)))
        return await reads.list_locks(client, part, caller, until_s)

    pages = await together([read(client, request.cursor) for client in clients])
    rows = [row for page in pages for row in page.locks]
    while True:
        # Beyond the shard that has come least far, rows of that shard could be missing.
        ends = [(_place(by, page.cursor), at) for at, page in enumerate(pages) if page.cursor]
        end, last = min(ends, default=(None, None))
        ready = [row for row in rows if end is None or _place_of(row) <= end]
        if last is None or len(ready) >= limit or not pages[last].locks:
            break
        pages[last] = await read(clients[last], pages[last].cursor)
        rows += pages[last].locks
    ready.sort(key=_place_of)
    cursor = "" if last is None else pages[last].cursor
    if len(ready) > limit:
        cursor = _cursor_after(by, ready[limit - 1])
    age_ms = max((page.age_ms for page in pages), default=0)
    return LockPage(id=0, age_ms=age_ms, locks=ready[:limit], cursor=cursor)


def _place_of(row: LockInfo) -> _Place:
    return row.resource, row.token


def _place(by: int, cursor: str) -> _Place:
    """Return how far a shard's list has come, by the cursors of `locks.listing`."""
    if by == ListBy.PREFIX:
        return "" if cursor == _AT_START else cursor, math.inf
    token, _, name = cursor.partition(":")
    return name, int(token) if token.isdecimal() else 0


def _cursor_after(by: int, row: LockInfo) -> str:
    return row.resource if by == ListBy.PREFIX else f"{row.token}:{row.resource}"


async def _in_turn(
    router: Router, shards: Sequence[int], request: List, caller: Caller, until_s: float
) -> LockPage:
    """Go through one shard after the other. The cursor is a shard's number, a colon and that shard's cursor."""
    number, colon, cursor = (request.cursor or "0:").partition(":")
    if not (colon and number in map(str, range(router.count))):
        raise InvalidRequest("cursor: it is not from the previous page of this list", "cursor")
    locks: list[LockInfo] = []
    age_ms = 0
    for shard in (one for one in shards if one >= int(number)):
        cursor = cursor if shard == int(number) else ""
        if len(locks) < request.limit:
            rest = replace(request, cursor=cursor, limit=request.limit - len(locks))
            page = await reads.list_locks(router.clients[shard], rest, caller, until_s)
            locks += page.locks
            cursor, age_ms = page.cursor, max(age_ms, page.age_ms)
            if not cursor:
                continue
        return LockPage(id=0, age_ms=age_ms, locks=locks, cursor=f"{shard}:{cursor}")
    return LockPage(id=0, age_ms=age_ms, locks=locks, cursor="")
