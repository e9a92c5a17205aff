"""`raftlock audit query`: prints or exports matching records from any source."""

from pathlib import Path
from typing import Any

import click

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.rows import OPERATIONS
from raftlock.audit.sources.catalog import KEYS_SHARD
from raftlock.cli.audit.output.coverage import cost_text, reading, warn_missing
from raftlock.cli.audit.output.formats import FORMATS, format_options, write_all, writing
from raftlock.cli.audit.sources.nodes import operation_option
from raftlock.cli.audit.sources.options import only_shard, open_logs, source_options
from raftlock.cli.output import warn
from raftlock.cli.params import Integer, Text, UserPath
from raftlock.cli.times import span, times_options


@click.command()
@source_options
@only_shard
@click.option("--resource", type=Text(), help="Only records of this resource.")
@click.option("--prefix", type=Text(), help="Only resources with this prefix.")
@click.option("--owner", type=Text(), help="Only records with this owner.")
@click.option("--token", type=Integer(1), help="Only records with this fencing token.")
@operation_option(OPERATIONS)
@times_options
@format_options(*FORMATS, default="table")
@click.option("--json", "form", flag_value="json", help="The same as --format json.")
@click.option(
    "--out",
    type=UserPath(dir_okay=False, path_type=Path),
    help="Write to this file (atomically) instead of stdout.",
)
@click.option("--limit", type=Integer(1), help="Print at most this many records.")
@click.option("--cost", is_flag=True, help="Report on stderr how much data was read.")
def query(
    shard: int | None,
    since: str | None,
    until: str | None,
    form: str,
    out: Path | None,
    limit: int | None,
    cost: bool,
    **flags: Any,
) -> None:
    """Print or export matching records, oldest first.

    Reads from the nodes (--endpoints), a data directory (--data) or an object
    store (--from). Combine --from with one of the others to include records
    that are not shipped yet; each record is printed once. Warns on stderr if
    records are missing, or if the query reaches back past the oldest record.

    On a set, the shards' records are merged by time and name their shard.
    With --resource, only that lock's shard is read.

    The json format is one array, and jsonl is one object per line. Both omit
    empty fields.

    \b
    Examples:
      raftlock audit query --resource order:7 --since 2h
      raftlock audit query --from s3://locks-audit/prod \\
          --endpoints n1:7401,n2:7401 --format csv --out all.csv

    \b
    Exit codes:
      0   success, even if nothing matches
      1   records are damaged, or access was denied
      2   invalid usage
      69  the object store or all nodes (of any one shard) are unreachable
    """
    began, ended = span(since, until)
    filters = {name: flags[name] for name in ("resource", "prefix", "owner", "token", "operation")}
    row_filter = RowFilter(**filters, since=began, until=ended)
    logs = open_logs(flags, row_filter, shard)
    with (
        reading(logs, "querying") as update_progress,
        writing(form, out, sharded=logs.is_sharded) as output,
    ):
        count = write_all(logs.rows(), output, limit=limit, update_progress=update_progress)
    warn_missing(logs)
    read = {part.log.shard for part in logs.parts if part.log}
    if not count and shard is None and read and KEYS_SHARD not in {*read, *logs.absent}:
        warn(f"no record matches on shard {min(read)}; for an etcd key, add --shard {KEYS_SHARD}")
    if cost:
        click.echo(cost_text(logs), err=True)
