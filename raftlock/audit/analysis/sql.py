"""Runs SQL with DuckDB over shipped records and those on nodes."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import chain, count
from pathlib import Path
from tempfile import TemporaryDirectory
from types import TracebackType
from typing import Any

import duckdb

from raftlock.audit import AuditDamaged
from raftlock.audit.analysis.dataset import Readers, dataset_of, dataset_of_file
from raftlock.audit.query.export import ParquetExport
from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.parquet_scan import ShippedRecords
from raftlock.audit.query.prefetch import THREADS, result_of
from raftlock.audit.query.rows import Row
from raftlock.audit.sources.logs import Logs, Sources
from raftlock.audit.stores.manifest import Shipped
from raftlock.audit.stores.store import StoreRefused, StoreUnavailable
from raftlock.audit.stores.whole_file import whole_file

BATCH_ROWS = 2_048
VIEW = "records"


class StatementFailed(Exception):
    """A statement could not be run, for a reason other than an error of the store."""


class EmptyStatement(Exception):
    """The text has only blanks or comments."""


class Engine:
    """DuckDB in a thread of its own, because it ignores Ctrl-C while it waits for a store."""

    def __init__(self) -> None:
        self.connection = duckdb.connect()
        self.readers = Readers()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix=THREADS)

    def execute(self, statement: str) -> list[str] | None:
        """Run a statement and return the names of its result's columns, or None if it has no result.

        Raise EmptyStatement, StatementFailed, AuditDamaged or the store's errors.
        """
        result = self._call(self.connection.execute, statement)
        if result is None:
            raise EmptyStatement(f"{statement!r} contains no SQL statement")
        columns = result.description
        return None if columns is None else _unique_names(column[0] for column in columns)

    def rows(self) -> Iterator[tuple[Any, ...]]:
        """Yield the result of the last statement. Raise as `execute` does."""
        while found := self._call(self.connection.fetchmany, BATCH_ROWS):
            yield from found

    def _call(self, call: Callable[..., Any], *arguments: Any) -> Any:
        """Run a call in the engine's thread. On failure, raise the scan's error if it has one."""
        try:
            return result_of(self._thread.submit(call, *arguments))
        except duckdb.Error as error:
            cause = self.readers.failure or error
        if not isinstance(cause, StoreUnavailable | StoreRefused | AuditDamaged):
            raise StatementFailed(str(cause))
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
            # Closing would wait for the store. The live thread makes `raftlock.cli.main` exit without cleanup.
            return
        self._thread.shutdown()
        self.connection.close()
        # The engine releases its reads only when the connection is closed.
        self.readers.drain(error)


def start_engine(logs: Logs, stack: ExitStack, update_progress: Callable[[], None]) -> Engine:
    """Return an engine with the view `records`, which `stack` closes. The logs must have a source."""
    engine = stack.enter_context(Engine())
    engine.connection.execute("SET TimeZone = 'UTC'")
    selects = []
    for part in logs.parts:
        columns = {} if part.log is None else part.log.columns
        suffix = "".join(f"_{value}" for value in columns.values())
        extra = "".join(f', {value} AS "{name}"' for name, value in columns.items())
        for name, dataset in _datasets(engine, part, logs.row_filter, stack, update_progress):
            engine.connection.register(name + suffix, dataset)
            selects.append(f"SELECT *{extra} FROM {name}{suffix}")
    # Objects are pruned by the hour, so the first and last may have rows outside the range.
    engine.connection.execute(
        f"CREATE TEMP VIEW {VIEW} AS SELECT * FROM ({' UNION ALL '.join(selects)}) WHERE {_times(logs.row_filter)}"
    )
    return engine


def _datasets(
    engine: Engine,
    sources: Sources,
    row_filter: RowFilter,
    stack: ExitStack,
    update_progress: Callable[[], None],
) -> Iterator[tuple[str, Any]]:
    """Yield one log's shipped records and those on its nodes, each with a name."""
    archive = None
    if sources.tier is not None:
        archive = ShippedRecords(sources.tier, row_filter, Cost())
        yield "shipped", dataset_of(sources.tier, archive, sources.cost, engine.readers)
    if sources.nodes:
        folder = stack.enter_context(TemporaryDirectory(prefix="raftlock-audit-"))
        file = Path(folder) / "nodes.parquet"
        unread = None if archive is None else RangesOnly(archive)
        try:
            _export(sources.rows_with(unread, row_filter), file, update_progress)
        except OSError as error:
            raise StatementFailed(f"{file}: {error.strerror or error}") from error
        yield "nodes", dataset_of_file(file, engine.readers)


def _export(rows: Iterable[Row], path: Path, update_progress: Callable[[], None]) -> None:
    with whole_file(path) as file:
        export = ParquetExport(file)
        try:
            for row in rows:
                export.write(row)
                update_progress()
            export.end()
        except BaseException:
            export.abandon()
            raise


def _times(row_filter: RowFilter) -> str:
    """Return the SQL condition for the query's time range."""
    sides = ((">=", row_filter.since), ("<", row_filter.until))
    conditions = [
        f"time {sign} TIMESTAMPTZ '{at.isoformat()}'" for sign, at in sides if at is not None
    ]
    return " AND ".join(["true", *conditions])


class RangesOnly:
    """An archive without rows. It tells the merge which ranges the engine reads by itself."""

    def __init__(self, archive: ShippedRecords) -> None:
        self._archive = archive

    def objects(self) -> Iterator[Shipped]:
        yield from self._archive.objects()

    def rows(self, one: Shipped) -> Iterator[Row]:
        del one
        yield from ()


def _unique_names(names: Iterable[str]) -> list[str]:
    """Number duplicate column names, as from a join, so that JSON objects keep them all."""
    found: dict[str, None] = {}
    for name in names:
        others = (f"{name}_{number}" for number in count(1))
        found[next(one for one in chain((name,), others) if one not in found)] = None
    return list(found)
