"""`raftlock audit query`: prints or exports matching records from any source."""

from pathlib import Path
from typing import Any

import click

from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.rows import OPERATIONS
from raftlock.cli.audit.output.formats import FORMATS, format_options, write_all, writing
from raftlock.cli.audit.sources.nodes import operation_option
from raftlock.cli.audit.sources.options import open_sources, reading, source_options
from raftlock.cli.params import Integer, Text, UserPath
from raftlock.cli.times import span, times_options


@click.command()
@source_options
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
      69  the object store or all nodes are unreachable
    """
    began, ended = span(since, until)
    sources = open_sources(flags)
    question = RowFilter(**flags, since=began, until=ended)
    spent = Cost()
    with reading("querying", spent) as update_progress:
        # Validate the query before the output's header is printed.
        found = sources.rows(question, spent)
        with writing(form, out) as output:
            write_all(found, output, limit=limit, update_progress=update_progress)
        beginning = sources.beginning(question, spent)
    sources.warn_missing(spent, beginning)
    if cost:
        click.echo(cost_text(spent), err=True)


def cost_text(spent: Cost) -> str:
    """Format a query's statistics for --cost."""
    opened = f"{spent.objects_opened} of {spent.objects} objects opened"
    groups = f"{spent.groups_read} of {spent.groups} row groups read"
    asked = f"{spent.read_size} of {spent.size} bytes in {spent.requests} requests"
    return f"{opened}; {groups}; {asked}; {spent.records} entries read from nodes"
