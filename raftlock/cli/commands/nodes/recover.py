"""`raftlock recover`: builds a new cluster from a backup, or from one node's data."""

import time
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftlock.cli.commands.nodes.backup_files import load, located, s3_options
from raftlock.cli.commands.nodes.server import server
from raftlock.cli.connection_flags import given, tls_options
from raftlock.cli.output import counted, emit, fail
from raftlock.cli.params import Duration, Integer, UserPath, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.server_flags import read_config
from raftlock.cli.times import FORMS, moment
from raftlock.cli.tls import tls
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.schema import ConfigError, check_address
from raftlock.transport.environment import TLS_FILES
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import NODE_ID_MAX, SHARDS_MAX

if TYPE_CHECKING:
    from raftlock.admin.recover import Old


@click.command()
@click.option(
    "--from",
    "source",
    required=True,
    type=UserPath(readable=False),
    metavar="BACKUP|DIRECTORY",
    help="A backup, as a file, s3://BUCKET/KEY or - for stdin. Or the data directory of a stopped node: if you have several, the one that was written last.",
)
# Unlike `server`, it ignores RAFTLOCK_CONFIG: a drill must not take on a live node's identity.
@click.option(
    "--config",
    "config_file",
    type=UserPath(exists=True, dir_okay=False, path_type=Path),
    help="The new node's configuration file, for its data directory, ID, addresses, shard and TLS files. Flags override environment variables, which override the file.",
)
@click.option(
    "--data-dir",
    type=UserPath(file_okay=False, path_type=Path),
    help="The new data directory. It must be empty or not exist. Required without --config.",
)
@click.option(
    "--shard",
    type=Integer(0, SHARDS_MAX - 1),
    metavar="K",
    help="The shard to create, counted from 0. Required if there will be several, unless --from is that shard's directory.",
)
@click.option(
    "--shards",
    "shard_count",
    type=Integer(1, SHARDS_MAX),
    metavar="M",
    help="The new number of shards, or 1 for an unsharded cluster. To change it, recover every new shard from the same source.  [default: the old number]",
)
@click.option(
    "--assume-stopped",
    is_flag=True,
    help="Do not check that the old shards have stopped, as in a drill. Unsafe if one still runs and real clients use the new node.",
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
@tls_options
@json_option
def recover(
    source: str,
    config_file: Path | None,
    data_dir: Path | None,
    shard: int | None,
    shard_count: int | None,
    assume_stopped: bool,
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

    For a set of shards, run it once for each shard to rebuild. If all are rebuilt, they form a new set. One alone
    waits for `raftlock shards replace`. The command connects to the peer addresses of the old shards that had the
    new shard's names, with the TLS flags, and refuses if one of them still runs.

    \b
    Steps:
      1. Stop all the old nodes, and make sure that none starts again.
      2. Run this command as the user that the node runs as.
      3. Start `raftlock server` on the new directory.
      4. Start the other nodes with empty directories, and add them with
         `raftlock members add`.

    \b
    Examples:
      raftlock recover --from locks.backup --config /etc/raftlock.toml \\
          --longest-ttl 30m
      raftlock recover --from /var/lib/raftlock.old \\
          --data-dir /var/lib/raftlock --old-stopped-at 20m --longest-ttl 30m
      raftlock recover --from locks.backup --shard 2 --shards 4 \\
          --data-dir /var/lib/raftlock --peer 10.0.0.3:7411 --client 10.0.0.3:7401

    \b
    Exit codes:
      0   success
      1   the backup or directory cannot be recovered (the message says why)
    """
    # Imported here, so that the other commands work in a client-only installation.
    from raftlock.admin import recover as recovery
    from raftlock.admin.backup.location import PIPE, is_url
    from raftlock.admin.succession import check_stopped, inherit
    from raftlock.audit.query.rows import iso
    from raftlock.storage import OsDisk, StorageError

    for name, address in (("peer", peer), ("client", client)):
        if address is not None:
            try:
                check_address(name, address)
            except ConfigError as error:
                raise click.UsageError(f"--{name}: {error.problem}") from error
    config = None
    if config_file is not None:
        flags = {"data-dir": data_dir, "node-id": node_id, "peer": peer, "client": client}
        config = _node_config(config_file, flags)
        data_dir, node_id = config.data_dir, config.node_id
        peer, client = config.peer_address, config.client_address
        given().update({name: path for name in TLS_FILES if (path := getattr(config, name))})
    if data_dir is None:
        raise click.UsageError("give the new node's --config, or its --data-dir")
    if source != PIPE and not is_url(source) and not Path(source).exists():
        raise click.UsageError(f"--from: {source} does not exist")
    stopped_us = _stopped_us(old_stopped_at)
    if data_dir.exists() and OsDisk(data_dir).list():
        raise click.UsageError(f"--data-dir: {data_dir} is not empty")
    is_backup = source == PIPE or not Path(source).is_dir()
    if is_backup:
        with located(source, s3_endpoint, s3_region) as location:
            _, olds = load(location)
        _check_backup_flags(old_stopped_at, peer, client)
    else:
        olds = [_read_directory(Path(source))]
    if config is not None:
        _check_shard_count(config, shard_count, old_count=olds[0].shard_count)
        if shard is None and shard_count != 1:
            shard = config.shard
    shard, shard_count = _target(olds, shard, shard_count)
    try:
        old = inherit(olds, shard=shard, count=shard_count)
        if node_id is not None:
            old = old._replace(node_id=NodeId(node_id))
        peer, client = _addresses(old, peer, client, was_member=olds[0].member is not None)
        if old.nodes and not assume_stopped:
            with Progress("checking that the old shards have stopped"):
                check_stopped(old.nodes, tls())
        # Read after that check, because the tokens must cover the time until the old nodes stopped.
        now_us = time.time_ns() // 1_000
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
                peer_address=peer,
                client_address=client,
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
    elif shard_count > 1:
        grants = f"it will refuse acquires for {refuse_s:.0f} s after it joins a set"
    else:
        grants = f"it will refuse acquires for its first {refuse_s:.0f} s"
    text = f"recovered node {old.node_id} as the new cluster {cluster.cluster_id}; {grants}"
    if is_backup:
        # Nothing in a backup reveals a clock that is slow but past the backup's time. A person can.
        text += f"\nits tokens rely on this machine's clock: start it only if the time is now {iso(now_us)}"
    if max(shard_count, olds[0].shard_count) > 1:
        values |= {"shard": shard, "shards": shard_count}
        text += "\n" + _next_steps(shard, shard_count, client, old_count=olds[0].shard_count)
    emit(as_json, values, text)


def _node_config(file: Path, flags: Mapping[str, object]) -> ServerConfig:
    """Return the configuration that `raftlock server` would run with. Raise UsageError."""
    arguments = [f"--{name}={value}" for name, value in flags.items() if value is not None]
    try:
        with server.make_context(
            "server", [f"--config={file}", *arguments], click.get_current_context()
        ) as context:
            return read_config(context.params.pop("config_file"), context.params)
    except click.UsageError as error:
        # Without the usage line of the other command.
        raise click.UsageError(error.format_message()) from error


def _check_shard_count(config: ServerConfig, count: int | None, *, old_count: int) -> None:
    """Raise UsageError if only the configuration file asks for another number of shards."""
    if count is None and config.shard_count != old_count:
        raise click.UsageError(
            f"--config is for {counted(config.shard_count, 'shard')}, but the old cluster had {old_count}. "
            f"To change the number, give --shards {config.shard_count}"
        )


def _target(olds: Sequence[Old], shard: int | None, count: int | None) -> tuple[int, int]:
    """Return the number of the shard to create, and the new count. Raise UsageError."""
    old_count = olds[0].shard_count
    count = count or old_count
    if shard is None:
        if count > 1 and len(olds) == old_count:
            raise click.UsageError(
                f"there will be {count} shards: say which one to create with --shard, from 0 to {count - 1}"
            )
        return min(olds[0].shard, count - 1), count
    if shard >= count:
        has = (
            f"the shards are numbered from 0 to {count - 1}"
            if count > 1
            else "there is only shard 0"
        )
        raise click.UsageError(f"--shard {shard}: {has}. --shards sets how many there will be")
    return shard, count


def _addresses(
    old: Old, peer: str | None, client: str | None, *, was_member: bool
) -> tuple[str, str]:
    """Return the new node's peer and client addresses: those given, or else the old node's."""
    if peer and client:
        return peer, client
    if old.member is None:
        removed = "this node had been removed from its cluster, so its addresses are unknown"
        why = "the old node's addresses go to shard 0" if was_member else removed
        raise click.UsageError(f"{why}: give --peer and --client")
    return peer or old.member.peer_address, client or old.member.client_address


def _next_steps(shard: int, count: int, client: str, *, old_count: int) -> str:
    """Return which settings the new node needs, and what its shard waits for."""
    if count == 1:
        return "it is not sharded: start it without the settings shard and shard_peers"
    settings = (
        f"it is shard {shard} of {count}: start it with --shard {shard}, and with --shard-peers listing "
        f"the peer addresses of all {count} shards in order, separated by ';'"
    )
    if shard != 0:
        settings += ", and without --etcd"
    if count != old_count:
        return f"{settings}\nthe new set forms once all {count} shards are recovered from this source and run"
    return (
        f"{settings}\nif the other shards still run, admit it with `raftlock shards replace {shard} {client} --reason ...`; "
        "otherwise a new set forms once all are recovered and run"
    )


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
            "a backup belongs to no node: give the new node's addresses with --peer and --client, or --config"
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
