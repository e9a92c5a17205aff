"""What only a set of shards must show: a shard fails alone, and refuses the names of the others."""

import asyncio
import time
from collections.abc import Sequence
from typing import NamedTuple

from chaos.checks import Check
from chaos.nodes import Nodes
from chaos.raw import STRAY
from chaos.report import Fault
from chaos.workloads.exclusive import name_on
from raftlock.client import AsyncClient, RaftlockError, Unavailable
from tests.verification.linearizability import Operation, Outcome

ALONE = "a shard fails alone"
FOREIGN = "foreign names are refused"
SERVES_S = 120.0
"""A shard that has not granted a free name by then never will."""
GIVES_UP_S = 1.0
REFUSALS_MIN = 10


class Outage(NamedTuple):
    """A time in which all nodes of one shard were down, and nothing else was wrong."""

    fault: Fault
    problems: list[str]


async def grants_a_name(client: AsyncClient, number: int, count: int) -> str:
    """Take a name of one shard that no worker uses. Return what went wrong, or ""."""
    name = name_on(number, count, "probe:")
    try:
        async with client.lock(name, wait=SERVES_S):
            return ""
    except RaftlockError as error:
        return f"shard {number} did not grant {name!r}: {error}"


async def outage(nodes: Nodes, down: int) -> Outage:
    """Kill a shard, use the others through a client whose endpoints are all dead, and start it again."""
    count, endpoints = len(nodes.shards), nodes.endpoints_of(down)
    async with (
        AsyncClient(endpoints, request_timeout=SERVES_S) as old,
        AsyncClient(nodes.endpoints, request_timeout=SERVES_S) as new,
        AsyncClient(endpoints, request_timeout=GIVES_UP_S) as hasty,
    ):
        problems = [await grants_a_name(old, down, count)]
        await hasty.acquire(name_on(down, count, "hasty:"), wait=SERVES_S)
        for node_id in nodes.shards[down]:
            nodes.kill(node_id)
        begin_ns = time.monotonic_ns()
        problems += await asyncio.gather(
            *(grants_a_name(one, n, count) for one in (old, new) for n in range(count) if n != down)
        )
        problems.append(await _is_refused(hasty, down, count))
        fault = Fault("one shard down", f"shard {down}", begin_ns, time.monotonic_ns())
        nodes.heal()
        problems.append(await grants_a_name(new, down, count))
    return Outage(fault, [f"with shard {down} down: {one}" for one in problems if one])


async def _is_refused(client: AsyncClient, down: int, count: int) -> str:
    try:
        await client.get(name_on(down, count, "probe:"))
    except Unavailable as error:
        return "" if f"shard {down}" in str(error) else f"the error names no shard: {error}"
    return "a read of its name was answered"


def checks(ops: Sequence[Operation], outages: Sequence[Outage]) -> list[Check]:
    """Judge the outages, and what the clients were told that sent names to the wrong shard."""
    alone = [problem for outage in outages for problem in outage.problems]
    strays = [op for op in ops if STRAY in str(op.process) and op.f == "acquire"]
    refusals = sum(op.status == "BAD_REQUEST" for op in strays)
    foreign = [
        f"another shard served {op.resource!r}: {op}"
        for op in strays
        if op.outcome is not Outcome.INFO and op.status not in ("BAD_REQUEST", "SESSION_EXPIRED")
    ]
    if refusals < REFUSALS_MIN:
        foreign.append(f"undecided: only {refusals} refusals, of at least {REFUSALS_MIN}")
    return [
        Check(ALONE, f"each of {len(outages)} shards was down in turn", alone),
        Check(FOREIGN, f"{refusals} acquires at the wrong shard refused", foreign),
    ]
