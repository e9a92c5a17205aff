"""`raftlock shorten-wait`: let a recovered cluster grant locks sooner."""

import math

import click

from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import emit
from raftlock.cli.params import Duration, json_option


@click.command(name="shorten-wait")
@click.option(
    "--to",
    "remaining_s",
    required=True,
    type=Duration("0", "24h"),
    help="The remaining wait, counted from now. Every old lock and session must have expired by then.",
)
@click.option("--reason", required=True, help="Why this is safe; recorded in the audit log.")
@json_option
@endpoints_option
def shorten_wait(
    remaining_s: float, reason: str, as_json: bool, endpoints: str, timeout: float
) -> None:
    """Let a recovered cluster grant locks sooner.

    After `raftlock recover`, the cluster refuses acquires until the old leases have expired. A safe value for --to
    is the longest TTL that any lock or session had, minus the time since the last old node stopped. 0 is safe once
    all the old clients have been stopped.

    The cluster cannot verify the value. If it is too short, two clients may hold the same lock. The command never
    lengthens the wait, and is safe to repeat.

    \b
    Example:
      raftlock shorten-wait --to 10m --reason "no TTL was above 10m"

    \b
    Exit codes:
      0   success
      1   the cluster refused the change (the message says why)
      69  the cluster is unreachable or has no leader
    """

    async def main() -> float:
        async with connect(endpoints, timeout) as client:
            return await client.shorten_recovery_wait(remaining_s, reason=reason)

    left_s = run(main(), asking(timeout))
    when = f"in {math.ceil(left_s)} s" if left_s else "now"
    emit(as_json, {"status": "OK", "refuses_for_s": left_s}, f"the cluster grants locks {when}")
