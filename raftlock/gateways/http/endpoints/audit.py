"""GET /api/v1/audit: pages of this node's audit records."""

import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlencode

from aiohttp import web

from raftlock.audit import Oldest
from raftlock.audit.query.rows import OPERATIONS
from raftlock.gateways.http.endpoints.locks import caller_of
from raftlock.gateways.http.parsing.fields import check_text, only, show, text_up_to
from raftlock.gateways.http.parsing.queries import number, query_of
from raftlock.gateways.http.problems import bad_field, line
from raftlock.gateways.http.routes import GET, Routes
from raftlock.gateways.local.client import LocalClient
from raftlock.gateways.local.model import (
    AuditRequest,
)
from raftlock_wire import limits

PATH = "/api/v1/audit"
LIMIT_DEFAULT = 100
FROM = "INDEX or INDEX.POSITION, such as the `nextFrom` of the previous page"
MOMENT = "a timestamp such as 2026-11-25T13:00:00Z, or an age such as 90s, 2h or 7d"
_TEXTS = {
    "resource": limits.RESOURCE_SIZE_MAX,
    "prefix": limits.RESOURCE_SIZE_MAX,
    "owner": limits.OWNER_SIZE_MAX,
    "operation": limits.OPERATION_SIZE_MAX,
}
NAMES = ("from", *_TEXTS, "token", "since", "until", "limit")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}


class RecordsHandler:
    """GET /api/v1/audit."""

    def __init__(self, client: LocalClient, oldest: Callable[[], Oldest | None]) -> None:
        self._oldest = oldest
        self._client = client

    def add_to(self, routes: Routes) -> None:
        """Add the route."""
        routes.add(GET, PATH, self.records)

    async def records(self, request: web.BaseRequest) -> web.Response:
        """GET …?resource=&prefix=&owner=&token=&operation=&since=&until=&from=&limit=."""
        page = records_page(query_of(request.rel_url.raw_query_string))
        found = await self._client.read_audit(page, caller_of(request))
        index, position = found.next_index, found.next_position
        following = None if found.complete else next_path(page, index, position)
        headers = {"Cache-Control": "no-store"}
        if following is not None:
            headers["Link"] = f'<{following}>; rel="next"'
        oldest = self._oldest()
        body = {
            "records": [{k: v for k, v in row.items() if v != ""} for row in found.records],
            "next": following,
            "nextFrom": f"{index}.{position}",
            "complete": found.complete,
            "appliedIndex": found.applied_index,
            "spans": found.spans,
            "oldest": None
            if oldest is None
            else {"index": oldest.entry_index, "time": _text(oldest.wall_us)},
        }
        return web.Response(body=line(body), content_type="application/json", headers=headers)


def records_page(query: Mapping[str, str]) -> AuditRequest:
    """Parse and validate the query string."""
    only(query, NAMES)
    texts = {name: query.get(name) for name in _TEXTS}
    for name, text in texts.items():
        if text is not None:
            check_text(text, name, _TEXTS[name], text_up_to(_TEXTS[name]))
    operation = texts["operation"]
    if operation is not None and operation not in OPERATIONS:
        raise bad_field(
            "operation", f"{show(operation)} is not a known operation", ", ".join(OPERATIONS)
        )
    begin = query.get("from", "1")
    match = re.fullmatch(r"(\d{1,16})(?:\.(\d{1,16}))?", begin, re.ASCII)
    index, position = (int(match[1]), int(match[2] or 0)) if match else (0, 0)
    if not (1 <= index <= limits.NUMBER_MAX and position <= limits.NUMBER_MAX):
        raise bad_field("from", f"{show(begin)} is not allowed", FROM)
    # Read the clock once, or since=1h&until=1h would span a few microseconds.
    now = datetime.now(UTC)
    since_us, until_us = _moment(query, "since", now), _moment(query, "until", now)
    if since_us is not None and until_us is not None and until_us <= since_us:
        # An empty page would suggest that nothing happened in that period.
        problem = f"{_text(until_us)} is not later than since, {_text(since_us)}"
        raise bad_field("until", problem, "a time later than `since`")
    return AuditRequest(
        index,
        position,
        texts["resource"],
        texts["prefix"],
        texts["owner"],
        number(query["token"], "token", limits.NUMBER_MAX) if "token" in query else None,
        texts["operation"],
        since_us,
        until_us,
        number(query.get("limit", str(LIMIT_DEFAULT)), "limit", limits.AUDIT_PAGE_MAX),
    )


def next_path(page: AuditRequest, index: int, position: int) -> str:
    """Return the next page's URL, with relative times made absolute."""
    asked: dict[str, Any] = {
        **{name: getattr(page, name) for name in (*_TEXTS, "token")},
        "since": _text(page.since_us),
        "until": _text(page.until_us),
        "limit": page.limit,
        "from": f"{index}.{position}",
    }
    return f"{PATH}?{urlencode({name: v for name, v in asked.items() if v is not None})}"


def _moment(query: Mapping[str, str], name: str, now: datetime) -> int | None:
    text = query.get(name)
    if text is None:
        return None
    # Query decoding turns the + of a UTC offset into a space, which is undone below.
    ago = re.fullmatch(r"(\d{1,9})([smhd])", text, re.ASCII)
    try:
        if ago is not None:
            moment = now - timedelta(**{_UNITS[ago[2]]: int(ago[1])})
        else:
            moment = datetime.fromisoformat(text.replace(" ", "+"))
            moment = moment if moment.tzinfo else moment.replace(tzinfo=UTC)
        # Clamp instead of refusing: clients use the year 9999 to mean no limit.
        return min(max(0, (moment - _EPOCH) // timedelta(microseconds=1)), limits.NUMBER_MAX)
    except OverflowError, ValueError:
        raise bad_field(name, f"{show(text)} is not allowed", MOMENT) from None


def _text(wall_us: int | None) -> str | None:
    if wall_us is None:
        return None
    return f"{_EPOCH + timedelta(microseconds=wall_us):%Y-%m-%dT%H:%M:%S.%f}Z"
