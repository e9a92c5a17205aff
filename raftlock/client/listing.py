"""The reads that take several pages: everything about one name, and lists of locks."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from typing import Any

from raftlock.client import arguments
from raftlock.client.deferred import values
from raftlock.client.errors import BadRequest, RaftlockError, Unavailable, forcing_of
from raftlock.client.net.dispatcher import Dispatcher
from raftlock.client.net.router import Channel
from raftlock_wire import answers, limits
from raftlock_wire.messages import GrantState, ListBy, Op

type Pages = AsyncIterator[list[values.LockInfo]]

PAGE_AHEAD_AGE_MAX_S = 1.0
"""A caller that is slower gets a new page. If it blocked the loop, the early request may have timed out."""


async def describe(
    dispatcher: Dispatcher, resource: str, stale: bool, entries_max: int | None
) -> values.Description:
    """Return what `AsyncClient.describe` does."""
    resource = arguments.resource(resource)
    left = limits.NUMBER_MAX
    if entries_max is not None:
        left = arguments.integer("entries_max", entries_max, 1, left)
    # By the acquire's key, because a waiter can be repeated from one page to the next.
    found: dict[tuple[int, int, int], values.LockInfo] = {}

    async def fetch(cursor: str) -> answers.DescriptionWithKeys:
        fields = (resource, cursor, min(left - len(found), limits.LIST_PAGE_MAX), stale)
        page = await dispatcher.request(
            answers.DescriptionWithKeys, Op.DESCRIBE, *fields, to=resource
        )
        found.update({(i.session, i.slot, i.n): values.lock_info(i) for i in page.locks})
        return page

    first = page = await fetch("")
    while page.cursor and len(found) < left:
        page = await fetch(page.cursor)
    shards = dispatcher.router.set
    return values.Description(
        resource=resource,
        holders=tuple(info for info in found.values() if info.state is not GrantState.WAITING),
        queue=tuple(info for info in found.values() if info.state is GrantState.WAITING),
        forcings=tuple(map(forcing_of, first.forcings)),
        holder_count=first.holders,
        waiters=first.waiters,
        weight=first.weight,
        limit=first.limit or None,
        etcd_keys=None if shards and shards.shard_of(resource) else first.etcd_keys,
    )


def selection(
    prefix: str, owner: str | None, principal: str | None, session: int | None, waiting: bool
) -> tuple[ListBy, str | int]:
    """Return the fields `by` and `what` for the filters of `AsyncClient.list`. Raise ValueError."""
    if (prefix != "") + sum(one is not None for one in (owner, principal, session)) > 1:
        raise ValueError("list: pass at most one of prefix, owner, principal and session")
    arguments.flag("waiting", waiting)
    if waiting and owner is None and principal is None:
        raise ValueError(
            "waiting: True requires an owner or a principal; `get` shows the queue of a name"
        )
    if session is not None:
        if type(arguments.plain(session)) is not int:
            raise ValueError(f"session: {session!r} is not an integer")
        return ListBy.SESSION, session
    name, what, by = "prefix", prefix, ListBy.HOLDERS_BY_PREFIX
    if owner is not None:
        name, what = "owner", owner
        by = ListBy.WAITERS_BY_OWNER if waiting else ListBy.HOLDERS_BY_OWNER
    elif principal is not None:
        name, what = "principal", principal
        by = ListBy.WAITERS_BY_PRINCIPAL if waiting else ListBy.HOLDERS_BY_PRINCIPAL
    if not isinstance(what, str):
        raise ValueError(f"{name}: {what!r} is not a string")
    return by, what


async def pages(dispatcher: Dispatcher, by: ListBy, what: str | int, stale: bool) -> Pages:
    """Yield a list's pages. It starts again if the number of shards changes before the first."""
    await dispatcher.placed()
    while True:
        count, has_begun = dispatcher.router.count, False
        try:
            async for page in _merged_pages(dispatcher, by, what, stale):
                has_begun = True
                yield page
            return
        except Unavailable:
            if has_begun or count == dispatcher.router.count:
                raise
        except BadRequest as error:
            if error.field in ("by", "code"):
                raise RaftlockError("a node's release is too old for this list") from error
            raise


def _merged_pages(dispatcher: Dispatcher, by: ListBy, what: str | int, stale: bool) -> Pages:
    shards = dispatcher.shards_of(str(what) if by is ListBy.HOLDERS_BY_PREFIX else "")
    if by is ListBy.SESSION and len(shards) > 1:
        raise ValueError(
            "session: each shard numbers its own sessions, so say which with client.shard(n)"
        )
    lists = [
        _shard_pages(dispatcher, dispatcher.router.channel(shard), by, what, stale)
        for shard in shards
    ]
    if len(lists) == 1:
        return lists[0]
    from raftlock.client.sharding.lists import merged

    return merged(lists, by)


async def _shard_pages(
    dispatcher: Dispatcher, channel: Channel, by: ListBy, what: str | int, stale: bool
) -> Pages:
    """Yield a shard's pages. The node works on the next one while this one is decoded and used."""

    def fetch(cursor: str) -> Coroutine[Any, Any, answers.LockPage]:
        request = (int(by), what, cursor, limits.LIST_PAGE_MAX, stale)
        return dispatcher.request(answers.LockPage, Op.LIST, *request, to=channel)

    loop = asyncio.get_running_loop()
    answer = await fetch("")
    while cursor := answer.cursor:
        ahead = asyncio.Task(fetch(cursor), loop=loop, eager_start=True)
        # The caller may never come back for it, and then its error is not worth a log record.
        ahead.add_done_callback(lambda task: task.cancelled() or task.exception())
        try:
            await asyncio.sleep(0)  # sends the request
            fresh_until = loop.time() + PAGE_AHEAD_AGE_MAX_S
            yield [*map(values.lock_info, answer.locks)]
            answer = await (ahead if loop.time() < fresh_until else fetch(cursor))
        finally:
            ahead.cancel()
    yield [*map(values.lock_info, answer.locks)]
