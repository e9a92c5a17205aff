"""`raftlock bench`: measures a running cluster's throughput and latency from this host."""

import os
import time
from typing import Any

import click

from raftlock.cli.connect import access_key, connect, parse_endpoints, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import emit, fail
from raftlock.cli.params import Duration, Integer, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.shards.leaders import find_leaders
from raftlock.cli.tls import tls
from raftlock.client import AcquireResult, RaftlockError
from raftlock.client.access_keys import key_now
from raftlock.loadgen.load import Tally, run_load, stem_on
from raftlock_wire.limits import ORDINARY_REQUESTS_MAX, SLOTS_MAX

CONNECTIONS_MAX = 1_000
IN_FLIGHT_MAX = ORDINARY_REQUESTS_MAX // 2
"""Half of a node's request budget, which leaves room for real clients."""
WARM_UP_S = 0.5
WHY_S = 2.0
"""The timeout of the acquire that diagnoses a failed run."""


@click.command()
@click.option(
    "--connections",
    type=Integer(1, CONNECTIONS_MAX),
    default=8,
    show_default=True,
    help="Number of connections to each shard, each with its own session.",
)
@click.option(
    "--depth",
    type=Integer(1, SLOTS_MAX),
    default=64,
    show_default=True,
    help="Requests in flight per connection.",
)
@click.option(
    "--seconds",
    "seconds",
    type=Duration("100ms", "1m"),
    default="5s",
    show_default=True,
    help="How long to measure, after a warm-up of 0.5 s.",
)
@json_option
@endpoints_option
def bench(
    connections: int, depth: int, seconds: float, as_json: bool, endpoints: str, timeout: float
) -> None:
    """Measure the throughput and latency of a running cluster.

    Acquires and releases locks in a loop. Each request in flight uses its own lock name (bench:…), so there is no
    contention. Every operation is fsynced on a quorum, as usual. A failover during the run shows up as errors in
    the result. On a set, every shard gets this load at the same time, and the figures are for the whole set.

    This puts real load on the cluster. Locks left over at the end are released or expire within ten seconds.

    \b
    Examples:
      raftlock bench --connections 1 --depth 1 --seconds 10s   # latency
      raftlock bench --connections 16 --depth 256 --json       # throughput

    \b
    Exit codes:
      0   success
      1   the run was aborted, no operation succeeded, or a fencing token
          did not increase
      69  the cluster is unreachable or has no leader
    """
    if connections * depth > IN_FLIGHT_MAX:
        raise click.UsageError(
            f"too many requests in flight (--connections times --depth): {connections * depth} is more than {IN_FLIGHT_MAX}"
        )
    addresses, context, key = parse_endpoints(endpoints), tls(), access_key()

    leaders: list[str] = []

    async def main() -> tuple[Tally, float]:
        leaders.extend(await find_leaders(addresses, timeout))
        return await run_load(
            leaders,
            connections=connections,
            depth=depth,
            seconds=seconds,
            warmup=WARM_UP_S,
            tls=context,
            access_key=key_now(key),
        )

    began = time.monotonic()
    try:
        tally, took = run(main(), Progress("measuring", of_s=seconds + WARM_UP_S))
    except OSError as error:
        took_s = time.monotonic() - began
        fail(
            f"the benchmark was aborted after {took_s:.1f} s: {str(error) or run(why_refused(addresses, len(leaders)))}"
        )
    p50_ms, p90_ms, p99_ms, max_ms = tally.percentiles_ms(0.5, 0.9, 0.99, 1.0)
    values: dict[str, Any] = {
        **({"leaders": leaders} if len(leaders) > 1 else {"leader": leaders[0]}),
        "connections": connections,
        "depth": depth,
        "seconds": round(took, 3),
        "operations": tally.operations,
        "operations_per_second": round(tally.operations / took),
        "p50_ms": p50_ms,
        "p90_ms": p90_ms,
        "p99_ms": p99_ms,
        "max_ms": max_ms,
        "errors": tally.statuses,
        "token_errors": tally.token_errors,
    }
    emit(as_json, values, table(values))
    if tally.token_errors or not tally.operations:
        fail(
            f"{tally.operations} operations succeeded; fencing tokens that did not increase: {tally.token_errors}",
            answered=True,
        )


async def why_refused(addresses: list[str], shard_count: int) -> str:
    """Try one acquire on each shard, and return why it fails.

    The load generator retries refused requests until it times out, which hides the cause.
    """
    try:
        async with connect(",".join(addresses), WHY_S) as client:
            for shard in range(shard_count):
                name = stem_on(shard, shard_count) + os.urandom(3).hex()
                found = await client.try_acquire(name, ttl=WHY_S)
                if isinstance(found, AcquireResult):
                    who = f"shard {shard}" if shard_count > 1 else "the cluster"
                    return f"{who} is refusing acquires: {found.why or found.status.name}"
    except RaftlockError as error:
        return str(error)
    return "its last requests timed out, but the cluster is accepting acquires again"


def table(values: dict[str, Any]) -> str:
    """Return the figures as aligned lines."""
    names = {
        "operations_per_second": "op/s",
        "p50_ms": "p50 ms",
        "p90_ms": "p90 ms",
        "p99_ms": "p99 ms",
        "max_ms": "max ms",
    }
    head = f"{'connections':>11}{'depth':>7}" + "".join(f"{n:>10}" for n in names.values())
    row = f"{values['connections']:>11}{values['depth']:>7}{values['operations_per_second']:>10,}"
    row += "".join(f"{values[key]:>10.2f}" for key in list(names)[1:])
    leaders = values.get("leaders")
    where = (
        f"the leaders of {len(leaders)} shards, {', '.join(leaders)}"
        if leaders
        else f"the leader, {values['leader']}"
    )
    about = (
        f"{values['operations']:,} operations (acquire or release, each fsynced on a quorum) in "
        f"{values['seconds']:.1f} s on {where}"
    )
    refused = ", ".join(f"{count} {name}" for name, count in values["errors"].items())
    return f"{head}\n{row}\n{about}" + (f"\nerrors: {refused}" if refused else "")
