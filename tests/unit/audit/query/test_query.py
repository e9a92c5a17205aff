"""A query gives what a reader of all records would keep, in order, and reads little."""

import signal
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.audit import AuditDamaged
from raftlock.audit.query.parquet_scan import SCANS_MAX, Cost, RowFilter, answer
from raftlock.audit.shipping.shipper import Shipper
from raftlock.audit.stores.directory import FileStore
from raftlock.audit.stores.manifest import RECORDS, shipped
from tests.unit.audit.ship_kit import START_US, MemoryTier, node

START = datetime.fromtimestamp(START_US / 1e6, UTC)


@pytest.fixture(scope="module")
def tier(tmp_path_factory: pytest.TempPathFactory) -> MemoryTier:
    """Three days, shipped."""
    found = MemoryTier()
    Shipper(node(tmp_path_factory.mktemp("node")), found).run_once()
    return found


@pytest.fixture(scope="module")
def everything(tier: MemoryTier) -> list[dict[str, Any]]:
    """All records."""
    return list(answer(tier, RowFilter(), Cost()))


def fits(row: dict[str, Any], question: RowFilter) -> bool:
    """Say in the plainest way what a question asks."""
    when = datetime.fromisoformat(row["time"])
    return (
        all(
            row.get(name) == wanted
            for name in ("resource", "owner", "token", "operation")
            if (wanted := getattr(question, name)) is not None
        )
        and (question.prefix is None or row.get("resource", "").startswith(question.prefix))
        and (question.prefix is None or "resource" in row)
        and (question.since is None or when >= question.since)
        and (question.until is None or when < question.until)
    )


moments = st.none() | st.integers(-100, 3_200).map(lambda m: START + timedelta(minutes=m))
questions = st.builds(
    RowFilter,
    resource=st.none() | st.sampled_from(("a", "b", "c", "d", "")),
    prefix=st.none() | st.sampled_from(("a", "", "b", "ab")),
    owner=st.none() | st.sampled_from(("o1", "o2", "o7", "nobody")),
    token=st.none() | st.integers(1_000, 1_080),
    operation=st.none() | st.sampled_from(("acquire", "release", "expire", "offer")),
    since=moments,
    until=moments,
)


@given(question=questions)
def test_query_returns_exactly_the_matching_records(
    tier: MemoryTier, everything: list[dict[str, Any]], question: RowFilter
) -> None:
    """Whatever is asked: the same rows, in the log's order, as one who reads all and keeps what fits."""
    found = list(answer(tier, question, Cost()))

    assert found == [row for row in everything if fits(row, question)]


def test_time_filter_skips_objects(tier: MemoryTier) -> None:
    """Objects of other hours are not opened, and nothing of them is read."""
    cost = Cost()
    since = START + timedelta(hours=24)

    rows = list(answer(tier, RowFilter(since=since, until=since + timedelta(minutes=5)), cost))

    assert (len({row["index"] for row in rows}), cost.objects_opened <= 2) == (1, True)
    assert cost.read_size < sum(one.size for one in shipped(tier.list(RECORDS))) / 10


def test_statistics_skip_row_groups(tier: MemoryTier) -> None:
    """A name that lies outside every group's is answered from the footers: two requests an object at most."""
    cost = Cost()

    rows = list(answer(tier, RowFilter(resource="zzz"), cost))

    assert (rows, cost.groups_read, cost.requests <= 2 * cost.objects_opened) == ([], 0, True)


def test_a_small_object_is_one_request(tier: MemoryTier) -> None:
    """Its footer and its rows come together."""
    cost = Cost()

    rows = list(answer(tier, RowFilter(resource="a"), cost))

    assert (len(rows) > 0, cost.requests) == (True, cost.objects_opened)


def test_bytes_read_do_not_exceed_the_reported_total_size(tier: MemoryTier) -> None:
    """Who takes one record and goes has looked at the next objects too: their sizes count as what was read of them does."""
    cost = Cost()
    rows = answer(tier, RowFilter(), cost)

    next(rows)
    rows.close()  # type: ignore[attr-defined]

    assert 0 < cost.read_size <= cost.size


def test_objects_are_read_concurrently(tmp_path: Path) -> None:
    """The first answer of the store comes only when it was asked for as many objects as are looked at at one time."""

    class Together(MemoryTier):
        asked = threading.Barrier(SCANS_MAX)
        first = True

        def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
            if self.first:
                self.asked.wait(30)
                self.first = False
            return super().read(key, start=start, size=size)

    tier = Together()
    tier.first = False
    Shipper(node(tmp_path), tier).run_once()
    alone = list(answer(tier, RowFilter(owner="o1"), Cost()))
    tier.first = True

    assert (list(answer(tier, RowFilter(owner="o1"), Cost())), len(alone) > 0) == (alone, True)


def test_duplicate_object_yields_each_record_once(
    tmp_path: Path, everything: list[dict[str, Any]]
) -> None:
    """Where an object is there twice, under two names, no record comes twice."""
    tier = MemoryTier()
    Shipper(node(tmp_path), tier).run_once()
    key = sorted(tier.objects)[5]
    tier.put_new(key.replace(key[-72:-8], "0" * 64), tier.objects[key][0])

    assert list(answer(tier, RowFilter(), Cost())) == everything


def test_invalid_object_is_reported(tmp_path: Path) -> None:
    """A damaged object ends the answer with its name: a result that looks whole and is not would be worse."""
    tier = MemoryTier()
    Shipper(node(tmp_path), tier).run_once()
    key = next(one.key for one in shipped(tier.list(RECORDS)))
    tier.objects[key] = [b"PAR1 and nothing else"]

    with pytest.raises(AuditDamaged, match=key.rpartition("/")[2]):
        list(answer(tier, RowFilter(), Cost()))


SILENT = """
import sys, threading
from raftlock.audit.stores.directory import FileStore
from raftlock.cli.main import main
read = FileStore.read
def silent(self, key, *, start=0, size=None):
    if key.endswith(".parquet") and "/00000000000000000001-" not in key:
        threading.Event().wait()
    return read(self, key, start=start, size=size)
FileStore.read = silent
main(sys.argv[1:])
"""


def test_ctrl_c_interrupts_a_query_of_a_hung_store(tmp_path: Path) -> None:
    """The first object is told, and the next ones are asked for by threads that wait for ever."""
    store = FileStore(tmp_path / "store")
    Shipper(node(tmp_path / "node"), store).run_once()
    arguments = ["audit", "query", "--from", store.url, "--format", "jsonl"]

    with subprocess.Popen(
        [sys.executable, "-c", SILENT, *arguments], stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        first = process.stdout.readline()
        process.send_signal(signal.SIGINT)
        try:
            code = process.wait(60)
        finally:
            process.kill()

    assert (code, first[:10]) == (130, b'{"index": ')
