"""Fetches the map of a set again, from whichever node answers first."""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from raftlock.client.errors import Refused, Unavailable
from raftlock.client.net.connection import CONNECT_TIMEOUT_S, check_hello
from raftlock.client.net.connector import Connector
from raftlock.client.sharding.directory import Directory, Source
from raftlock.transport.dialer import Dialer
from raftlock_wire.errors import WireError
from raftlock_wire.reading import shard_map
from raftlock_wire.shards import ShardMap

STAGGER_S = 0.1
"""How long a node may take to answer before the next one is asked as well."""


class Report(NamedTuple):
    """What the node at an endpoint says about its set."""

    endpoint: str
    map: ShardMap | None
    """None from an unsharded cluster."""


async def survey(
    directory: Directory,
    sources: Sequence[Source],
    dialer: Dialer,
    connector: Connector,
    key: str | None,
) -> list[Report]:
    """Ask until a node answers that belongs to the directory's set and has seen it form, or all have been asked."""
    reports: list[Report] = []
    asking: set[asyncio.Task[Report | None]] = set()
    unasked = list(reversed(sources))
    try:
        while unasked or asking:
            if unasked:
                asking.add(asyncio.create_task(_ask(dialer, *unasked.pop(), connector, key)))
            done, asking = await asyncio.wait(
                asking, timeout=STAGGER_S, return_when=asyncio.FIRST_COMPLETED
            )
            reports += filter(None, (task.result() for task in done))
            if any(r.map and r.map.set_id and directory.is_same_set(r.map) for r in reports):
                break
    finally:
        for task in asking:
            task.cancel()
    return reports


def successor(directory: Directory, reports: list[Report], *, in_use: bool) -> Report | None:
    """Return the report of another set that the client must move to, if any.

    A formed set is left only if none of its nodes answers and none is `in_use`: one endpoint that
    leads astray must not cost the locks on the other shards. Nor is it left for a cluster that has
    joined no set, since that may be the replacement of a single shard.
    """
    ours = [r.map for r in reports if r.map and directory.is_same_set(r.map)]
    others = [r for r in reports if not directory.is_same_set(r.map)]
    formed = [r for r in others if r.map is None or r.map.set_id]
    if directory.set_id:
        return formed[0] if formed and not (ours or in_use) else None
    if ours:
        # A cluster that waits to replace a shard knows nothing of the set that it is meant for.
        count = len(directory.routes)
        return next((r for r in formed if r.map and len(r.map.routes) == count), None)
    return next(iter(formed + others), None)


async def _ask(
    dialer: Dialer,
    endpoint: str,
    cluster_id: str | None,
    connector: Connector,
    key: str | None,
) -> Report | None:
    wire = connector.connection(lambda _: None, key, cluster_id)
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            await connector.open(wire, endpoint, dialer)
            answer = await wire.hello
        return Report(endpoint, shard_map(check_hello(answer)))
    except OSError, WireError, Unavailable, Refused:
        return None
    finally:
        wire.close()
        wire.abort()
