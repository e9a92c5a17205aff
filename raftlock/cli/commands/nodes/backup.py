"""`raftlock backup`: saves what a recovery needs from a running cluster, or verifies a backup."""

import sys
from contextlib import redirect_stdout
from typing import TYPE_CHECKING, Any

import click

from raftlock.cli.commands.nodes.backup_files import load, located, s3_options
from raftlock.cli.connect import connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import counted, emit, printable
from raftlock.cli.params import UserPath, json_option
from raftlock.cli.progress import Progress
from raftlock.client.backup import Contents, read_shards

if TYPE_CHECKING:
    from raftlock.admin.backup.format import AnyBackup, Backup
    from raftlock.admin.backup.location import Location, Pipe


@click.command()
@click.argument("destination", metavar="FILE|s3://BUCKET/KEY|-", type=UserPath(readable=False))
@click.option(
    "--verify",
    is_flag=True,
    help="Take no backup, but check that this one can be restored. It needs no cluster.",
)
@s3_options
@json_option
@endpoints_option
def backup(
    destination: str,
    verify: bool,
    s3_endpoint: str | None,
    s3_region: str | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Back up a running cluster to a file, S3 or stdout.

    The backup holds what `raftlock recover` needs: the cluster settings, the etcd keys that have no lease, and the
    last fencing token. Locks are not saved, because a recovery ends them all. With an access file, the client needs
    the permission `backup`.

    Given any node of a set of shards, it saves all shards in one backup. If one cannot be read, it saves nothing.

    A backup never replaces anything. If the destination is a directory or ends in /, the backup gets a name with
    the time. S3 credentials come from the AWS_ variables, a profile or a role. With -, the backup goes to stdout
    and all messages to stderr, and --verify reads stdin.

    \b
    Examples:
      raftlock backup locks.backup
      raftlock backup s3://backups/raftlock/
      raftlock backup - | age -r "$RECIPIENT" > locks.backup.age
      raftlock backup --verify locks.backup

    \b
    Exit codes:
      0   success
      1   the backup was refused, cannot be stored, or fails --verify
      69  the cluster, or one of its shards, is unreachable or has no leader
    """
    with located(destination, s3_endpoint, s3_region) as location:
        if verify:
            saved, _ = load(location)
        else:
            location, saved = _take(location, endpoints, timeout)
    with redirect_stdout(sys.stderr if destination == "-" and not verify else sys.stdout):
        _report(location, saved, "verified" if verify else "saved", as_json)


def _take(
    location: Location | Pipe, endpoints: str, timeout_s: float
) -> tuple[Location | Pipe, AnyBackup]:
    from raftlock.admin.backup.format import encode, from_pages

    location.check_free()
    progress = Progress("backing up")

    def show(done: int, total: int) -> None:
        progress.detail = f"{done:,} of {total:,} keys, locks and sessions"

    async def read() -> list[Contents]:
        async with connect(endpoints, timeout_s) as client:
            return await read_shards(client, show)

    saved = from_pages(run(read(), progress))
    location = location.named_for(saved)
    with Progress(f"writing {location}"):
        location.write(encode(saved))
    return location, saved


def _report(location: Location | Pipe, saved: AnyBackup, verb: str, as_json: bool) -> None:
    from raftlock.admin.backup.format import SetBackup
    from raftlock.audit.query.rows import iso

    described = [_describe(shard) for shard in saved.shards]
    values, lines = described[0]
    if isinstance(saved, SetBackup):
        shards = [{"shard": number, **one} for number, (one, _) in enumerate(described)]
        values = {"set_id": saved.set_id, "taken_at": iso(saved.wall_us), "shards": shards}
        lines = [f"set {saved.set_id} of {len(shards)} shards"]
        for number, (_, (cluster, contents)) in enumerate(described):
            lines += [f"shard {number}: {cluster}", f"  {contents}"]
    text = "\n".join(map(printable, [f"{verb} {location}", *lines]))
    emit(as_json, {"status": "OK", "location": str(location), **values}, text)


def _describe(saved: Backup) -> tuple[dict[str, Any], list[str]]:
    """Return what a backup holds of one cluster, as JSON values and as two lines."""
    from raftlock.audit.query.rows import iso

    values = {
        "cluster_id": saved.cluster_id,
        "index": saved.index,
        "taken_at": iso(saved.wall_us),
        "keys": len(saved.keys),
        "token": saved.token,
        "longest_ttl_s": saved.longest_ttl_ms / 1_000,
        "settings": saved.settings,
    }
    return values, [
        f"cluster {saved.cluster_id} at index {saved.index}, taken {values['taken_at']}",
        f"{counted(len(saved.keys), 'etcd key')}, last token {saved.token}, longest TTL {saved.longest_ttl_ms / 1_000:g} s",
    ]
