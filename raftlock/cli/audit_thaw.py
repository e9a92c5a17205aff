"""`raftlock audit thaw`: ask a store for old records that cannot be read at once."""

from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from raftlock.audit.question import Cost, Question
from raftlock.audit.tiers import TierRefused, TierUnavailable
from raftlock.cli.audit_place import open_archive, parse_bucket, tier_options
from raftlock.cli.audit_times import span, times_options
from raftlock.cli.common import EXIT_UNAVAILABLE, Whole, emit, fail, json_option
from raftlock.cli.progress import Progress

if TYPE_CHECKING:
    from raftlock.audit.thaw import Thawing


@click.command()
@tier_options("--from")
@times_options
@click.option(
    "--days",
    type=Whole(1, 365),
    default=7,
    show_default=True,
    help="How long to keep them readable; INTELLIGENT_TIERING decides that itself.",
)
@click.option(
    "--speed",
    type=click.Choice(("bulk", "standard", "expedited")),
    default="bulk",
    show_default=True,
    help="Bulk is the cheapest and takes up to two days.",
)
@click.option("--apply/--dry-run", "do_it", default=False, help="Do it. Without it only show.")
@json_option
def thaw(
    url: str,
    endpoint: str | None,
    region: str | None,
    since: str | None,
    until: str | None,
    days: int,
    speed: str,
    do_it: bool,
    as_json: bool,
) -> None:
    """Ask S3 to restore archived records so that they can be read; only show them without --apply.

    That is GLACIER, DEEP_ARCHIVE and the archive tiers of INTELLIGENT_TIERING.
    Run it again to see how far S3 is. It costs money: name only the hours that you need. The objects stay in their class.

    \b
    Example: raftlock audit thaw --from s3://locks-audit/prod \\
               --since 2025-03-01 --until 2025-03-02 --apply

    Exit codes: 0 done, or shown; 1 the store refused; 2 a wrong flag; 69 it does not answer.
    """
    place = parse_bucket(url)
    began, ended = span(since, until)
    question = Question(since=began, until=ended)
    tier = open_archive(url, endpoint, region)
    from raftlock.audit import thaw as thawing
    from raftlock.audit.query import ShippedRecords
    from raftlock.audit.tier_s3 import connect

    records = ShippedRecords(tier, question, Cost())
    try:
        with Progress("looking") as progress:

            def look(key: str) -> None:
                progress.detail = key

            found = thawing.thaw(
                connect(endpoint=endpoint, region=region),
                place.bucket,
                place.prefix,
                filter(records.hour_fits, records.objects()),
                days=days,
                speed=speed,
                ask=do_it,
                look=look,
            )
    except TierUnavailable as error:
        fail(str(error), EXIT_UNAVAILABLE)
    except TierRefused as error:
        fail(str(error))
    emit(as_json, {**asdict(found), "asked": do_it and found.frozen > 0}, _text(found, do_it))


def _text(found: Thawing, did: bool) -> str:
    lines = [f"{found.readable} objects can be read, {found.under_way} are on their way"]
    if found.frozen:
        lines.append(f"{found.frozen} of {found.frozen_size} bytes in all are frozen")
        lines.append("they were asked for" if did else "nothing was asked for: --apply does it")
    return "\n".join(lines)
