"""`raftlock audit sql`: runs DuckDB over shipped records and those on nodes."""

import csv
import sys
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime
from decimal import Decimal
from importlib.util import find_spec
from itertools import chain, count
from math import isfinite
from pathlib import Path
from tempfile import TemporaryDirectory
from types import TracebackType
from typing import Any

import click

from raftlock.audit import AuditDamaged
from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.prefetch import THREADS, result_of
from raftlock.audit.query.rows import Row
from raftlock.audit.stores.manifest import Shipped
from raftlock.audit.stores.store import StoreRefused, StoreUnavailable
from raftlock.cli.audit.output.escaping import csv_cell, json_text
from raftlock.cli.audit.output.formats import format_options, writing
from raftlock.cli.audit.query import cost_text
from raftlock.cli.audit.sources.logs import Logs, Sources
from raftlock.cli.audit.sources.options import only_shard, open_logs, source_options
from raftlock.cli.audit.sources.store import need_extra
from raftlock.cli.output import EXIT_USAGE, fail, printable
from raftlock.cli.times import span, times_options

BATCH_ROWS = 2_048
VIEW = "records"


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
    question = RowFilter(since=began, until=ended)
    logs = open_logs(flags, question, shard)
    with ExitStack() as stack:
        update_progress = stack.enter_context(logs.reading("querying"))
        engine = start(logs, stack, update_progress)
        result = _run(engine, statement)
        if result.description is not None:
            names = _unique_names(column[0] for column in result.description)
            _print(form, names, _tuples(engine, result))
    logs.warn_missing()
    if cost:
        click.echo(cost_text(logs), err=True)


class Engine:
    """DuckDB in a thread of its own, because it ignores Ctrl-C while it waits for a store."""

    def __init__(self) -> None:
        import duckdb

        from raftlock.audit.query.dataset import Readers

        self.connection = duckdb.connect()
        self.readers = Readers()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix=THREADS)

    def ask(self, call: Callable[..., Any], *arguments: Any) -> Any:
        """Run a call in the engine's thread. On failure, raise the scan's error, or else exit."""
        import duckdb

        try:
            return result_of(self._thread.submit(call, *arguments))
        except duckdb.Error as error:
            cause = self.readers.failure or error
        if not isinstance(cause, StoreUnavailable | StoreRefused | AuditDamaged):
            fail(str(cause))
        raise cause

    def __enter__(self) -> Engine:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if isinstance(error, KeyboardInterrupt):
            # Closing would wait for the store. The live thread makes `main` exit without cleanup.
            return
        self._thread.shutdown()
        self.connection.close()
        # The engine releases its reads only when the connection is closed.
        self.readers.leave(error)


def start(logs: Logs, stack: ExitStack, update_progress: Callable[[], None]) -> Engine:
    """Return an engine with the view `records`."""
    engine = stack.enter_context(Engine())
    engine.connection.execute("SET TimeZone = 'UTC'")
    selects = []
    for part in logs.parts:
        columns = {} if part.log is None else part.log.columns
        suffix = "".join(f"_{value}" for value in columns.values())
        extra = "".join(f', {value} AS "{name}"' for name, value in columns.items())
        for name, dataset in _datasets(engine, part, logs.question, stack, update_progress):
            engine.connection.register(name + suffix, dataset)
            selects.append(f"SELECT *{extra} FROM {name}{suffix}")
    if not selects:
        logs.warn_missing()
    # Objects are pruned by the hour, so the first and last may have rows outside the range.
    engine.connection.execute(
        f"CREATE TEMP VIEW {VIEW} AS SELECT * FROM ({' UNION ALL '.join(selects)}) WHERE {_times(logs.question)}"
    )
    return engine


def _datasets(
    engine: Engine,
    sources: Sources,
    question: RowFilter,
    stack: ExitStack,
    update_progress: Callable[[], None],
) -> Iterator[tuple[str, Any]]:
    """Yield one log's shipped records and those on its nodes, each with a name."""
    from raftlock.audit.query.dataset import dataset_of, dataset_of_file
    from raftlock.audit.query.parquet_scan import ShippedRecords

    archive = None
    if sources.tier is not None:
        archive = ShippedRecords(sources.tier, question, Cost())
        yield "shipped", dataset_of(sources.tier, archive, sources.cost, engine.readers)
    if sources.nodes:
        folder = stack.enter_context(TemporaryDirectory(prefix="raftlock-audit-"))
        file = Path(folder) / "nodes.parquet"
        with writing("parquet", file) as output:
            unread = None if archive is None else RangesOnly(archive)
            for row in sources.rows_with(unread, question):
                output.write(row)
                update_progress()
        yield "nodes", dataset_of_file(file, engine.readers)


def _times(question: RowFilter) -> str:
    """Return the SQL condition for the query's time range."""
    sides = ((">=", question.since), ("<", question.until))
    conditions = [
        f"time {sign} TIMESTAMPTZ '{at.isoformat()}'" for sign, at in sides if at is not None
    ]
    return " AND ".join(["true", *conditions])


class RangesOnly:
    """An archive without rows. It tells the merge which ranges the engine reads by itself."""

    def __init__(self, archive: Any) -> None:
        self._archive = archive

    def objects(self) -> Iterator[Shipped]:
        yield from self._archive.objects()

    def rows(self, one: Shipped) -> Iterator[Row]:
        del one
        yield from ()


def _run(engine: Engine, statement: str) -> Any:
    result = engine.ask(engine.connection.execute, statement)
    if result is None:
        fail(f"{statement!r} contains no SQL statement", EXIT_USAGE)
    return result


def _unique_names(names: Iterable[str]) -> list[str]:
    """Number duplicate column names, as from a join, so that JSON objects keep them all."""
    found: dict[str, None] = {}
    for name in names:
        others = (f"{name}_{number}" for number in count(1))
        found[next(one for one in chain((name,), others) if one not in found)] = None
    return list(found)


def _tuples(engine: Engine, result: Any) -> Iterator[tuple[Any, ...]]:
    while found := engine.ask(result.fetchmany, BATCH_ROWS):
        yield from found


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
