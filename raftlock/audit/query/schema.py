"""The Arrow schema of audit rows, and conversion between rows and its columns."""

import json
from collections.abc import Iterator, Sequence

import pyarrow as pa

from raftlock.audit.query.rows import Row, iso

BATCH_ROWS = 8_192
"""The most rows held as Python objects at once."""
SCHEMA = pa.schema(
    [
        pa.field("index", pa.int64(), nullable=False),
        pa.field("position", pa.int32(), nullable=False),
        pa.field("time", pa.timestamp("us", tz="UTC"), nullable=False),
        pa.field("operation", pa.string(), nullable=False),
        pa.field("status", pa.string(), nullable=False),
        *(pa.field(name, pa.string()) for name in ("resource", "owner", "principal", "address")),
        *(
            pa.field(name, pa.int64())
            for name in ("token", "session", "slot", "n", "ttl_ms", "wait_ms")
        ),
        *(pa.field(name, pa.string()) for name in ("reason", "when", "held_by", "problem")),
        pa.field("held_by_token", pa.int64()),
        pa.field("place", pa.int64()),
        pa.field("repeated", pa.bool_()),
        pa.field("metadata", pa.map_(pa.string(), pa.string())),
        pa.field("detail", pa.string()),
    ]
)
"""`position` is the row's place in its entry. `detail` is JSON of the fields without a column."""
_NAMES = frozenset(SCHEMA.names)
_TIME = SCHEMA.field("time")
_AS_IN_ROWS = [field.with_type(pa.string()) if field == _TIME else field for field in SCHEMA]


def batch_of(rows: Sequence[Row]) -> pa.RecordBatch:
    """Return rows in the columns of the schema."""
    names = set[str]().union(*rows)
    if not names <= _NAMES:
        rows = [row if _NAMES.issuperset(row) else _with_detail(row) for row in rows]
        names.add("detail")
    # pyarrow looks for each field in each row, so leave out those that no row has.
    found = pa.array(rows, pa.struct(field for field in _AS_IN_ROWS if field.name in names))
    columns = [
        found.field(f.name).cast(f.type) if f.name in names else pa.nulls(len(rows), f.type)
        for f in SCHEMA
    ]
    return pa.RecordBatch.from_arrays(columns, schema=SCHEMA)


def _with_detail(row: Row) -> Row:
    rest = {name: value for name, value in row.items() if name not in _NAMES}
    return row | {"detail": json.dumps(rest, ensure_ascii=False, sort_keys=True)}


def rows_from_table(table: pa.Table) -> Iterator[Row]:
    """Yield rows as `rows_of` makes them, with their fields in the order of the schema."""
    # A full segment has half a million rows, so convert them in batches.
    for batch in table.to_batches(max_chunksize=BATCH_ROWS):
        names = [name for name in batch.column_names if batch[name].null_count < len(batch)]
        columns = [_times(batch[n]) if n == "time" else batch[n].to_pylist() for n in names]
        for values in zip(*columns, strict=True):
            row = {n: value for n, value in zip(names, values, strict=False) if value is not None}
            if "metadata" in row:
                row["metadata"] = dict(row["metadata"])
            if "detail" in row:
                row |= json.loads(row.pop("detail"))
            yield row


def _times(column: pa.Array) -> list[str]:
    walls_us = column.cast(_TIME.type).cast(pa.int64()).to_pylist()
    texts = {wall_us: iso(wall_us) for wall_us in set(walls_us)}
    return [texts[wall_us] for wall_us in walls_us]
