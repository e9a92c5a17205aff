"""One lock: its holders, its queue and its history."""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from raftlock.gateways.core.errors import InvalidCredentials, NotServed
from raftlock.gateways.http.parsing import queries
from raftlock.gateways.http.parsing.fields import NAME, check_text, number
from raftlock.gateways.web.views.history import Histories, Place, Search
from raftlock.gateways.web.views.search import trimmed
from raftlock.gateways.web.views.timeline import Timeline, timeline
from raftlock.gateways.web.visit import Visit
from raftlock_wire.answers import ClaimInfo, DescriptionWithKeys
from raftlock_wire.limits import (
    LIST_PAGE_MAX,
    NUMBER_MAX,
    RESOURCE_SIZE_MAX,
    WAITERS_PER_RESOURCE_MAX,
)

SHOWN = 20
SHORT_PAGES_MAX = 8
"""Further reads of a queue, whose pages are short where sessions have ended."""
PAST_THE_HOLDERS = str(NUMBER_MAX)
"""The cursor after the largest token, at which the queue begins."""


class Lock(NamedTuple):
    """What the page of a lock shows."""

    name: str
    trimmed_name: str
    present: DescriptionWithKeys
    first_place: int
    """In the queue, of the first waiter shown."""
    cursors: Mapping[str, str]
    """Where the pages of `holders`, `queue` and `history` begin. Empty for the first."""
    next_cursors: Mapping[str, str]
    search: Search | None
    """None if the audit log is off or failed."""
    audit_problem: str
    timeline: Timeline


async def describe(visit: Visit, query: Mapping[str, str], histories: Histories) -> Lock:
    """Read a lock from the leader, or from the table of the shard's node while that is cut off."""
    name = query["lock"]
    check_text(name, "lock", RESOURCE_SIZE_MAX, NAME)
    if not visit.status:
        raise NotServed(unknown=False, why=visit.router.label(visit.shard) + visit.why_cut_off)
    cursors = {part: query.get(part, "") for part in ("holders", "queue", "history")}
    first_place = number(cursors["queue"] or "1", "queue", WAITERS_PER_RESOURCE_MAX)
    before = _place(cursors["history"]) if cursors["history"] else None
    page = await _page(visit, name, cursors["holders"], SHOWN)
    queue, waiters = await _queue(visit, name, page, first_place - 1 + SHOWN)
    search, problem = None, ""
    try:
        search = await histories.advance(visit, name, before) if visit.has_audit else None
    except InvalidCredentials:
        raise
    except NotServed as error:
        problem = error.why
    from_the_head = replace(page, locks=page.grants + queue, waiters=waiters)
    line = timeline(search.rows if search else [], None if before else from_the_head, visit.now_us)
    earlier = line.earlier
    if search and not (earlier or search.is_running) and (search.is_full or not search.is_whole):
        earlier = search.start
    next_cursors = {
        "holders": page.cursor if len(page.grants) == SHOWN < page.holders else "",
        "queue": str(len(queue) + 1) if first_place <= len(queue) < waiters else "",
        "history": f"{earlier[0]}.{earlier[1] + 1}" if earlier else "",
    }
    present = replace(from_the_head, locks=page.grants + queue[first_place - 1 :])
    return Lock(
        name, trimmed(name), present, first_place, cursors, next_cursors, search, problem, line
    )


def _place(cursor: str) -> Place:
    """Read "index.row", in which both count from 1."""
    index, _, row = cursor.partition(".")
    return number(index, "history", NUMBER_MAX), number(row, "history", NUMBER_MAX) - 1


async def _queue(
    visit: Visit, name: str, page: DescriptionWithKeys, count: int
) -> tuple[list[ClaimInfo], int]:
    """Return the first `count` waiters, and the queue's length. Places change, so each refresh counts from the head."""
    if len(page.queue) >= min(count, page.waiters):
        return page.queue, page.waiters
    # If a cursor's waiter has left, the next page may repeat others.
    found: dict[tuple[int, int, int], ClaimInfo] = {}
    cursor = PAST_THE_HOLDERS
    for _ in range(count // LIST_PAGE_MAX + SHORT_PAGES_MAX):
        page = await _page(visit, name, cursor, min(count, LIST_PAGE_MAX))
        found |= {(info.session, info.slot, info.n): info for info in page.queue}
        if len(found) >= count or not (cursor := page.cursor):
            break
    return [*found.values()][:count], page.waiters


async def _page(visit: Visit, name: str, cursor: str, limit: int) -> DescriptionWithKeys:
    paging = {"cursor": cursor, "limit": str(limit), "stale": str(visit.cluster is None)}
    request = queries.description(name, paging)
    return await visit.client.ask(request, visit.caller, DescriptionWithKeys)
