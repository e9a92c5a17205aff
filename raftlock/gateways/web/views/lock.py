"""One lock: its holders, its queue and its history."""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from raftlock.gateways.core.errors import InvalidCredentials, NotServed
from raftlock.gateways.http.parsing import queries
from raftlock.gateways.http.parsing.fields import NAME, check_text
from raftlock.gateways.web.views.history import Histories, Search
from raftlock.gateways.web.views.timeline import Timeline, timeline
from raftlock.gateways.web.visit import Visit
from raftlock_wire.answers import DescriptionWithKeys
from raftlock_wire.limits import NUMBER_MAX, RESOURCE_SIZE_MAX

SHOWN = 20
PAST_THE_HOLDERS = str(NUMBER_MAX)
"""The cursor after the largest token, at which the queue begins."""


class Lock(NamedTuple):
    """What the page of a lock shows."""

    name: str
    present: DescriptionWithKeys
    cursors: Mapping[str, str]
    """Where the pages of `holders` and `queue` begin. Empty for the first."""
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
    cursors = {part: query.get(part, "") for part in ("holders", "queue")}
    first = second = await _page(visit, name, cursors["holders"])
    if first.waiters and (cursors["queue"] or first.cursor):
        second = await _page(visit, name, cursors["queue"] or PAST_THE_HOLDERS)
    has_more_holders = len(first.grants) == SHOWN < first.holders
    has_more_waiters = len(second.queue) < second.waiters
    next_cursors = {
        "holders": first.cursor if has_more_holders else "",
        "queue": second.cursor if has_more_waiters else "",
    }
    search, problem = None, ""
    try:
        search = await histories.advance(visit, name) if visit.has_audit else None
    except InvalidCredentials:
        raise
    except NotServed as error:
        problem = error.why
    present = replace(first, locks=first.grants + second.queue, waiters=second.waiters)
    line = timeline(search.rows if search else [], present, visit.now_us)
    return Lock(name, present, cursors, next_cursors, search, problem, line)


async def _page(visit: Visit, name: str, cursor: str) -> DescriptionWithKeys:
    paging = {"cursor": cursor, "limit": str(SHOWN), "stale": str(visit.cluster is None)}
    request = queries.description(name, paging)
    return await visit.client.ask(request, visit.caller, DescriptionWithKeys)
