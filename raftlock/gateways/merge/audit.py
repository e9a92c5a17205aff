"""Pages of audit records over several shards: each shard's in log order, and merged by their leaders' clocks."""

import heapq
from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import islice, takewhile
from typing import Any, NamedTuple

from msgspec.structs import replace

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.router import Router, share_of_page, together
from raftlock.gateways.core.errors import AuditDisabled
from raftlock_wire.answers import AuditPage
from raftlock_wire.requests import AuditRead

type Place = tuple[int, int]
"""A log index, and a record's position in that entry."""
type Record = dict[str, Any]


class MergedPage(NamedTuple):
    """A page of the records of several shards."""

    records: list[tuple[int, Record]]
    """Each with the number of its shard."""
    parts: dict[int, AuditPage]
    """What it has of each shard."""


async def read_audit(
    router: Router, places: Mapping[int, Place], request: AuditRead, caller: Caller
) -> MergedPage:
    """Return the records that follow a place in each of some shards."""
    limit = share_of_page(request.limit, len(places))

    async def read(shard: int, place: Place) -> AuditPage:
        part = replace(request, from_index=place[0], from_position=place[1], limit=limit)
        try:
            return await router.clients[shard].page(part, caller, AuditPage)
        except AuditDisabled as error:
            why = error.why if shard == router.own else error.why.replace("this node", "the node")
            raise AuditDisabled(router.label(shard) + why) from None

    pages = await together([read(shard, place) for shard, place in places.items()])
    return merge(dict(zip(places, pages, strict=True)), request.limit)


def merge(pages: Mapping[int, AuditPage], limit: int) -> MergedPage:
    """Merge up to where a shard has records that were not read, since those may be older than the others' next."""
    rows = heapq.merge(*(_rows(shard, page) for shard, page in pages.items()), key=lambda r: r[0])
    known = islice(takewhile(lambda row: row[2], rows), limit)
    records = [(shard, record) for _, shard, record in known]
    counts = Counter(shard for shard, _ in records)
    return MergedPage(records, {shard: _cut(page, counts[shard]) for shard, page in pages.items()})


def _rows(shard: int, page: AuditPage) -> Iterator[tuple[str, int, Record]]:
    """Yield (time, shard, record), and last an empty record, which sorts first, if the shard has more."""
    for record in page.rows:
        yield record["time"], shard, record
    if not page.complete:
        yield "", shard, {}


def _cut(page: AuditPage, count: int) -> AuditPage:
    """Return a page that ends after its first records."""
    if count == len(page.rows):
        return page
    index, position = page.rows[count]["index"], page.rows[count]["position"]
    return replace(
        page,
        rows=page.rows[:count],
        next_index=index,
        next_position=position,
        complete=False,
        spans=[(first, min(last, index)) for first, last in page.spans if first <= index],
    )
