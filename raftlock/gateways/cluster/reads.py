"""Reads of locks that may take several requests. Each raises `Refused` or `NotServed` if it fails."""

from msgspec.structs import replace

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.budget import Priority
from raftlock.gateways.cluster.shard import ANSWER_TIMEOUT_S, ShardClient
from raftlock.gateways.core.errors import NotServed
from raftlock_wire import requests as r
from raftlock_wire.answers import ClaimInfo, DescriptionWithKeys, LockFound, LockInfo, LockPage


async def get(
    client: ShardClient, request: r.Describe, caller: Caller
) -> tuple[LockInfo | None, DescriptionWithKeys]:
    """Return a name's oldest holder, and a page of its holders and queue."""
    page = await client.ask(request, caller, DescriptionWithKeys)
    lock: LockInfo | None = next(iter(page.grants), None)
    if request.cursor or (lock is None and page.cursor):
        oldest = r.Get(0, request.resource, request.stale)
        lock = (await client.ask(oldest, caller, LockFound, continues=True)).lock
    return lock, page


async def leader(
    client: ShardClient, resource: str, caller: Caller, *, stale: bool
) -> tuple[ClaimInfo | None, int]:
    """Return an election's leader, and `age_ms`. It is the exclusive holder, unless that has not taken up its offer."""
    first = r.Describe(0, resource, "", 1, stale)
    holders, age_ms = await oldest_holders(client, first, caller, Priority.ORDINARY)
    return next((one for one in holders if one.limit == 1 and not one.offer), None), age_ms


async def oldest_holders(
    client: ShardClient, request: r.Describe, caller: Caller, priority: Priority
) -> tuple[list[ClaimInfo], int]:
    """Return as many holders as the request's limit, and `age_ms`. A page may have fewer although more follow."""
    until_s = client.clock() + ANSWER_TIMEOUT_S
    found: list[ClaimInfo] = []
    while client.clock() < until_s:
        page = await client.ask(
            request, caller, DescriptionWithKeys, priority, continues=bool(request.cursor)
        )
        found += page.grants
        if len(found) >= request.limit or page.queue or not page.cursor:
            return found[: request.limit], page.age_ms
        request = replace(request, cursor=page.cursor)
    raise NotServed(unknown=False, why="the holders could not be read in time")


async def list_locks(
    client: ShardClient, request: r.List, caller: Caller, until_s: float
) -> LockPage:
    """Return a page of locks.

    Empty pages, which a node returns while it builds its index, are skipped until `until_s`: a caller that reads only
    the first page would conclude that there are no locks.
    """
    while True:
        page = await client.page(request, caller, LockPage)
        if page.locks or not page.cursor or client.clock() >= until_s:
            return page
        request = replace(request, cursor=page.cursor)
