"""Streaming writers of rows as a table, JSON, JSON lines, CSV or Parquet."""

import csv
import io
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, Protocol

import click

from raftlock.audit.query.rows import Row
from raftlock.audit.stores.whole_file import whole_file
from raftlock.cli.audit.output.escaping import csv_cell, json_text
from raftlock.cli.audit.sources.store import need_extra
from raftlock.cli.output import EXIT_USAGE, fail, printable
from raftlock_wire.status import Status

FORMATS = ("table", "json", "jsonl", "csv", "parquet")
COLUMNS = (
    "index", "position", "time", "operation", "status", "resource", "owner", "principal", "address", "token",
    "session", "slot", "n", "ttl_ms", "wait_ms", "reason", "when", "held_by", "held_by_token", "problem", "place",
    "repeated", "metadata", "detail",
)  # fmt: skip
AT_ONCE = 100
"""The first rows are flushed one by one, even if stdout is not a terminal."""
_KNOWN = frozenset(COLUMNS)


class Output(Protocol):
    """A writer of rows in one format."""

    def write(self, row: Row) -> None:
        """Write the next record."""

    def end(self) -> None:
        """Write the trailer, if the format has one."""


class Lines:
    """One JSON object a line."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file

    def write(self, row: Row) -> None:
        self._file.write(json_text(said(row)).encode() + b"\n")

    def end(self) -> None:
        """Write nothing: this format has no trailer."""


class Array:
    """One JSON array, with one object per line."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._between = b"[\n"

    def write(self, row: Row) -> None:
        self._file.write(self._between + json_text(said(row)).encode())
        self._between = b",\n"

    def end(self) -> None:
        self._file.write(b"[]\n" if self._between == b"[\n" else b"\n]\n")


class Table:
    """An aligned table. Widths are fixed, so that rows can be printed as they arrive."""

    WIDTHS = (
        ("time", 27),
        ("operation", 14),
        ("status", max(map(len, Status.__members__))),
        ("resource", 20),
        ("owner", 20),
        ("token", 16),
    )
    NOTES = (
        "node", "members", "version", "settings", "reason", "count", "renewals", "when", "held_by", "place", "problem",
        "repeated", "principal", "address",
    )  # fmt: skip

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._print([name for name, _ in self.WIDTHS], "notes")

    def write(self, row: Row) -> None:
        shown = dict(self.WIDTHS)
        notes = [
            _note(name, value)
            for name in (
                *(("ttl_ms",) if row.get("operation") == "change_ttl" else ()),
                *self.NOTES,
            )
            if (value := row.get(name)) not in (None, "", False)
        ]
        self._print(
            ["" if row.get(name) is None else str(row[name]) for name in shown], "; ".join(notes)
        )

    def _print(self, cells: list[str], notes: str) -> None:
        # Names may contain terminal control characters.
        shown = map(printable, cells)
        parts = (cell.ljust(width) for cell, (_, width) in zip(shown, self.WIDTHS, strict=True))
        self._file.write("  ".join((*parts, printable(notes))).rstrip().encode() + b"\n")

    def end(self) -> None:
        """Write nothing: this format has no trailer."""


def _note(name: str, value: Any) -> str:
    if name == "settings":
        return ", ".join(f"{setting} = {chosen}" for setting, chosen in value.items())
    if name == "members":
        ids = (f"{one['id']}{' (learner)' if one['learner'] else ''}" for one in value)
        return f"members {', '.join(ids)}"
    return str(value) if name == "reason" else f"{name} {value}"


class Csv:
    """CSV with a header line (RFC 4180)."""

    def __init__(self, file: BinaryIO) -> None:
        self._text = io.TextIOWrapper(file, encoding="utf-8", newline="", write_through=True)
        self._csv = csv.DictWriter(self._text, COLUMNS)
        self._csv.writeheader()

    def write(self, row: Row) -> None:
        self._csv.writerow(flat(row))

    def end(self) -> None:
        self._text.detach()


class Parquet:
    """Parquet with the schema of shipped objects, in log order."""

    BATCH_ROWS = 8_192

    def __init__(self, file: BinaryIO) -> None:
        need_extra()
        import pyarrow as pa
        import pyarrow.parquet as pq

        from raftlock.audit.query.schema import SCHEMA, columns_of

        self._make: Callable[[list[Row]], Any] = lambda rows: pa.Table.from_pylist(rows, SCHEMA)
        self._columns: Callable[[Row], Row] = columns_of
        # The caller closes the underlying file.
        self._writer = pq.ParquetWriter(pa.PythonFile(file, mode="w"), SCHEMA, compression="zstd")
        self._rows: list[Row] = []

    def write(self, row: Row) -> None:
        self._rows.append(self._columns(row))
        if len(self._rows) == self.BATCH_ROWS:
            self._flush()

    def _flush(self) -> None:
        self._writer.write_table(self._make(self._rows))
        self._rows = []

    def end(self) -> None:
        if self._rows:
            self._flush()
        self._writer.close()

    def leave(self) -> None:
        """Abandon the output, so that pyarrow's finaliser does not write to the closed file."""
        self._writer.is_open = False


_MAKE: dict[str, Callable[[BinaryIO], Output]] = {
    "table": Table, "json": Array, "jsonl": Lines, "csv": Csv, "parquet": Parquet,
}  # fmt: skip


def format_options(*forms: str, default: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add --format."""
    return click.option(
        "--format",
        "form",
        type=click.Choice(forms),
        default=default,
        show_default=True,
        help="Output format.",
    )


@contextmanager
def writing(form: str, out: Path | None) -> Iterator[Output]:
    """Yield a writer to `out` or stdout. On failure, no partial file is left behind."""
    if out is None:
        if form == "parquet" and sys.stdout.isatty():
            fail("cannot write Parquet to a terminal: use --out FILE", EXIT_USAGE)
        output = _MAKE[form](sys.stdout.buffer)
        yield output
        output.end()
        sys.stdout.buffer.flush()
        return
    try:
        with whole_file(out) as file:
            output = _MAKE[form](file)
            try:
                yield output
                output.end()
            except BaseException:
                if isinstance(output, Parquet):
                    output.leave()
                raise
    except OSError as error:
        fail(f"{out}: {error.strerror or error}")


def said(row: Row) -> Row:
    """Return a row without its empty fields."""
    return {name: value for name, value in row.items() if value is not None and value != ""}


def flat(row: Row) -> Row:
    """Return a row's CSV cells. Fields without a column go into `detail` as JSON."""
    found = {name: value for name, value in row.items() if name in _KNOWN}
    rest = {name: value for name, value in row.items() if name not in _KNOWN and value is not None}
    if rest:
        found["detail"] = json_text(rest, sort_keys=True)
    return {name: csv_cell(value) for name, value in found.items()}


def write_all(
    rows: Iterable[Row], output: Output, *, limit: int | None, update_progress: Callable[[], None]
) -> None:
    """Write the rows, at most `limit` of them."""
    for count, row in enumerate(rows, 1):
        output.write(row)
        update_progress()
        if count <= AT_ONCE:
            sys.stdout.buffer.flush()
        if count == limit:
            return
