"""`raftlock shorten-wait`: let a recovered cluster grant locks sooner."""

import math

import click

from raftlock.cli.asking import asking, connect, endpoints_option, run
from raftlock.cli.common import Duration, emit, json_option


@click.command(name="shorten-wait")
@click.option(
    "--to",
    "remaining_s",
    required=True,
    type=Duration("0", "24h"),
    help="Every lock and session of the old cluster is over within this time from now.",
)
@click.option("--reason", required=True, help="Why that is safe; it is kept in the audit log.")
@json_option
@endpoints_option
def shorten_wait(
    remaining_s: float, reason: str, as_json: bool, endpoints: str, timeout: float
) -> None:
    """Shorten the time for which a cluster refuses acquires after `raftlock recover`.

    The wait lets the old cluster's leases run out. The longest ttl that any lock or session had is safe, less the time since
    the last old node stopped. So is 0, once all old clients are stopped. With less, two clients may hold one lock: the cluster
    cannot check this. The wait never gets longer, and repeating the command is harmless.

    \b
    Example: raftlock shorten-wait --to 10m --reason "no ttl is above 10m"
    Exit codes: 0; 1 refused, with the reason; 69 no node leads.
    """

    async def main() -> float:
        async with connect(endpoints, timeout) as client:
            return await client.shorten_recovery_wait(remaining_s, reason=reason)

    left_s = run(main(), asking(timeout))
    when = f"in {math.ceil(left_s)} s" if left_s else "now"
    emit(as_json, {"status": "OK", "refuses_for_s": left_s}, f"the cluster grants locks {when}")
