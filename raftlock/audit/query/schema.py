"""The Arrow schema of audit rows, and conversion between rows and its columns."""

import json
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import pyarrow as pa

from raftlock.audit.query.rows import Row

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


def rows_from_table(table: pa.Table) -> Iterator[Row]:
    """Yield rows as `rows_of` makes them, but with `position` and without null fields."""
    # A full segment has half a million rows, so convert them in batches.
    batches = table.to_batches(max_chunksize=BATCH_ROWS)
    for values in (values for batch in batches for values in batch.to_pylist()):
        row = {name: value for name, value in values.items() if value is not None}
        row["time"] = f"{row['time']:%Y-%m-%dT%H:%M:%S.%f}Z"
        if "metadata" in row:
            row["metadata"] = dict(row["metadata"])
        row |= json.loads(row.pop("detail", "{}"))
        yield row


def columns_of(row: Row) -> Row:
    """Return a row of a query in the columns of the schema."""
    time = datetime.fromisoformat(row["time"])
    return to_columns(row, row["position"], time)


def to_columns(row: Row, position: int, time: datetime) -> Row:
    """Return a row in the columns of the schema."""
    found: dict[str, Any] = {**row, "position": position, "time": time}
    if "metadata" in found:
        found["metadata"] = list(found["metadata"].items())
    # Most rows have no extra fields.
    if not _NAMES.issuperset(found):
        others = [name for name in found if name not in _NAMES]
        rest = {name: value for name in others if (value := found.pop(name)) is not None}
        if rest:
            found["detail"] = json.dumps(rest, ensure_ascii=False, sort_keys=True)
    return found
