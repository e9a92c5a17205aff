"""Compares a shipped object with the one that this build makes from the same segment.

Versions of pyarrow encode the same rows differently, so objects from different writers are compared
row by row.
"""

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from raftlock.audit.segments.format import AuditDamaged
from raftlock.audit.shipping.parquet import origin_of, read_schema


def difference(theirs: bytes, ours: bytes, *, key: str) -> str | None:
    """Return how a stored object differs from the one made here, or None if both hold the same records."""
    if theirs == ours:
        return None
    try:
        their_origin = origin_of(read_schema(theirs, file=key), file=key)
    except AuditDamaged as damage:
        return damage.problem
    our_origin = origin_of(read_schema(ours, file=key), file=key)
    if their_origin.writer == our_origin.writer:
        return "the bytes differ although the writer version is the same"
    if their_origin._replace(writer=our_origin.writer) != our_origin:
        return "its metadata differs"
    expected = pq.read_table(pa.BufferReader(ours), use_threads=False)
    try:
        return _row_difference(pq.ParquetFile(pa.BufferReader(theirs)), expected)
    except (pa.ArrowException, OSError, ValueError, OverflowError) as error:
        return f"its rows cannot be read: {error}"


def _row_difference(file: pq.ParquetFile, expected: pa.Table) -> str | None:
    """Compare one row group at a time, so that only one of the two tables is in memory whole."""
    if not file.schema_arrow.equals(expected.schema):
        return "its columns differ"
    groups = [file.metadata.row_group(number) for number in range(file.num_row_groups)]
    count = sum(group.num_rows for group in groups)
    if count != expected.num_rows:
        return f"it has {count} rows instead of {expected.num_rows}"
    start = 0
    for number, group in enumerate(groups):
        rows = file.read_row_group(number, use_threads=False)
        wanted = expected.slice(start, group.num_rows)
        start += group.num_rows
        for name in expected.column_names:
            if not rows[name].equals(wanted[name]):
                return f"its rows differ in the column {name}"
        if name := _misleading_statistics(group, rows):
            return f"the statistics of the column {name} do not match its rows"
    return None


def _misleading_statistics(group: pq.RowGroupMetaData, rows: pa.Table) -> str | None:
    """Return a column whose statistics would make a query skip rows that the group has."""
    for chunk in map(group.column, range(group.num_columns)):
        name, statistics = chunk.path_in_schema, chunk.statistics
        if statistics is None or name not in rows.column_names:
            continue
        values = rows[name]
        if statistics.has_null_count and statistics.null_count != values.null_count:
            return str(name)
        if statistics.has_min_max and values.null_count < len(values):
            actual = pc.min_max(values).as_py()
            if actual["min"] < statistics.min or actual["max"] > statistics.max:
                return str(name)
    return None
