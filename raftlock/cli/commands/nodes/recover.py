"""`raftlock recover`: builds a new cluster from a backup, or from one node's data."""

import time
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftlock.cli.commands.nodes.backup_files import load, located, s3_options
from raftlock.cli.output import emit, fail
from raftlock.cli.params import Duration, Integer, UserPath, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.times import FORMS, moment
from raftlock.server.config.schema import ConfigError, check_address
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import NODE_ID_MAX

if TYPE_CHECKING:
    from raftlock.admin.recover import Old


@click.command()
@click.option(
    "--from",
    "source",
    required=True,
    type=UserPath(readable=False),
    metavar="BACKUP|DIRECTORY",
    help="A backup, as a file or s3://BUCKET/KEY. Or the data directory of a stopped node: if you have several, the one that was written last.",
)
@click.option(
    "--data-dir",
    required=True,
    type=UserPath(file_okay=False, path_type=Path),
    help="The new data directory. It must be empty or not exist.",
)
@click.option(
    "--old-stopped-at",
    metavar="TIME",
    default=None,
    help=f"When the last old node stopped, as an age or a timestamp: {FORMS}. Not for a backup.  [default: now]",
)
@click.option(
    "--longest-ttl",
    "longest_s",
    type=Duration("0", "24h"),
    default="24h",
    show_default=True,
    help="The longest TTL that any lock or session had. Acquires are refused for this long after the old nodes stopped.",
)
@click.option(
    "--accept-overlap",
    is_flag=True,
    help="Grant locks immediately. Unsafe: an old holder may still be working when its lock is granted again.",
)
@click.option(
    "--token-floor",
    type=Integer(0, (1 << 53) - 1),
    metavar="TOKEN",
    default=0,
    help="Also keep new fencing tokens above this value, such as the largest token that your databases have stored.",
)
@click.option(
    "--node-id",
    type=Integer(1, NODE_ID_MAX),
    metavar="ID",
    help="The new node's ID.  [default: the directory's, or 1 for a backup]",
)
@click.option(
    "--peer",
    default=None,
    metavar="HOST:PORT",
    help="The node's peer address. Required for a backup, or if it has changed.",
)
@click.option(
    "--client",
    default=None,
    metavar="HOST:PORT",
    help="The node's client address. Required for a backup, or if it has changed.",
)
@s3_options
@json_option
def recover(
    source: str,
    data_dir: Path,
    old_stopped_at: str | None,
    longest_s: float,
    accept_overlap: bool,
    token_floor: int,
    node_id: int | None,
    peer: str | None,
    client: str | None,
    s3_endpoint: str | None,
    s3_region: str | None,
    as_json: bool,
) -> None:
    """Rebuild a lost cluster from a backup or from one node.

    This is a last resort. If a majority of the nodes can be restarted, do that instead: nothing is lost that way.

    Creates the data directory of a new single-node cluster with a new cluster ID. Settings and etcd keys without a
    lease are kept. No lock or session survives. Fencing tokens continue above the old ones, for which this machine's
    clock must be right. The new cluster refuses acquires until every old lease must have expired: 24 hours, unless
    --longest-ttl and --old-stopped-at safely shorten that.

    \b
    Steps:
      1. Stop all the old nodes, and make sure that none starts again.
      2. Run this command as the user that the node runs as.
      3. Start `raftlock server` on the new directory.
      4. Start the other nodes with empty directories, and add them with
         `raftlock members add`.

    \b
    Examples:
      raftlock recover --from locks.backup --data-dir /var/lib/raftlock \\
          --peer 10.0.0.1:7411 --client 10.0.0.1:7401 --longest-ttl 30m
      raftlock recover --from /var/lib/raftlock.old \\
          --data-dir /var/lib/raftlock --old-stopped-at 20m --longest-ttl 30m

    \b
    Exit codes:
      0   success
      1   the backup or directory cannot be recovered (the message says why)
    """
    # Imported here, so that the other commands work in a client-only installation.
    from raftlock.admin import recover as recovery
    from raftlock.admin.backup.location import is_url
    from raftlock.audit.query.rows import iso
    from raftlock.storage import OsDisk, StorageError

    for name, address in (("peer", peer), ("client", client)):
        if address is not None:
            try:
                check_address(name, address)
            except ConfigError as error:
                raise click.UsageError(f"--{name}: {error.problem}") from error
    if not is_url(source) and not Path(source).exists():
        raise click.UsageError(f"--from: {source} does not exist")
    stopped_us = _stopped_us(old_stopped_at)
    if data_dir.exists() and OsDisk(data_dir).list():
        raise click.UsageError(f"--data-dir: {data_dir} is not empty")
    is_backup = not Path(source).is_dir()
    if is_backup:
        with located(source, s3_endpoint, s3_region) as location:
            _, old = load(location)
        _check_backup_flags(old_stopped_at, peer, client)
    else:
        old = _read_directory(Path(source))
    if node_id is not None:
        old = old._replace(node_id=NodeId(node_id))
    member = old.member
    if member is None and not (peer and client):
        raise click.UsageError(
            "this node had been removed from its cluster, so its addresses are unknown: give --peer and --client"
        )
    now_us = time.time_ns() // 1_000
    try:
        refuse_us = (
            None
            if accept_overlap
            else recovery.refuse_for_us(
                old, longest_us=round(longest_s * 1e6), stopped_us=stopped_us, now_us=now_us
            )
        )
        recovery.check_clock(old, token_floor=token_floor, wall_us=now_us)
        data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        with Progress(f"writing {data_dir}"):
            cluster = recovery.begin(
                old,
                OsDisk(data_dir),
                peer_address=peer or (member.peer_address if member else ""),
                client_address=client or (member.client_address if member else ""),
                token_floor=token_floor,
                refuse_us=refuse_us,
                wall_us=now_us,
            )
    except recovery.CannotRecover as error:
        fail(f"{source}: {error}")
    except StorageError as error:
        fail(f"{data_dir}: {error}")
    refuse_s = (refuse_us or 0) / 1e6
    values = {
        "cluster_id": cluster.cluster_id,
        "node_id": old.node_id,
        "index": cluster.index,
        "token_floor": cluster.token_floor,
        "refuses_for_s": refuse_s,
    }
    if refuse_us is None:
        grants = "it will grant locks immediately, even those that an old holder may still be using"
    elif refuse_us == 0:
        grants = "it will grant locks immediately, because all old leases have expired"
    else:
        grants = f"it will refuse acquires for its first {refuse_s:.0f} s"
    text = f"recovered node {old.node_id} as the new cluster {cluster.cluster_id}; {grants}"
    if is_backup:
        # Nothing in a backup reveals a clock that is slow but past the backup's time. A person can.
        text += f"\nits tokens rely on this machine's clock: start it only if the time is now {iso(now_us)}"
    emit(as_json, values, text)


