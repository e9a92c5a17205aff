"""A page of locks by prefix or owner.

Lists read the table of the node that the gateway is linked to, so that a follower builds the index and not the leader.
"""

import string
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
    "principal": ("principal", "holders"),
}
"""The API's parameter and its value of `show`, for each kind of search."""
_PASTED = string.whitespace + "\N{NO-BREAK SPACE}\N{ZERO WIDTH SPACE}\N{IDEOGRAPHIC SPACE}\ufeff"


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
    trimmed_text: str = ""
    """The text without the spaces around it, if those made a difference."""

    @property
    def grants_shown(self) -> int:
        """Return how many grants the rows of a search by name stand for."""
        return sum(1 + max(0, others) for _, others in self.rows)


def trimmed(text: str) -> str:
    """Return a text without the spaces and byte order marks that pasting leaves around it."""
    return text.strip(_PASTED)


async def find(visit: Visit, visits: Sequence[Visit], query: Mapping[str, str]) -> Results:
    """Return one page of all shards, to each of which there is one of the `visits`. It never waits for an index.

    Spaces around the text count if anything has them, since names and owners can, and are otherwise ignored.
    """
    by, cursor = query.get("by", "name"), query.get("cursor", "")
    if by not in FILTERS:
        raise bad_field("by", f"{show(by)} is not allowed", ", ".join(FILTERS))
    typed = query.get("q", "")
    clean = trimmed(typed)
    check_text(clean, "search", RESOURCE_SIZE_MAX, text_up_to(RESOURCE_SIZE_MAX), low=0)
    is_large = any(one.status.get("locks", 0) >= LARGE_TABLE for one in visits)
    asked = Results(by, clean, is_large, visits, "unasked", [], cursor)
    if is_large and not (typed or query.get("all")):
        return asked
    if typed == clean or len(typed.encode()) > RESOURCE_SIZE_MAX:
        return await _list(visit, asked)
    exact = await _list(visit, asked._replace(text=typed, trimmed_text=clean))
    if exact.rows or cursor:
        return exact
    loose = await _list(visit, asked)
    may_find_more = exact.state == "listed" and exact.next_cursor
    return exact if may_find_more and not loose.rows else loose


async def _list(visit: Visit, results: Results) -> Results:
    by, text, visits = results.by, results.text, results.shards
    field, shown = FILTERS[by if text else "name"]
    # Without a text, a visitor who may not read everything gets the first of its prefixes.
    what = text or next(iter(visit.readable), "")
    paging = {"cursor": results.cursor, "limit": str(SHOWN), "stale": "true"}
    request = queries.page({field: what, "show": shown, **paging})
    if by == "name":
        results = results._replace(text=what)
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
    return results._replace(state=state, rows=rows, next_cursor=page.cursor)


async def _holder_counts(visits: Sequence[Visit], names: set[str]) -> dict[str, int]:
    by_shard: dict[int, list[str]] = {}
    for name in names:
        by_shard.setdefault(visits[0].router.number_of(name), []).append(name)
    answers = await together([visits[shard].details(some) for shard, some in by_shard.items()])
    return {lock.resource: lock.holders for one in answers if one for lock in one.summaries}
