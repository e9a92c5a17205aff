"""Clients for the administration of single shards."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import NamedTuple

import click

from raftlock.cli.connect import connect, parse_endpoints
from raftlock.cli.output import warn
from raftlock.cli.shards.option import chosen, named, the_one
from raftlock.cli.shards.survey import survey
from raftlock.client import AsyncClient, OutcomeUnknown, Unavailable


class Chosen(NamedTuple):
    """The shards that a command acts on."""

    shard_count: int
    clients: dict[int, AsyncClient]
    """By shard number."""


@asynccontextmanager
async def shard_clients(
    endpoints: str,
    timeout_s: float,
    shard: int | None,
) -> AsyncIterator[Chosen]:
    """Yield a client for --shard, or else for every shard.

    Shards that have not joined a set do not know each other, so "every" then means those in --endpoints.
    """
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(connect(endpoints, timeout_s))
        found = await client.shards()
        count = len(found.shards)
        numbers = chosen(shard, count)
        if count == 1:
            yield Chosen(count, {0: client})
            return
        if found.set_id:
            yield Chosen(count, {number: client.shard(number) for number in numbers})
            return
        nodes = await survey(parse_endpoints(endpoints), timeout_s, lambda _: ())
        clients = {}
        for one in nodes.shards:
            if one.number in numbers and one.statuses:
                its = connect(",".join(one.statuses), timeout_s)
                clients[one.number] = (await stack.enter_async_context(its)).shard(one.number)
        if not clients:
            raise click.UsageError(
                f"these nodes have not joined a set, so they cannot reach shard {shard}: give one of its nodes in --endpoints"
            )
        if shard is None and len(clients) < count:
            warn(f"these nodes have not joined a set, so this concerns only {named(clients)}")
        yield Chosen(count, clients)


@asynccontextmanager
async def shard_client(
    endpoints: str,
    timeout_s: float,
    shard: int | None,
) -> AsyncIterator[AsyncClient]:
    """Yield a client for --shard. Raise UsageError if it is needed and missing."""
    async with shard_clients(endpoints, timeout_s, shard) as (count, clients):
        yield clients[the_one(shard, count) if len(clients) > 1 else min(clients)]


async def from_each[Value](
    shards: Chosen, ask: Callable[[AsyncClient], Awaitable[Value]]
) -> dict[int, Value]:
    """Ask the shards in parallel. If one is unavailable, fail and name it rather than return a part."""

    async def one(number: int) -> Value:
        try:
            return await ask(shards.clients[number])
        except (Unavailable, OutcomeUnknown) as error:
            if len(shards.clients) == 1:
                raise
            problem = str(error).removeprefix(f"shard {number}: ")
            raise Unavailable(
                f"shard {number}: {problem}; --shard selects a single shard"
            ) from error

    try:
        async with asyncio.TaskGroup() as group:
            tasks = {number: group.create_task(one(number)) for number in shards.clients}
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return {number: task.result() for number, task in tasks.items()}