def _check_backup_flags(old_stopped_at: str | None, peer: str | None, client: str | None) -> None:
    """Raise UsageError unless the flags suit a recovery from a backup."""
    if old_stopped_at is not None:
        raise click.UsageError(
            "--old-stopped-at: a backup cannot confirm when its cluster stopped, so the whole wait applies. "
            "If you are sure, run `raftlock shorten-wait` once the node has started"
        )
    if not (peer and client):
        # With an old node's address, the cluster of a drill would send its clients to the live one.
        raise click.UsageError(
            "a backup belongs to no node: give the new node's addresses with --peer and --client"
        )


def _read_directory(path: Path) -> Old:
    """Return the state in a stopped node's data directory, or exit."""
    from raftlock.admin.recover import CannotRecover, read_old
    from raftlock.storage import OsDisk, StorageError

    try:
        with Progress(f"reading {path}"):
            return read_old(OsDisk(path))
    except (CannotRecover, StorageError) as error:
        fail(f"{path}: {error}")


def _stopped_us(old_stopped_at: str | None) -> int | None:
    """Parse --old-stopped-at into microseconds since the epoch."""
    if old_stopped_at is None:
        return None
    stopped = moment(old_stopped_at, "old-stopped-at")
    if stopped > datetime.now(UTC):
        raise click.UsageError(f"--old-stopped-at: {old_stopped_at} is in the future")
    return round(stopped.timestamp() * 1e6)
