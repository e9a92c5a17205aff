"""`raftlock shorten-wait`: let a recovered cluster grant locks sooner."""

import math
from typing import Any

import click

from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import emit
from raftlock.cli.params import Duration, json_option
from raftlock.cli.shards.option import chosen, shard_option
from raftlock.client.backup import on_shards


@click.command(name="shorten-wait")
@click.option(
    "--to",
    "remaining_s",
    required=True,
    type=Duration("0", "24h"),
    help="The remaining wait, counted from now. Every old lock and session must have expired by then.",
)
@click.option("--reason", required=True, help="Why this is safe; recorded in the audit log.")
@shard_option("Only this shard.  [default: all]")
@json_option
@endpoints_option
def shorten_wait(
    remaining_s: float,
    reason: str,
    shard: int | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Let a recovered cluster grant locks sooner.

    After `raftlock recover`, the cluster refuses acquires until the old leases have expired. A safe value for --to
    is the longest TTL that any lock or session had, minus the time since the last old node stopped. 0 is safe once
    all the old clients have been stopped.

    The cluster cannot verify the value. If it is too short, two clients may hold the same lock. The command never
    lengthens the wait, and is safe to repeat.

    On a set it covers every shard, so the value must be safe for the old shard that stopped last. A shard's wait
    can be shortened only once it has joined its set. If one shard fails, the others are still shortened.

    \b
    Example:
      raftlock shorten-wait --to 10m --reason "no TTL was above 10m"

    \b
    Exit codes:
      0   success
      1   the cluster refused the change (the message says why)
      69  the cluster, or one of its shards, is unreachable or has no leader
    """

    async def main() -> tuple[int, dict[int, float]]:
        async with connect(endpoints, timeout) as client:
            shards = await client.shards()
            count = len(shards.shards)
            numbers = chosen(shard, count)
            left = await on_shards(
                shards,
                numbers,
                lambda n: client.shard(n).shorten_recovery_wait(remaining_s, reason=reason),
            )
            return count, dict(zip(numbers, left, strict=True))

    count, left_s = run(main(), asking(timeout))
    values: dict[str, Any] = {"status": "OK", "refuses_for_s": max(left_s.values())}
    if count > 1:
        values["shards"] = [{"shard": n, "refuses_for_s": s} for n, s in left_s.items()]
    lines = (
        f"{f'shard {n}' if count > 1 else 'the cluster'} grants locks {f'in {math.ceil(s)} s' if s else 'now'}"
        for n, s in left_s.items()
    )
    emit(as_json, values, "\n".join(lines))
