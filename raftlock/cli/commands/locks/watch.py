"""`raftlock watch`: prints the changes of a lock, or of all locks under a prefix."""

from dataclasses import asdict

import click

from raftlock.cli.commands.locks.lock_json import utc
from raftlock.cli.connect import connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.following import follow
from raftlock.cli.output import emit, printable
from raftlock.cli.params import json_option
from raftlock.cli.shards.option import shard_option
from raftlock.client import Change


@click.command()
@click.argument("name", required=False)
@click.option("--prefix", help="Watch all locks whose names start with this; '' is every lock.")
@click.option(
    "--cursor", help="Continue after the change that had this `cursor` in the output of --json."
)
@shard_option("Watch only this shard.")
@json_option
@endpoints_option
def watch(
    name: str | None,
    prefix: str | None,
    cursor: str | None,
    shard: int | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Print the changes of locks as they happen, until Ctrl-C.

    Give NAME or --prefix. The output begins with `reset`, one `holder` line for each current holder, and `synced`.
    Every change follows once, in order: `granted`, `offered`, `taken_up`, `metadata`, `ending` or `ended`. Another
    `reset` means that changes were missed, and is followed by the holders again.

    A line has the kind, name, owner, token and cause, separated by tabs. If its node fails, the watch resumes on
    another. On a set, changes are in order within each shard.

    \b
    Examples:
      raftlock watch nightly
      raftlock watch --prefix jobs/ --json

    \b
    Exit codes:
      69   the cluster is unreachable or has no leader at the start
      130  interrupted by Ctrl-C
    """
    if (name is None) == (prefix is None):
        raise click.UsageError("give either NAME or --prefix")

    async def main() -> None:
        async with connect(endpoints, timeout, shard=shard) as client:
            async for change in follow(client.watch(name, prefix=prefix, cursor=cursor)):
                since = utc(change.since) if change.token else None
                emit(as_json, asdict(change) | {"since": since}, _line(change))

    run(main())


def _line(change: Change) -> str:
    fields = (change.kind, change.resource, change.owner, change.token, change.cause)
    return "\t".join(printable(str(field or "-")) for field in fields)
