"""`raftlock audit sql`: runs DuckDB over shipped records and those on nodes."""

import csv
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime
from decimal import Decimal
from importlib.util import find_spec
from math import isfinite
from typing import Any

import click

from raftlock.audit.query.filter import RowFilter
from raftlock.cli.audit.errors import exit_on_error, need_extra
from raftlock.cli.audit.output.coverage import cost_text, reading, warn_missing
from raftlock.cli.audit.output.escaping import csv_cell, json_text
from raftlock.cli.audit.output.formats import format_options
from raftlock.cli.audit.sources.options import only_shard, open_logs, source_options
from raftlock.cli.output import EXIT_USAGE, fail, printable
from raftlock.cli.times import span, times_options


@click.command(name="sql")
@click.argument("statement")
@source_options
@only_shard
@times_options
@format_options("table", "json", "jsonl", "csv", default="table")
@click.option("--json", "form", flag_value="json", help="The same as --format json.")
@click.option("--cost", is_flag=True, help="Report on stderr how much data was read.")
def sql(
    statement: str,
    shard: int | None,
    since: str | None,
    until: str | None,
    form: str,
    cost: bool,
    **flags: Any,
) -> None:
    """Run a SQL statement over the audit log with DuckDB.

    The table `records` holds the records from the nodes (--endpoints), a data
    directory (--data) or an object store (--from). `describe records` lists
    its columns; other fields are JSON in `detail`. Use --since and --until to
    skip whole files. On a set, it also has the columns `shard` and
    `generation`; an index, session or token is unique only together with them.

    \b
    Examples:
      raftlock audit sql "select owner, count(*) n from records
          where operation = 'expire' group by 1 order by 2 desc"
      raftlock audit sql "select * from records where resource = 'a'" \\
          --from s3://locks-audit/prod --since 2h

    \b
    Exit codes:
      0   success
      1   the statement failed, records are damaged, or access was denied
      2   invalid usage, or DuckDB is not installed
      69  the object store or all nodes (of any one shard) are unreachable
    """
    if find_spec("duckdb") is None:
        fail("this command needs duckdb: pip install 'raftlock[sql]'", EXIT_USAGE)
    need_extra()
    began, ended = span(since, until)
    row_filter = RowFilter(since=began, until=ended)
    logs = open_logs(flags, row_filter, shard)
    from raftlock.audit.analysis.sql import EmptyStatement, StatementFailed, start_engine

    if not any(part.tier is not None or part.nodes for part in logs.parts):
        warn_missing(logs)
    with (
        reading(logs, "querying") as update_progress,
        exit_on_error(StatementFailed),
        ExitStack() as stack,
    ):
        engine = start_engine(logs, stack, update_progress)
        try:
            names = engine.execute(statement)
        except EmptyStatement as error:
            fail(str(error), EXIT_USAGE)
        if names is not None:
            _print(form, names, engine.rows())
    warn_missing(logs)
    if cost:
        click.echo(cost_text(logs), err=True)


def _print(form: str, names: list[str], found: Iterator[tuple[Any, ...]]) -> None:
    out = sys.stdout
    if form == "csv":
        writer = csv.writer(out)
        writer.writerow(map(csv_cell, names))
        writer.writerows([csv_cell(_plain(v)) for v in values] for values in found)
    elif form == "table":
        _table(list(map(printable, names)), found)
    else:
        between = "[\n" if form == "json" else ""
        for values in found:
            row = dict(zip(names, map(_plain, values), strict=True))
            out.write(between + json_text(row))
            between = ",\n" if form == "json" else "\n"
        if form == "json":
            out.write("[]\n" if between == "[\n" else "\n]\n")
        elif between:
            out.write("\n")


def _table(names: list[str], found: Iterator[tuple[Any, ...]]) -> None:
    """Print a table whose widths come from the first rows, so that the rest can be streamed."""
    first = [[_cell(v) for v in values] for _, values in zip(range(100), found, strict=False)]
    widths = [max(map(len, column)) for column in zip(names, *first, strict=True)]

    def line(cells: list[str]) -> str:
        return "  ".join(c.ljust(w) for c, w in zip(cells, widths, strict=True)).rstrip()

    click.echo(line(names))
    for cells in first:
        click.echo(line(cells))
    for values in found:
        click.echo(line([_cell(v) for v in values]))


def _cell(value: Any) -> str:
    return "" if value is None else printable(str(_plain(value)))


def _plain(value: Any) -> Any:
    """Convert a value to JSON types. Infinities and NaN, which JSON lacks, become strings."""
    if isinstance(value, Decimal):
        value = float(value)
    if isinstance(value, float) and not isfinite(value):
        return str(value)
    if value is None or isinstance(value, bool | int | float | str):
        return value
    if isinstance(value, dict):
        return {str(k): _plain(v) for k, v in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(v) for v in value]
    if isinstance(value, datetime) and value.tzinfo is not None:
        # Use the same format as records do, so that the strings can be compared.
        return f"{value.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}Z"
    return value.isoformat() if hasattr(value, "isoformat") else str(value)
