"""Parquet holds every record that a segment tells, and is the same bytes whoever makes it."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.audit import AuditDamaged, Recorded, encode_results
from raftlock.audit.query.rows import Row, rows_of
from raftlock.audit.query.schema import rows_from_table
from raftlock.audit.segments.format import (
    HEADER_SIZE,
    decode_block,
    decode_header,
    decode_records,
)
from raftlock.audit.shipping.parquet import Origin, encode_segment, origin_of, read_schema
from raftlock.locks import Applied
from raftlock_wire.answers import Answer
from raftlock_wire.codec import pack
from raftlock_wire.ids import Index
from raftlock_wire.messages import Op
from tests.properties import examples
from tests.unit.audit.kit import CLUSTER, audit_on, finished_files, records, sim_disk, twin_files
from tests.unit.audit.ship_kit import START_US, files_of_days


def told(data: bytes, name: str) -> list[Row]:
    """Return what `tail` would tell of a segment."""
    rows: list[Row] = []
    offset = HEADER_SIZE
    for _ in range(decode_header(data, file=name).blocks):
        raw, after = decode_block(data, offset, file=name)
        for record in decode_records(raw, file=name, offset=offset):
            rows += rows_of(record)
        offset = after
    return rows


def read(data: bytes) -> list[Row]:
    """Return the rows of a Parquet file in the order of the log."""
    table = pq.read_table(pa.BufferReader(data))
    return list(rows_from_table(table.sort_by([("index", "ascending"), ("position", "ascending")])))


@settings(max_examples=examples(15))
@given(seed=st.integers(0, 10_000), length=st.integers(2, 120))
def test_every_record_round_trips(seed: int, length: int) -> None:
    """What is read of a segment's Parquet is what its records tell, every field, in order, nothing else."""
    for name, data in files_of_days(seed, length).items():
        _, parquet = encode_segment(data, file=name)

        assert read(parquet) == told(data, name)


def test_field_without_a_column_round_trips() -> None:
    """Settings, members and what else is rare are kept in `detail` and come back in their places."""
    name, data = next(iter(files_of_days().items()))
    _, parquet = encode_segment(data, file=name)

    genesis = read(parquet)[0]

    assert (genesis["operation"], "detail" in genesis) == ("genesis", False)
    assert genesis == told(data, name)[0]


def test_refusal_counts_round_trip() -> None:
    """What a count has no column for is in `detail`, and each count is a row of its own."""
    first = records(1, 2)
    items = ((11, "queue", "", "10.0.0.1", 312), (15, "session", "ann", "other", 1))
    groups = (("", "", (int(Op.REFUSALS), 0, 2, START_US, items)),)
    applied = Applied()
    applied.answers, applied.compact = [[Answer(id=0)]], [None]
    answers = encode_results(applied)
    entry = first[-1].entry._replace(index=Index(3), data=pack(groups))
    hour_later = entry._replace(index=Index(4), wall_us=entry.wall_us + 3_600_000_000)
    disk = sim_disk()
    audit_on(disk).append(
        [*first, Recorded(entry, answers, 1, 1), Recorded(hour_later, answers, 1, 1)]
    )
    files = finished_files(disk)

    rows = [row for name, data in files.items() for row in read(encode_segment(data, file=name)[1])]
    counts = [row for row in rows if row["operation"] == "refusals"]

    assert [(row["status"], row["address"], row["count"], row["node"]) for row in counts] == [
        ("OVERLOADED", "10.0.0.1", 312, 2),
        ("BAD_REQUEST", "other", 1, 2),
    ]
    assert rows == [row for name, data in files.items() for row in told(data, name)]


def test_the_same_segment_gives_the_same_bytes() -> None:
    """A segment is a function of the log, and its Parquet one of the segment."""
    for name, data in twin_files().items():
        assert encode_segment(data, file=name) == encode_segment(bytes(data), file=name)


def test_a_file_is_sorted_by_resource_and_then_by_the_log() -> None:
    """A query for one lock finds its rows side by side."""
    for name, data in files_of_days().items():
        table = pq.read_table(pa.BufferReader(encode_segment(data, file=name)[1]))
        keys = [
            (row["resource"] is None, row["resource"] or "", row["index"], row["position"])
            for row in table.to_pylist()
        ]

        assert keys == sorted(keys)


def test_a_file_says_which_segment_it_is() -> None:
    """Its metadata has the cluster, the range, the segment's digest and the one before, and its writer."""
    files = list(files_of_days().items())
    (before, before_data), (name, data) = files[0], files[1]
    header, parquet = encode_segment(data, file=name)

    origin = origin_of(read_schema(parquet, file=name), file=name)

    assert origin == Origin(
        CLUSTER,
        header.first,
        header.last,
        header.commands,
        header.digest.hex(),
        decode_header(before_data, file=before).digest.hex(),
        origin.writer,
    )
    assert origin.writer.endswith(f"pyarrow-{pa.__version__}")


@pytest.mark.parametrize("at", [HEADER_SIZE + 40, -1, 100])
def test_a_damaged_segment_makes_no_file(at: int) -> None:
    """A flipped bit in header or content is noticed before anything is made of it."""
    name, data = next(iter(files_of_days().items()))
    broken = bytearray(data)
    broken[at] ^= 1

    with pytest.raises(AuditDamaged):
        encode_segment(bytes(broken), file=name)


def test_segment_with_foreign_content_produces_no_file() -> None:
    """Header and blocks may each be whole: what the header says of the content is checked."""
    (name, data), other = [
        (name, data)
        for name, data in files_of_days().items()
        if decode_header(data, file=name).blocks == 1
    ][:2]

    with pytest.raises(AuditDamaged):
        encode_segment(data[:HEADER_SIZE] + other[1][HEADER_SIZE:], file=name)


@pytest.mark.parametrize("data", [b"", b"PAR1" + bytes(20) + b"PAR1"])
def test_non_parquet_object_is_damage(data: bytes) -> None:
    """The reader says what is wrong and does not let pyarrow's exceptions out."""
    with pytest.raises(AuditDamaged):
        read_schema(data, file="x")


def test_non_text_metadata_is_damage() -> None:
    """A flipped bit in the footer gives bytes that are no UTF-8."""
    schema = pa.schema([pa.field("a", pa.int64())], metadata={b"raftlock.\xac": b"\xac"})

    with pytest.raises(AuditDamaged, match="metadata"):
        origin_of(schema, file="x")


def test_foreign_parquet_file_is_damage() -> None:
    """A file without our metadata is none of the audit."""
    sink = pa.BufferOutputStream()
    pq.write_table(pa.table({"a": [1]}), sink)

    with pytest.raises(AuditDamaged, match="metadata"):
        origin_of(read_schema(sink.getvalue().to_pybytes(), file="x"), file="x")
