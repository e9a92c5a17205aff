"""`raftlock audit thaw`: requests restores of archived objects."""

from collections.abc import Iterator
from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.stores.manifest import Shipped
from raftlock.audit.stores.shard_store import full_key, part_of
from raftlock.audit.stores.store import StoreRefused, StoreUnavailable
from raftlock.cli.audit.sources.store import open_archive, parse_bucket, tier_options
from raftlock.cli.output import EXIT_UNAVAILABLE, counted, emit, fail
from raftlock.cli.params import Integer, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.shards.option import shard_option
from raftlock.cli.times import span, times_options

if TYPE_CHECKING:
    from raftlock.audit.stores.restore import Thawing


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
    question = RowFilter(since=began, until=ended)
    shipments = open_archive(url, endpoint, region)
    parts = [part_of(shipments.tier, log) for log in shipments.select(shard)]
    from raftlock.audit.query.parquet_scan import ShippedRecords
    from raftlock.audit.stores import restore as thawing
    from raftlock.audit.stores.s3 import connect

    def objects() -> Iterator[Shipped]:
        for part in parts:
            records = ShippedRecords(part, question, Cost())
            for one in filter(records.hour_fits, records.objects()):
                yield one._replace(key=full_key(part, one.key))

    try:
        with Progress("checking objects") as progress:

            def update_progress(key: str) -> None:
                progress.detail = key

            found = thawing.thaw(
                connect(endpoint=endpoint, region=region),
                place.bucket,
                place.prefix,
                objects(),
                days=days,
                speed=speed,
                ask=should_apply,
                progress=update_progress,
            )
    except StoreUnavailable as error:
        fail(str(error), EXIT_UNAVAILABLE)
    except StoreRefused as error:
        fail(str(error))
    emit(
        as_json,
        {**asdict(found), "asked": should_apply and found.frozen > 0},
        _text(found, should_apply),
    )


def _text(found: Thawing, did: bool) -> str:
    lines = [f"{counted(found.readable, 'object')} readable, {found.under_way} being restored"]
    if found.frozen:
        lines.append(f"{counted(found.frozen, 'object')} archived ({found.frozen_size} bytes)")
        lines.append("restore requested" if did else "dry run: add --apply to request the restore")
    return "\n".join(lines)
