"""Parses and validates the paths and query strings of reads. Invalid input raises a `Problem`."""

import contextlib
from collections.abc import Mapping
from urllib.parse import parse_qsl, unquote_to_bytes

from raftlock.gateways.http.parsing.fields import (
    BOOLEAN,
    NAME,
    OWNER,
    check_text,
    number,
    only,
    show,
)
from raftlock.gateways.http.problems import bad_field
from raftlock.gateways.merge.watch import Wanted
from raftlock_wire import limits
from raftlock_wire.errors import BadField
from raftlock_wire.messages import ListBy
from raftlock_wire.requests import Describe, List
from raftlock_wire.watching import Cursor, cursors_in

PAGE_LIMIT_DEFAULT = 100
LISTS = {
    "oldest": {
        "prefix": ListBy.PREFIX,
        "owner": ListBy.OWNER,
        "principal": ListBy.HOLDERS_BY_PRINCIPAL,
    },
    "holders": {
        "prefix": ListBy.HOLDERS_BY_PREFIX,
        "owner": ListBy.HOLDERS_BY_OWNER,
        "principal": ListBy.HOLDERS_BY_PRINCIPAL,
    },
    "waiters": {"owner": ListBy.WAITERS_BY_OWNER, "principal": ListBy.WAITERS_BY_PRINCIPAL},
}
"""The list for each value of `show`, by its filter."""
FROM_THE_HOLDERS = "start"
"""The event ID of a reader that does not have all the holders yet."""
EVENT_ID = f"the id of an event, CLUSTER:INDEX:POSITION or {FROM_THE_HOLDERS}"
BETWEEN_SHARDS = ","
"""Separates the parts of a cursor that has one for each shard."""


def resource_in_path(raw: str) -> str:
    """Return the resource of a percent-encoded path segment."""
    try:
        name = unquote_to_bytes(raw).decode()
    except UnicodeDecodeError:
        raise bad_field("resourceId", "not valid UTF-8", NAME) from None
    check_text(name, "resourceId", limits.RESOURCE_SIZE_MAX, NAME)
    return name


def query_of(raw: str) -> dict[str, str]:
    """Decode a query string, refusing invalid UTF-8: with U+FFFD in its place it would name a different lock."""
    try:
        pairs = parse_qsl(raw, keep_blank_values=True, errors="strict")
    except UnicodeDecodeError:
        raise bad_field("query", "not valid UTF-8", "percent-encoded UTF-8") from None
    query: dict[str, str] = {}
    for name, text in pairs:
        if query.setdefault(name, text) != text:
            raise bad_field("query", f"{show(name)} has several values", "each parameter once")
    return query


def page(query: Mapping[str, str]) -> List:
    """Read the query of a list."""
    filters = LISTS["holders"]
    only(query, (*filters, "cursor", "limit", "stale", "show", "shard"))
    given = [name for name in filters if name in query]
    if len(given) > 1:
        # A form or a template sends its unused parameters empty.
        given = [name for name in given if query[name]]
    if len(given) > 1:
        raise bad_field(given[1], f"filter by {given[0]} or by {given[1]}, not both", OWNER)
    name = given[0] if given else "prefix"
    what = query.get(name, "")
    check_text(what, name, limits.RESOURCE_SIZE_MAX, NAME, low=0)
    shown = query.get("show") or "oldest"
    if shown not in LISTS:
        raise bad_field("show", f"{show(shown)} is not allowed", ", ".join(LISTS))
    if name not in LISTS[shown]:
        raise bad_field("owner", f"show={shown} requires it", OWNER)
    return List(0, int(LISTS[shown][name]), what, *_paging(query))


def description(resource: str, query: Mapping[str, str]) -> Describe:
    """Read the query of a get."""
    only(query, ("cursor", "limit", "stale"))
    return Describe(0, resource, *_paging(query))


def _paging(query: Mapping[str, str]) -> tuple[str, int, bool]:
    cursor = query.get("cursor", "")
    check_text(cursor, "cursor", limits.CURSOR_SIZE_MAX, "the cursor from the previous page", low=0)
    limit = number(query.get("limit") or str(PAGE_LIMIT_DEFAULT), "limit", limits.LIST_PAGE_MAX)
    return cursor, limit, stale(query)


def watch(query: Mapping[str, str], last_event_id: str | None) -> Wanted:
    """Read the query of a watch. Last-Event-ID overrides `after`, which stays in the URL on a reconnect."""
    only(query, ("resource", "prefix", "after", "shard"))
    is_prefix = "prefix" in query and not query.get("resource")
    if not is_prefix and (query.get("prefix") or "resource" not in query):
        problem = "give either resource or prefix; an empty prefix matches every lock"
        raise bad_field("resource", problem, NAME)
    field = "prefix" if is_prefix else "resource"
    check_text(query[field], field, limits.RESOURCE_SIZE_MAX, NAME, low=0 if is_prefix else 1)
    if last_event_id:
        return Wanted(is_prefix, query[field], _cursors(last_event_id, "Last-Event-ID"))
    return Wanted(is_prefix, query[field], _cursors(query.get("after", ""), "after"))


def _cursors(text: str, field: str) -> tuple[Cursor, ...]:
    if text in ("", FROM_THE_HOLDERS):
        return ()
    if text.isascii():
        with contextlib.suppress(BadField):
            return tuple(cursors_in(text))
    raise bad_field(field, f"{show(text)} is not allowed", EVENT_ID)


def shard(query: Mapping[str, str], count: int) -> int | None:
    """Return the one of `count` shards that the query is confined to, if any."""
    text = query.get("shard", "")
    if text and text not in map(str, range(count)):
        allowed = f"0 to {count - 1}" if count > 1 else "0, since this cluster is not sharded"
        raise bad_field("shard", f"there is no shard {show(text)}", allowed)
    return int(text) if text else None


def stale(query: Mapping[str, str]) -> bool:
    """Return whether the query allows a stale read from this node's own state."""
    text = query.get("stale", "false")
    if text.lower() not in ("true", "false"):
        raise bad_field("stale", f"{show(text)} is not a boolean", BOOLEAN)
    return text.lower() == "true"
