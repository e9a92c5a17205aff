"""`raftlock audit thaw`: requests restores of archived objects."""

from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.shards import select_logs
from raftlock.cli.audit.errors import exit_on_error
from raftlock.cli.audit.sources.store import open_archive, parse_bucket, tier_options
from raftlock.cli.output import counted, emit
from raftlock.cli.params import Integer, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.shards.option import chosen, shard_option
from raftlock.cli.times import span, times_options

if TYPE_CHECKING:
    from raftlock.audit.stores.restore import ThawCounts


@click.command()
@tier_options("--from")
@shard_option("Restore only the records of this shard.")
@times_options
@click.option(
    "--days",
    type=Integer(1, 365),
    default=7,
    show_default=True,
    help="How many days restored objects stay readable. Ignored for INTELLIGENT_TIERING.",
)
@click.option(
    "--speed",
    type=click.Choice(("bulk", "standard", "expedited")),
    default="bulk",
    show_default=True,
    help="Retrieval tier. Bulk is the cheapest and takes up to two days.",
)
@click.option(
    "--apply/--dry-run",
    "should_apply",
    default=False,
    help="Request the restores. The default is a dry run.",
)
@json_option
def thaw(
    url: str,
    endpoint: str | None,
    region: str | None,
    shard: int | None,
    since: str | None,
    until: str | None,
    days: int,
    speed: str,
    should_apply: bool,
    as_json: bool,
) -> None:
    """Ask S3 to restore archived records so they can be read.

    Applies to GLACIER, DEEP_ARCHIVE and the archive tiers of
    INTELLIGENT_TIERING. Without --apply it only counts the objects; run it
    again to see the progress. S3 charges for restores, so limit the range
    with --since and --until. Objects keep their storage class.

    \b
    Example:
      raftlock audit thaw --from s3://locks-audit/prod \\
          --since 2025-03-01 --until 2025-03-02 --apply

    \b
    Exit codes:
      0   success
      1   the object store rejected a request
      2   invalid usage
      69  the object store is unreachable
    """
    place = parse_bucket(url)
    began, ended = span(since, until)
    row_filter = RowFilter(since=began, until=ended)
    shipments = open_archive(url, endpoint, region)
    logs = select_logs(shipments.logs, chosen(shard, shipments.shard_count))
    from raftlock.audit.query.parquet_scan import objects_in_range
    from raftlock.audit.stores import restore
    from raftlock.audit.stores.s3 import connect

    with exit_on_error(), Progress("checking objects") as progress:

        def update_progress(key: str) -> None:
            progress.detail = key

        found = restore.thaw(
            connect(endpoint=endpoint, region=region),
            place.bucket,
            place.prefix,
            objects_in_range(shipments.tier, logs, row_filter),
            days=days,
            speed=speed,
            should_request=should_apply,
            progress=update_progress,
        )
    emit(
        as_json,
        {**asdict(found), "asked": should_apply and found.frozen > 0},
        _text(found, should_apply),
    )


def _text(found: ThawCounts, has_requested: bool) -> str:
    lines = [f"{counted(found.readable, 'object')} readable, {found.under_way} being restored"]
    if found.frozen:
        lines.append(f"{counted(found.frozen, 'object')} archived ({found.frozen_size} bytes)")
        lines.append(
            "restore requested" if has_requested else "dry run: add --apply to request the restore"
        )
    return "\n".join(lines)
