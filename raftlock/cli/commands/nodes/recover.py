"""`raftlock recover`: builds a new cluster from one node's data after the quorum is lost."""

import time
from datetime import UTC, datetime
from pathlib import Path

import click

from raftlock.cli.output import emit, fail
from raftlock.cli.params import Duration, Integer, UserPath, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.times import FORMS, moment
from raftlock.server.config.schema import ConfigError, check_address


@click.command()
@click.option(
    "--from",
    "old_dir",
    required=True,
    type=UserPath(exists=True, file_okay=False, path_type=Path),
    help="The data directory of a stopped node, or a copy of it. If you have several, use the one that was written last.",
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
    help=f"When the last old node stopped, as an age or a timestamp: {FORMS}.  [default: now]",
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
    "--peer", default=None, metavar="HOST:PORT", help="The node's peer address, if it has changed."
)
@click.option(
    "--client",
    default=None,
    metavar="HOST:PORT",
    help="The node's client address, if it has changed.",
)
@json_option
def recover(
    old_dir: Path,
    data_dir: Path,
    old_stopped_at: str | None,
    longest_s: float,
    accept_overlap: bool,
    token_floor: int,
    peer: str | None,
    client: str | None,
    as_json: bool,
) -> None:
    """Rebuild a cluster from one node after losing the quorum.

    This is a last resort. If a majority of the nodes can be restarted, do that instead: nothing is lost that way.

    Creates the data directory of a new single-node cluster with a new cluster ID. No lock or session survives, and
    fencing tokens continue above the old ones. The new cluster refuses acquires until every old lease must have
    expired: 24 hours, unless --longest-ttl and --old-stopped-at safely shorten that.

    \b
    Steps:
      1. Stop all the old nodes, and make sure that none starts again.
      2. Run this command as the user that the node runs as.
      3. Start `raftlock server` on the new directory.
      4. Start the other nodes with empty directories, and add them with
         `raftlock members add`.

    \b
    Example:
      raftlock recover --from /var/lib/raftlock.old \\
          --data-dir /var/lib/raftlock --old-stopped-at 20m --longest-ttl 30m

    \b
    Exit codes:
      0   success
      1   the old directory cannot be recovered (the message says why)
    """
    # Imported here, so that the other commands work in a client-only installation.
    from raftlock.admin import recover as recovery
    from raftlock.storage import OsDisk, StorageError

    for name, address in (("peer", peer), ("client", client)):
        if address is not None:
            try:
                check_address(name, address)
            except ConfigError as error:
                raise click.UsageError(f"--{name}: {error.problem}") from error
    stopped_us = _stopped_us(old_stopped_at)
    if data_dir.exists() and OsDisk(data_dir).list():
        raise click.UsageError(f"--data-dir: {data_dir} is not empty")
    at = old_dir
    try:
        with Progress(f"reading {old_dir}"):
            old = recovery.read_old(OsDisk(old_dir))
            member = old.member
            if member is None and not (peer and client):
                raise click.UsageError(
                    "this node had been removed from its cluster, so its addresses are unknown: give --peer and --client"
                )
            now_us = time.time_ns() // 1_000
            refuse_us = (
                None
                if accept_overlap
                else recovery.refuse_for_us(
                    old, longest_us=round(longest_s * 1e6), stopped_us=stopped_us, now_us=now_us
                )
            )
            at = data_dir
            data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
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
        fail(f"{old_dir}: {error}")
    except StorageError as error:
        fail(f"{at}: {error}")
    refuse_s = (refuse_us or 0) / 1e6
    values = {
        "cluster_id": cluster.cluster_id,
        "node_id": old.recovered.node_id,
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
    emit(
        as_json,
        values,
        f"recovered node {values['node_id']} as the new cluster {cluster.cluster_id}; {grants}",
    )


def _stopped_us(old_stopped_at: str | None) -> int | None:
    """Parse --old-stopped-at into microseconds since the epoch."""
    if old_stopped_at is None:
        return None
    stopped = moment(old_stopped_at, "old-stopped-at")
    if stopped > datetime.now(UTC):
        raise click.UsageError(f"--old-stopped-at: {old_stopped_at} is in the future")
    return round(stopped.timestamp() * 1e6)
