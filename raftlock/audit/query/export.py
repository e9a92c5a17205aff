"""Writes the rows of a query as one Parquet file."""

from collections.abc import Sequence
from typing import BinaryIO

import pyarrow as pa
import pyarrow.parquet as pq

from raftlock.audit.query.rows import Row
from raftlock.audit.query.schema import BATCH_ROWS, SCHEMA, batch_of


class ParquetExport:
    """Parquet with the schema of shipped objects, in log order, and the `extra` integer columns."""

    def __init__(self, file: BinaryIO, extra: Sequence[str] = ()) -> None:
        self._extra = [pa.field(name, pa.int32(), nullable=False) for name in extra]
        schema = pa.schema([*SCHEMA, *self._extra])
        # The caller closes the underlying file.
        self._writer = pq.ParquetWriter(pa.PythonFile(file, mode="w"), schema, compression="zstd")
        self._rows: list[Row] = []

    def write(self, row: Row) -> None:
        """Write the next row."""
        self._rows.append(row)
        if len(self._rows) == BATCH_ROWS:
            self._flush()

    def _flush(self) -> None:
        columns = [[row.pop(field.name) for row in self._rows] for field in self._extra]
        batch = batch_of(self._rows)
        for field, values in zip(self._extra, columns, strict=True):
            batch = batch.append_column(field, pa.array(values, field.type))
        self._writer.write_batch(batch)
        self._rows = []

    def end(self) -> None:
        """Write the remaining rows and the footer."""
        if self._rows:
            self._flush()
        self._writer.close()

    def abandon(self) -> None:
        """Abandon the output, so that pyarrow's finaliser does not write to the closed file."""
        self._writer.is_open = False
