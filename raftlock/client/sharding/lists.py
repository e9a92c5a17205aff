"""Merges the lists of several shards, holding one page of each."""

import asyncio
from bisect import bisect_right
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import batched
from typing import Any

from raftlock.client.values import LockInfo
from raftlock_wire.limits import LIST_PAGE_MAX
from raftlock_wire.messages import ListBy

type Pages = AsyncIterator[list[LockInfo]]


def _by_owner(info: LockInfo) -> tuple[int, str, int]:
    is_plain = info.names == 1 and (info.claim is None or info.claim.kind == "exclusive")
    return (0, info.resource, 0) if is_plain else (1, "", info.token)


_ORDERS: dict[ListBy, Callable[[LockInfo], Any]] = {
    # Python compares code points, which is the order of their UTF-8 bytes.
    ListBy.HOLDERS_BY_PREFIX: lambda info: info.resource,
    ListBy.HOLDERS_BY_OWNER: _by_owner,
    ListBy.HOLDERS_BY_PRINCIPAL: _by_owner,
    ListBy.WAITERS_BY_OWNER: lambda _: 0,
    ListBy.WAITERS_BY_PRINCIPAL: lambda _: 0,
}


async def merged(lists: Sequence[Pages], by: ListBy) -> Pages:
    """Yield at least one page, in the order that each shard's list has. None comes before all have answered."""
    key = _ORDERS[by]
    unsent: dict[Pages, list[LockInfo]] = {pages: [] for pages in lists}
    while unsent:
        empty = [pages for pages, infos in unsent.items() if not infos]
        for pages, infos in zip(empty, await _next_of_each(empty), strict=True):
            if infos is None:
                del unsent[pages]
            else:
                unsent[pages] = infos
        ready: list[LockInfo] = []
        if unsent and all(unsent.values()):
            # No later page has anything before the page that ends first.
            bound = min(key(infos[-1]) for infos in unsent.values())
            for infos in unsent.values():
                end = len(infos) if key(infos[-1]) == bound else bisect_right(infos, bound, key=key)
                ready += infos[:end]
                del infos[:end]
        ready.sort(key=key)
        for page in list(batched(ready, LIST_PAGE_MAX, strict=False)) or [()]:
            yield list(page)


async def _next_of_each(lists: Sequence[Pages]) -> list[list[LockInfo] | None]:
    async def next_page(pages: Pages) -> list[LockInfo] | None:
        return await anext(pages, None)

    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(next_page(pages)) for pages in lists]
    except ExceptionGroup as failures:
        raise failures.exceptions[0] from None
    return [task.result() for task in tasks]
