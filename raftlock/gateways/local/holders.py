"""Reads the holders and the queue of one name, a page at a time."""

from collections.abc import Callable
from typing import Any

from raftlock.gateways.local.connection import LocalConnection
from raftlock.gateways.local.errors import NotServed
from raftlock.gateways.local.model import DescribeRequest, Description, LockInfo
from raftlock_wire import answers
from raftlock_wire.limits import LIST_PAGE_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status


async def get(
    connection: LocalConnection, resource: str, *, until_s: float | None, stale: bool = False
) -> LockInfo | None:
    """Return the oldest holder, without its claim."""
    reply = await connection.call(Op.GET, resource, stale, until_s=until_s)
    reply.expect(Status.OK)
    info: Any = reply.read(answers.LockFound).lock
    return None if info is None else LockInfo.from_wire(info)


async def describe(
    connection: LocalConnection, request: DescribeRequest, *, until_s: float | None
) -> Description:
    """Return one page, or raise `Refused` or `NotServed`."""
    reply = await connection.call(Op.DESCRIBE, *request, until_s=until_s)
    reply.expect(Status.OK)
    return Description.from_wire(reply.read(answers.DescriptionWithKeys))


async def find_holders(
    connection: LocalConnection,
    resource: str,
    *,
    count: int,
    until_s: float | None,
    where: Callable[[LockInfo], bool] | None = None,
    stale: bool = False,
) -> tuple[list[LockInfo], int]:
    """Return up to `count` holders that `where` accepts, oldest first, and how stale they may be."""
    request = DescribeRequest(resource, "", LIST_PAGE_MAX if where else count, stale)
    found: list[LockInfo] = []
    while True:
        page = await describe(connection, request, until_s=until_s)
        found += filter(where, page.holders)
        if len(found) >= count or page.queue or not page.cursor:
            return found[:count], page.age_ms
        if until_s is not None and connection.clock() >= until_s:
            raise NotServed(unknown=False, why="the holders could not be read in time")
        request = request._replace(cursor=page.cursor)
