"""Streaming writers of rows as a table, JSON, JSON lines, CSV or Parquet."""

import io
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol, cast

import click

from raftlock.audit.query.rows import Row
from raftlock.audit.shards import COLUMNS
from raftlock.audit.stores.whole_file import whole_file
from raftlock.cli.audit.errors import need_extra
from raftlock.cli.audit.output.escaping import CsvFields, csv_field, json_text, without_empty
from raftlock.cli.output import EXIT_USAGE, fail, printable
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.audit.query.export import ParquetExport

FORMATS = ("table", "json", "jsonl", "csv", "parquet")
AT_ONCE = 100
"""The first rows are flushed one by one, even if stdout is not a terminal."""
PROGRESS_EVERY = 64
"""Later rows update the progress line in steps of this many."""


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
        self._file.write(json_text(without_empty(row)).encode() + b"\n")

    def end(self) -> None:
        """Write nothing: this format has no trailer."""


class Array:
    """One JSON array, with one object per line."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._between = b"[\n"

    def write(self, row: Row) -> None:
        self._file.write(self._between + json_text(without_empty(row)).encode())
        self._between = b",\n"

    def end(self) -> None:
        self._file.write(b"[]\n" if self._between == b"[\n" else b"\n]\n")


class Table:
    """An aligned table. Widths are fixed, so that rows can be printed as they arrive."""

    WIDTHS: tuple[tuple[str, int], ...] = (
        ("time", 27),
        ("operation", 14),
        ("status", max(map(len, Status.__members__))),
        ("resource", 20),
        ("owner", 20),
        ("token", 16),
    )
    NOTES = (
        "node", "members", "version", "settings", "reason", "count", "renewals", "when", "held_by", "place", "problem",
        "repeated", "principal", "address", "generation",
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


class TableOfSet(Table):
    """A table whose rows name their shard."""

    WIDTHS = (Table.WIDTHS[0], ("shard", 5), *Table.WIDTHS[1:])


def _note(name: str, value: Any) -> str:
    if name == "settings":
        return ", ".join(f"{setting} = {chosen}" for setting, chosen in value.items())
    if name == "members":
        ids = (f"{one['id']}{' (learner)' if one['learner'] else ''}" for one in value)
        return f"members {', '.join(ids)}"
    return str(value) if name == "reason" else f"{name} {value}"


class Csv:
    """CSV with a header line (RFC 4180). Fields without a column go into `detail` as JSON."""

    USUAL = (
        "index", "position", "time", "operation", "status", "resource", "owner", "principal", "address", "token",
        "session", "slot", "n", "ttl_ms", "wait_ms",
    )  # fmt: skip
    RARE = (
        "reason", "when", "held_by", "held_by_token", "problem", "place", "repeated", "metadata", "detail",
    )  # fmt: skip

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._text = CsvFields().__getitem__
        self._usual = frozenset(self.USUAL)
        self._no_rare = self._rare({})
        file.write(",".join((*self.USUAL, *self.RARE)).encode() + b"\r\n")

    def write(self, row: Row) -> None:
        # The csv module would take longer than reading and decoding the row did.
        get, text = row.get, self._text
        rare = self._no_rare if self._usual.issuperset(row) else self._rare(row)
        line = (
            f"{row['index']},{row['position']},{text(row['time'])},{text(row['operation'])},"
            f"{text(row['status'])},{text(get('resource', ''))},{text(get('owner', ''))},"
            f"{text(get('principal', ''))},{text(get('address', ''))},{get('token', '')},"
            f"{get('session', '')},{get('slot', '')},{get('n', '')},{get('ttl_ms', '')},"
            f"{get('wait_ms', '')},{rare}\r\n"
        )
        self._file.write(line.encode())

    def _rare(self, row: Row) -> str:
        cells, rest = dict.fromkeys(self.RARE, ""), {}
        for name in row.keys() - self._usual:
            if name in cells:
                cells[name] = csv_field(row[name])
            else:
                rest[name] = row[name]
        if rest:
            cells["detail"] = csv_field(json_text(rest, sort_keys=True))
        return ",".join(cells.values())

    def end(self) -> None:
        """Write nothing: this format has no trailer."""


class CsvOfSet(Csv):
    """CSV whose rows begin with their shard."""

    def __init__(self, file: BinaryIO) -> None:
        file.write("".join(f"{name}," for name in COLUMNS).encode())
        super().__init__(file)

    def write(self, row: Row) -> None:
        self._file.write("".join(f"{row.pop(name)}," for name in COLUMNS).encode())
        super().write(row)


def _parquet(file: BinaryIO, extra: Sequence[str] = ()) -> Output:
    need_extra()
    from raftlock.audit.query.export import ParquetExport

    return ParquetExport(file, extra)


type _Makers = dict[str, Callable[[BinaryIO], Output]]
_MAKE: _Makers = {
    "table": Table, "json": Array, "jsonl": Lines, "csv": Csv, "parquet": _parquet,
}  # fmt: skip
_MAKE_FOR_SET: _Makers = {
    **_MAKE,
    "table": TableOfSet,
    "csv": CsvOfSet,
    "parquet": partial(_parquet, extra=COLUMNS),
}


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
def writing(form: str, out: Path | None, *, sharded: bool = False) -> Iterator[Output]:
    """Yield a writer to `out` or stdout. On failure, no partial file is left behind."""
    make = (_MAKE_FOR_SET if sharded else _MAKE)[form]
    if out is None:
        if form == "parquet" and sys.stdout.isatty():
            fail("cannot write Parquet to a terminal: use --out FILE", EXIT_USAGE)
        output = make(_buffered_stdout())
        yield output
        output.end()
        sys.stdout.buffer.flush()
        return
    try:
        with whole_file(out) as file:
            output = make(file)
            try:
                yield output
                output.end()
            except BaseException:
                if form == "parquet":
                    cast("ParquetExport", output).abandon()
                raise
    except OSError as error:
        fail(f"{out}: {error.strerror or error}")


def _buffered_stdout() -> BinaryIO:
    """Return stdout. With PYTHONUNBUFFERED, usual in containers, each row would be a system call."""
    is_original = sys.stdout is sys.__stdout__
    if is_original and isinstance(sys.stdout.buffer, io.RawIOBase):
        file = io.FileIO(sys.stdout.fileno(), "w", closefd=False)
        sys.stdout = io.TextIOWrapper(io.BufferedWriter(file), sys.stdout.encoding)
    return sys.stdout.buffer


def write_all(
    rows: Iterable[Row], output: Output, *, limit: int | None, update_progress: Callable[[], None]
) -> int:
    """Write the rows, at most `limit` of them, and return their number."""
    count = 0
    for count, row in enumerate(rows, 1):
        output.write(row)
        if count <= AT_ONCE or not count % PROGRESS_EVERY:
            update_progress()
        if count <= AT_ONCE:
            sys.stdout.buffer.flush()
        if count == limit:
            break
    return count
