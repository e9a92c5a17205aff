"""`raftlock audit give-up`: declares records lost, so that later days can be closed."""

import re
from datetime import UTC, datetime
from typing import Any

import click

from raftlock.audit.shards import select_logs
from raftlock.audit.sources.shipments import cluster_of
from raftlock.audit.stores.put_options import PutOptions
from raftlock.audit.stores.shard_store import part_of
from raftlock.cli.audit.errors import exit_on_error
from raftlock.cli.audit.sources.store import (
    generation_option,
    open_archive,
    put_options,
    tier_options,
)
from raftlock.cli.output import emit, fail
from raftlock.cli.params import Text, json_option
from raftlock.cli.shards.option import shard_option, the_one
from raftlock.client.owners import default_owner


class Indexes(click.ParamType[tuple[int, int]]):
    """FIRST-LAST or "FIRST to LAST", as `ship` and `verify` print a gap."""

    name = "indexes"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[int, int]:
        match = re.fullmatch(r"([0-9]{1,19})\s*(?:-|to)\s*([0-9]{1,19})", str(value).strip())
        if match is None or not 1 <= int(match[1]) <= int(match[2]):
            self.fail(f"{value!r} is not a range: use FIRST-LAST, as printed by `ship`", param, ctx)
        return int(match[1]), int(match[2])


@click.command(name="give-up")
@click.argument("indexes", type=Indexes(), metavar="FIRST-LAST")
@tier_options("--to")
@shard_option("The shard that lost the records. Required on a set of shards.")
@generation_option
@put_options
@click.option(
    "--reason", type=Text(), required=True, help="Why the records are lost. Stored permanently."
)
@json_option
def give_up_command(
    indexes: tuple[int, int],
    url: str,
    endpoint: str | None,
    region: str | None,
    shard: int | None,
    generation: int | None,
    reason: str,
    put: PutOptions,
    as_json: bool,
) -> None:
    """Declare a range of records permanently lost.

    A gap in the object store blocks the manifest of its day and of all later
    days. This command records the gap so that they can be written. First ship
    from every node that may still have the records: once the day has its
    manifest, they are no longer accepted. `verify` lists the gap with who
    declared it, when and why.

    \b
    Example:
      raftlock audit give-up 7898-15735 --to s3://locks-audit/prod \\
          --reason 'the store was down for a week'

    \b
    Exit codes:
      0   success
      1   the range is not a gap, or the object store rejected a request
      2   invalid usage
      69  the object store is unreachable
    """
    if not reason.strip():
        raise click.BadParameter("must not be empty", param_hint="'--reason'")
    shipments = open_archive(url, endpoint, region, put)
    logs = select_logs(shipments.logs, [the_one(shard, shipments.shard_count)], generation)
    if not logs:
        fail(f"{url} has no records of that shard and generation")
    if len(logs) > 1:
        raise click.UsageError(f"shard {shard} was replaced: choose a log with --generation")
    tier = part_of(shipments.tier, logs[0])
    from raftlock.audit.segments.format import AuditDamaged
    from raftlock.audit.shipping.lost_ranges import Gap, NotMissing, give_up

    first, last = indexes
    at = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    with exit_on_error(NotMissing, AuditDamaged):
        gap = Gap(
            cluster_of(tier), first, last, reason.strip(), default_owner().rpartition(":")[0], at
        )
        give_up(tier, gap)
    emit(
        as_json,
        gap._asdict(),
        f"declared records {first} to {last} lost; the next `ship` writes the manifests that they blocked",
    )
