"""A page of locks by prefix or owner.

Lists read the table of the node that the gateway is linked to, so that a follower builds the index and not the leader.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raftlock.gateways.cluster.router import together
from raftlock.gateways.core.errors import Forbidden
from raftlock.gateways.http.parsing import queries
from raftlock.gateways.http.parsing.fields import check_text, show, text_up_to
from raftlock.gateways.http.problems import bad_field
from raftlock.gateways.merge import lists
from raftlock.gateways.web.visit import Visit
from raftlock_wire.answers import LockFound, LockInfo
from raftlock_wire.limits import RESOURCE_SIZE_MAX
from raftlock_wire.requests import Get

SHOWN = 50
LARGE_TABLE = 100_000
"""From this many locks on, an index takes long enough that only an explicit search starts one."""
PATIENCE_S = 0.02
FILTERS = {
    "name": ("prefix", "oldest"),
    "holder": ("owner", "holders"),
    "waiter": ("owner", "waiters"),
}
"""The API's parameter and its value of `show`, for each kind of search."""


class Results(NamedTuple):
    """What the page of locks shows."""

    by: str
    text: str
    is_large: bool
    shards: Sequence[Visit]
    state: str
    """`listed`, `unasked` (a large table, and no search yet), `indexing` or `forbidden`."""
    rows: list[tuple[LockInfo, int]]
    """Each with the number of its name's other holders."""
    cursor: str = ""
    next_cursor: str = ""
    left_out: Sequence[int] = ()
    """The shards that could have matches, but cannot be reached."""


async def find(visit: Visit, visits: Sequence[Visit], query: Mapping[str, str]) -> Results:
    """Return one page of all shards, to each of which there is one of the `visits`. It never waits for an index."""
    by, cursor = query.get("by", "name"), query.get("cursor", "")
    if by not in FILTERS:
        raise bad_field("by", f"{show(by)} is not allowed", ", ".join(FILTERS))
    text = query.get("q", "")
    check_text(text, "search", RESOURCE_SIZE_MAX, text_up_to(RESOURCE_SIZE_MAX), low=0)
    if not text and by == "name" and visit.readable:
        text = visit.readable[0]
    is_large = any(one.status.get("locks", 0) >= LARGE_TABLE for one in visits)
    results = Results(by, text, is_large, visits, "unasked", [])
    if is_large and not (query.get("q") or query.get("all")):
        return results
    field, shown = FILTERS[by if text else "name"]
    request = queries.page(
        {field: text, "show": shown, "cursor": cursor, "limit": str(SHOWN), "stale": "true"}
    )
    router = visit.router
    needed = lists.shards_of(router, request)
    reached = [number for number in needed if visits[number].status]
    results = results._replace(left_out=[number for number in needed if number not in reached])
    try:
        page = await lists.list_locks(router, reached, request, visit.caller, patience_s=PATIENCE_S)
    except Forbidden:
        return results._replace(state="forbidden")
    locks, state = page.locks, "listed"
    if not locks and lists.is_held_up(request, page):
        state = "indexing"
        if by == "name" and text and router.number_of(text) in reached:
            # An exact name needs no index.
            found = await router.of(text).ask(Get(0, text, stale=True), visit.caller, LockFound)
            locks = [found.lock] if found.lock else []
    holders = await _holder_counts(visits, {info.resource for info in locks if info.token})
    rows = [(info, holders.get(info.resource, 1) - 1) for info in locks]
    return results._replace(state=state, rows=rows, cursor=cursor, next_cursor=page.cursor)


async def _holder_counts(visits: Sequence[Visit], names: set[str]) -> dict[str, int]:
    by_shard: dict[int, list[str]] = {}
    for name in names:
        by_shard.setdefault(visits[0].router.number_of(name), []).append(name)
    answers = await together([visits[shard].details(some) for shard, some in by_shard.items()])
    return {lock.resource: lock.holders for one in answers if one for lock in one.summaries}
