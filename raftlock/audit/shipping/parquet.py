"""Converts a finished segment to Parquet, and reads the metadata of the result.

The conversion is deterministic: the same writer version produces the same bytes on every node.
"""

from collections.abc import Iterator
from itertools import batched, chain
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from raftlock.audit.query.rows import rows_of
from raftlock.audit.query.schema import BATCH_ROWS, SCHEMA, batch_of
from raftlock.audit.segments.format import (
    HEADER_SIZE,
    AuditDamaged,
    Header,
    Record,
    decode_block,
    decode_header,
    decode_records,
)
from raftlock.audit.segments.verify import check_content

SCHEMA_VERSION = 5
"""Part of the writer's label. The rows of an existing segment must never change: objects that earlier builds shipped
are compared with them. New operations, and entries of a new state machine version, may bring new fields."""
WRITER = f"raftlock-audit-{SCHEMA_VERSION} pyarrow-{pa.__version__}"
"""Identifies the writer, since another pyarrow version may encode the same rows differently."""
META_PREFIX = "raftlock."
ROW_GROUP_ROWS = 32_768
"""The unit of column statistics, and so the least that a query for one lock reads."""
ZSTD_LEVEL = 6

_SORT = [("resource", "ascending"), ("index", "ascending"), ("position", "ascending")]


class Origin(NamedTuple):
    """An object's metadata about the segment that it was made from."""

    cluster: str
    first: int
    last: int
    commands: int
    segment: str
    """The segment's digest, in hex."""
    previous: str
    """The digest of the previous segment."""
    writer: str


def encode_segment(data: bytes, *, file: str) -> tuple[Header, bytes]:
    """Return a finished segment's header and its Parquet. Raise AuditDamaged if it is corrupt."""
    header = decode_header(data[:HEADER_SIZE], file=file)
    check_content(data, header, file)
    rows = chain.from_iterable(map(rows_of, _records(data, header, file)))
    table = pa.Table.from_batches(map(batch_of, batched(rows, BATCH_ROWS, strict=False)), SCHEMA)
    return header, encode_table(table, _origin(header))


def encode_table(table: pa.Table, origin: Origin) -> bytes:
    """Return the Parquet of a segment's rows, which may come in any order."""
    metadata_text = {META_PREFIX + name: str(value) for name, value in origin._asdict().items()}
    sink = pa.BufferOutputStream()
    pq.write_table(
        table.sort_by(_SORT).replace_schema_metadata(metadata_text),
        sink,
        compression="zstd",
        compression_level=ZSTD_LEVEL,
        row_group_size=ROW_GROUP_ROWS,
        write_page_index=True,
        sorting_columns=pq.SortingColumn.from_ordering(SCHEMA, _SORT),
    )
    return bytes(sink.getvalue().to_pybytes())


def read_schema(data: bytes, *, file: str) -> pa.Schema:
    """Return a file's schema with its metadata. Raise AuditDamaged if it is not Parquet."""
    try:
        return pq.read_schema(pa.BufferReader(data))
    except (pa.ArrowException, OSError, ValueError) as error:
        raise AuditDamaged(file=file, offset=0, problem=str(error)) from error


def origin_of(schema: pa.Schema, *, file: str) -> Origin:
    """Return a file's audit metadata. Raise AuditDamaged if it is missing or invalid."""
    metadata_text = {
        key.decode(errors="replace"): value.decode(errors="replace")
        for key, value in (schema.metadata or {}).items()
    }
    try:
        texts = [metadata_text[META_PREFIX + name] for name in Origin._fields]
        cluster, first, last, commands, segment, previous, writer = texts
        return Origin(cluster, int(first), int(last), int(commands), segment, previous, writer)
    except (KeyError, ValueError) as error:
        problem = f"missing or invalid audit metadata: {error}"
        raise AuditDamaged(file=file, offset=0, problem=problem) from error


def hours_of(data: bytes, *, file: str) -> set[str]:
    """Return the hours (as 2026-11-25T13) of each row group's time range. Raise AuditDamaged."""
    column, hours = SCHEMA.names.index("time"), set()
    try:
        metadata = pq.read_metadata(pa.BufferReader(data))
        for group in range(metadata.num_row_groups):
            found = metadata.row_group(group).column(column).statistics
            if found is not None and found.has_min_max:
                hours |= {f"{time:%Y-%m-%dT%H}" for time in (found.min, found.max)}
    except (pa.ArrowException, OSError, ValueError, OverflowError) as error:
        raise AuditDamaged(file=file, offset=0, problem=str(error)) from error
    return hours


def _origin(header: Header) -> Origin:
    return Origin(
        header.cluster_id,
        header.first,
        header.last,
        header.commands,
        header.digest.hex(),
        header.previous.hex(),
        WRITER,
    )


def _records(data: bytes, header: Header, file: str) -> Iterator[Record]:
    view, offset = memoryview(data), HEADER_SIZE
    for _ in range(header.blocks):
        raw, after = decode_block(view, offset, file=file)
        yield from decode_records(raw, file=file, offset=offset)
        offset = after
