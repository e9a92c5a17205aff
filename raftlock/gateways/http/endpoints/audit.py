"""GET /api/v1/audit: pages of this node's audit records, and of one node's in each other shard."""

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlencode

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.router import Router, together
from raftlock.gateways.http.callers import caller_of
from raftlock.gateways.http.endpoints.locks import answer
from raftlock.gateways.http.parsing.fields import check_text, number, only, show, text_up_to
from raftlock.gateways.http.parsing.queries import BETWEEN_SHARDS, query_of, shard
from raftlock.gateways.http.problems import bad_field
from raftlock.gateways.http.routes import GET, Routes
from raftlock.gateways.merge.audit import Place, read_audit
from raftlock.gateways.net.http1 import Request, Response, header_lines
from raftlock_wire import limits
from raftlock_wire.answers import AuditPage
from raftlock_wire.requests import AuditRead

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
NAMES = ("from", *_TEXTS, "token", "since", "until", "limit", "shard")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}


class RecordsHandler:
    """GET /api/v1/audit."""

    def __init__(self, router: Router) -> None:
        self._router = router

    def add_to(self, routes: Routes) -> None:
        """Add the route."""
        routes.add(GET, PATH, self.records)

    async def records(self, request: Request) -> Response:
        """GET …?resource=&prefix=&owner=&token=&operation=&since=&until=&from=&limit=&shard=."""
        router, query = self._router, query_of(request.query)
        page, caller = records_page(query), await caller_of(request)
        chosen = only_one = shard(query, router.count)
        if chosen is None and page.resource is not None:
            only_one = router.number_of(page.resource)
        shards = router.covering(page.prefix or "", only=only_one)
        records, parts = await read_audit(router, _places_in(query, shards), page, caller)
        places = [(part.next_index, part.next_position) for part in parts.values()]
        is_complete = all(part.complete for part in parts.values())
        following = None if is_complete else next_path(page, places, chosen)
        coverage = await together([self._coverage(n, parts[n], caller) for n in shards])
        body = {
            "records": [self._record(*one) for one in records],
            "next": following,
            "nextFrom": _from_text(places),
            "complete": is_complete,
            **(coverage[0] if len(shards) == 1 else {}),
        }
        if router.count > 1:
            body["shards"] = [{"shard": n, **one} for n, one in zip(shards, coverage, strict=True)]
        response = answer(body)
        if following is not None:
            response.headers += header_lines({"Link": f'<{following}>; rel="next"'})
        return response

    def _record(self, number: int, row: Mapping[str, Any]) -> dict[str, Any]:
        record = {name: value for name, value in row.items() if value != ""}
        if self._router.count > 1:
            record["shard"] = number
        return record

    async def _coverage(self, number: int, part: AuditPage, caller: Caller) -> dict[str, Any]:
        """Return which part of a shard's log the node that was read has."""
        status = await self._router.clients[number].status(caller)
        index, wall_us = status.get("audit_first_index", 0), status.get("audit_first_us", 0)
        oldest = {"index": index, "time": _text(wall_us)} if index else None
        return {"appliedIndex": part.applied_index, "spans": part.spans, "oldest": oldest}


def records_page(query: Mapping[str, str]) -> AuditRead:
    """Parse and validate the query string."""
    only(query, NAMES)
    texts = {name: query.get(name) for name in _TEXTS}
    for name, text in texts.items():
        if text is not None:
            check_text(text, name, _TEXTS[name], text_up_to(_TEXTS[name]))
    operation = texts["operation"]
    from raftlock.audit.query.rows import OPERATIONS

    if operation is not None and operation not in OPERATIONS:
        raise bad_field(
            "operation", f"{show(operation)} is not a known operation", ", ".join(OPERATIONS)
        )
    (index, position), *_ = _places(query)
    # Read the clock once, or since=1h&until=1h would span a few microseconds.
    now = datetime.now(UTC)
    since_us, until_us = _moment(query, "since", now), _moment(query, "until", now)
    if since_us is not None and until_us is not None and until_us <= since_us:
        # An empty page would suggest that nothing happened in that period.
        problem = f"{_text(until_us)} is not later than since, {_text(since_us)}"
        raise bad_field("until", problem, "a time later than `since`")
    return AuditRead(
        0,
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


def _places(query: Mapping[str, str]) -> list[Place]:
    text, places = query.get("from", "1"), []
    for part in text.split(BETWEEN_SHARDS):
        match = re.fullmatch(r"(\d{1,16})(?:\.(\d{1,16}))?", part, re.ASCII)
        index, position = (int(match[1]), int(match[2] or 0)) if match else (0, 0)
        if not (1 <= index <= limits.NUMBER_MAX and position <= limits.NUMBER_MAX):
            raise bad_field("from", f"{show(text)} is not allowed", FROM)
        places.append((index, position))
    return places


def _places_in(query: Mapping[str, str], shards: Sequence[int]) -> dict[int, Place]:
    """Return where to begin in each shard."""
    places = _places(query)
    if places == [(1, 0)]:
        places *= len(shards)
    if len(places) != len(shards):
        problem = f"it has a place in {len(places)} log(s), but this query reads {len(shards)}"
        allowed = "the `nextFrom` of the same query, or an index together with `shard`"
        raise bad_field("from", problem, allowed)
    return dict(zip(shards, places, strict=True))


def _from_text(places: Sequence[Place]) -> str:
    return BETWEEN_SHARDS.join(f"{index}.{position}" for index, position in places)


def next_path(page: AuditRead, places: Sequence[Place], only_shard: int | None = None) -> str:
    """Return the next page's URL, with relative times made absolute."""
    asked: dict[str, Any] = {
        **{name: getattr(page, name) for name in (*_TEXTS, "token")},
        "since": _text(page.since_us),
        "until": _text(page.until_us),
        "limit": page.limit,
        "from": _from_text(places),
        "shard": only_shard,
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
