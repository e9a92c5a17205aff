"""`raftlock recover`: a new cluster from one node's directory, when the others are lost for good."""

import time
from datetime import UTC, datetime
from pathlib import Path

import click

from raftlock.cli.audit_times import FORMS, moment
from raftlock.cli.common import Duration, UserPath, Whole, emit, fail, json_option
from raftlock.cli.progress import Progress
from raftlock.server.settings import ConfigError, check_address


@click.command()
@click.option(
    "--from",
    "old_dir",
    required=True,
    type=UserPath(exists=True, file_okay=False, path_type=Path),
    help="The data directory of a node that does not run, or a copy of one. The one that was written last, if there are several.",
)
@click.option(
    "--data-dir",
    required=True,
    type=UserPath(file_okay=False, path_type=Path),
    help="The new one, empty or not there yet.",
)
@click.option(
    "--old-stopped-at",
    metavar="TIME",
    default=None,
    help=f"No old node has run since then: {FORMS}. Left out: until now.",
)
@click.option(
    "--longest-ttl",
    "longest_s",
    type=Duration("0", "24h"),
    default="24h",
    show_default=True,
    help="No lock and no session had a longer ttl: acquires are refused until so long after the old nodes stopped.",
)
@click.option(
    "--accept-overlap",
    is_flag=True,
    help="Grant at once: who held a lock may still believe in it, beside its new holder.",
)
@click.option(
    "--token-floor",
    type=Whole(0, (1 << 53) - 1),
    default=0,
    help="Let all tokens be above this one, too: the largest that any resource has seen.",
)
@click.option(
    "--peer", default=None, metavar="HOST:PORT", help="Its peer address, if it is another one now."
)
@click.option(
    "--client",
    default=None,
    metavar="HOST:PORT",
    help="Its client address, if it is another one now.",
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
    """Begin a new cluster with what one node has, when a majority is lost for good.

    While a majority can come back, let it: nothing is lost then. This makes a new cluster of one node, under another id. All
    locks and sessions have ended in it, its tokens go on above the old ones, and it grants nothing until every old lease is
    over. Stop all old nodes first, and do not start them again.

    Start the node with the new directory, and add the others with empty ones: `raftlock members add`.

    \b
    Example: raftlock recover --from /var/lib/raftlock.old \\
                 --data-dir /var/lib/raftlock --longest-ttl 30m
    Exit codes: 0; 1 the old directory does not lead there; 2 a wrong flag.
    """
    # Here, so that the other commands work where only the client is installed.
    from raftlock.server import new_life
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
            old = new_life.read_old(OsDisk(old_dir))
            member = old.member
            if member is None and not (peer and client):
                raise click.UsageError(
                    "this node was no member any more: say where it is, --peer and --client"
                )
            now_us = time.time_ns() // 1_000
            refuse_us = (
                None
                if accept_overlap
                else new_life.refuse_for_us(
                    old, longest_us=round(longest_s * 1e6), stopped_us=stopped_us, now_us=now_us
                )
            )
            at = data_dir
            data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            life = new_life.begin(
                old,
                OsDisk(data_dir),
                peer_address=peer or (member.peer_address if member else ""),
                client_address=client or (member.client_address if member else ""),
                token_floor=token_floor,
                refuse_us=refuse_us,
                wall_us=now_us,
            )
    except new_life.CannotRecover as error:
        fail(f"{old_dir}: {error}")
    except StorageError as error:
        fail(f"{at}: {error}")
    refuse_s = (refuse_us or 0) / 1e6
    values = {
        "cluster_id": life.cluster_id,
        "node_id": old.recovered.node_id,
        "index": life.index,
        "token_floor": life.token_floor,
        "refuses_for_s": refuse_s,
    }
    if refuse_us is None:
        grants = "it grants locks at once, also those that an old holder may still believe in"
    elif refuse_us == 0:
        grants = "it grants locks at once, as all old ones are over"
    else:
        grants = f"it grants no lock in its first {refuse_s:.0f} s"
    emit(as_json, values, f"node {values['node_id']} is cluster {life.cluster_id}; {grants}")


def _stopped_us(old_stopped_at: str | None) -> int | None:
    """Return since when no old node has run, if that was said."""
    if old_stopped_at is None:
        return None
    stopped = moment(old_stopped_at, "old-stopped-at")
    if stopped > datetime.now(UTC):
        raise click.UsageError(f"--old-stopped-at: {old_stopped_at} is yet to come")
    return round(stopped.timestamp() * 1e6)
