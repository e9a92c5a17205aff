"""An object from another writer, as after an upgrade of pyarrow, is accepted only if it holds the same records."""

import json
from collections.abc import Callable
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from raftlock.audit.shipping.parquet import encode_segment
from raftlock.audit.shipping.shipper import AuditConflict, Shipper, put
from raftlock.audit.stores.directory import FileStore
from raftlock.audit.stores.manifest import key_of
from raftlock.cli.main import main
from tests.unit.audit.ship_kit import MemoryTier, files_of_days, node

SEGMENTS = files_of_days(length=20)
_HEADER, OURS = encode_segment(SEGMENTS[max(SEGMENTS)], file=max(SEGMENTS))
KEY = key_of(_HEADER)
ROWS = pq.read_table(pa.BufferReader(OURS))


def by_another_writer(rows: pa.Table, **metadata: str) -> bytes:
    """Return rows under another writer's label, with another compression and other row groups."""
    changed = {"writer": "raftlock-audit-5 pyarrow-99.0.0", **metadata}
    said = ROWS.schema.metadata | {f"raftlock.{k}".encode(): v for k, v in changed.items()}
    sink = pa.BufferOutputStream()
    pq.write_table(rows.replace_schema_metadata(said), sink, compression="none", row_group_size=4)
    return bytes(sink.getvalue().to_pybytes())


def other_owners() -> bytes:
    """Every row names another owner."""
    owners = pa.array(["somebody"] * ROWS.num_rows)
    return by_another_writer(ROWS.set_column(ROWS.column_names.index("owner"), "owner", owners))


def false_statistics() -> bytes:
    """The rows are right, but the footer says that no group has an acquire, so a query for one finds nothing."""
    data = by_another_writer(ROWS)
    footer = len(data) - 8 - int.from_bytes(data[-8:-4], "little")
    return data[:footer] + data[footer:].replace(b"acquire", b"bcquire")


def broken_page() -> bytes:
    """The footer is intact, and the first page is not."""
    data = by_another_writer(ROWS)
    return data[:4] + bytes(16) + data[20:]


FORGERIES = pytest.mark.parametrize(
    ("forge", "says"),
    [
        (other_owners, "its rows differ in the column owner"),
        (lambda: by_another_writer(ROWS.slice(1)), f"rows instead of {ROWS.num_rows}"),
        (lambda: by_another_writer(ROWS.drop_columns("reason")), "its columns differ"),
        (lambda: by_another_writer(ROWS, commands="0"), "its metadata differs"),
        (false_statistics, "the statistics of the column operation"),
        (broken_page, "its rows cannot be read"),
    ],
)


def compare(folder: Path, stored: bytes) -> tuple[int, int, list[dict[str, str]]]:
    """Ship, replace the newest object, and return the exit code, the count and the problems of `verify --compare`."""
    store = folder / "store"
    Shipper(node(folder / "audit", SEGMENTS), FileStore(store)).run_once()
    (store / KEY).write_bytes(stored)
    where = ["--from", store.as_uri(), "--data", str(folder)]
    done = CliRunner().invoke(main, ["audit", "verify", "--compare", "--json", *where])
    report = json.loads(done.stdout)
    return done.exit_code, report["compared"], report["problems"]


def test_the_same_rows_in_other_bytes_are_accepted(tmp_path: Path) -> None:
    """By `verify --compare`, and by a shipper that finds the object there when it writes its own."""
    tier = MemoryTier()
    tier.put_new(KEY, by_another_writer(ROWS))

    assert compare(tmp_path, by_another_writer(ROWS)) == (0, len(SEGMENTS), [])
    assert put(tier, KEY, OURS) is False


@FORGERIES
def test_compare_reports_other_rows_under_another_label(
    tmp_path: Path, forge: Callable[[], bytes], says: str
) -> None:
    """It says what differs, and does not count the segment as the same."""
    code, compared, problems = compare(tmp_path, forge())

    assert (code, compared, [one["key"] for one in problems]) == (1, len(SEGMENTS) - 1, [KEY])
    assert says in problems[0]["problem"]


@FORGERIES
def test_the_shipper_refuses_other_rows_under_another_label(
    forge: Callable[[], bytes], says: str
) -> None:
    """Otherwise the node would delete its segment, believing that the store has it."""
    tier = MemoryTier()
    tier.put_new(KEY, forge())

    with pytest.raises(AuditConflict, match=says):
        put(tier, KEY, OURS)
