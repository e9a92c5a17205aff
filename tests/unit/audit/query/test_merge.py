"""What was shipped and what nodes have, as one: in order, each record once, with holes filled where anybody can."""

import random
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.audit import AuditLog
from raftlock.audit.query.merge import Disk, rows
from raftlock.audit.query.merge import records as union_records
from raftlock.audit.query.parquet_scan import Cost, RowFilter, ShippedRecords
from raftlock.audit.segments.format import AuditDamaged
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shipping.shipper import Shipper
from raftlock.audit.stores.manifest import RECORDS, Shipped
from raftlock.audit.stores.manifest import shipped as listed_records
from raftlock.storage.disk_os import OsDisk
from tests.properties import examples
from tests.unit.audit.kit import CLUSTER, records
from tests.unit.audit.query.test_query import fits
from tests.unit.audit.ship_kit import RULE, START_US, STEP_US, MemoryTier, files_of_days, node

START = datetime.fromtimestamp(START_US / 1e6, UTC)
FILES = sorted(files_of_days().items())


def running(folder: Path) -> Directory:
    """Return the directory of a node as it is while it runs: with a segment under way, and a block not full yet."""
    folder.mkdir(parents=True)
    log = AuditLog(OsDisk(folder), cluster_id=CLUSTER, rule=RULE, keep=None)
    log.recover(snapshot_index=0, state=None)
    entries = [
        recorded._replace(
            entry=recorded.entry._replace(wall_us=START_US + i * STEP_US + i % 1_000_000)
        )
        for i, recorded in enumerate(records())
    ]
    log.append(entries)
    log.publish_pending()
    return Directory(folder)


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Directory:
    """A node that has everything."""
    return running(tmp_path_factory.mktemp("whole") / "audit")


@pytest.fixture(scope="module")
def everything(whole: Directory) -> list[dict[str, Any]]:
    """All rows, from that node alone."""
    return list(rows(RowFilter(), Cost(), archive=None, nodes=[Disk(whole)]))


def shipped(files: Sequence[tuple[str, bytes]], folder: Path) -> MemoryTier:
    """Return a store with some segments only."""
    tier = MemoryTier()
    Shipper(node(folder, dict(files)), tier).run_once()
    return tier


def asked(
    question: RowFilter, tier: MemoryTier | None, nodes: Sequence[Directory]
) -> tuple[list[dict[str, Any]], Cost]:
    """Return the answer and its cost."""
    cost = Cost()
    archive = None if tier is None else ShippedRecords(tier, question, cost)
    return list(rows(question, cost, archive=archive, nodes=[*map(Disk, nodes)])), cost


def test_node_returns_records_of_the_open_segment(everything: list[dict[str, Any]]) -> None:
    """The last row is of the last entry that anything is told of, far behind the last finished segment."""
    told = [row["index"] for row in everything]

    assert told == sorted(told)
    assert told[-1] > int(FILES[-1][0][27:47])


def test_shipped_and_node_records_are_merged(
    whole: Directory, everything: list[dict[str, Any]], tmp_path: Path
) -> None:
    """The store ends in the middle, and the node goes on: each row once, in order, whoever told it."""
    tier = shipped(FILES[: len(FILES) // 2], tmp_path)

    found, cost = asked(RowFilter(), tier, [whole])

    assert (found, cost.missing) == (everything, [])
    assert (cost.objects_opened, cost.records > 0) == (len(FILES) // 2, True)


class Going(MemoryTier):
    """A store of which some objects are listed and then gone: expired, or no longer mounted."""

    gone: frozenset[str] = frozenset()

    def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
        """See ObjectStore."""
        if key in self.gone:
            raise FileNotFoundError(key)
        return super().read(key, start=start, size=size)


@pytest.fixture(scope="module")
def going(tmp_path_factory: pytest.TempPathFactory) -> dict[int, Going]:
    """Stores by the first segment that they have. Nobody writes to them."""
    tiers = {0: Going(), 7: Going()}
    for begins, tier in tiers.items():
        Shipper(node(tmp_path_factory.mktemp("going"), dict(FILES[begins:])), tier).run_once()
    return tiers


@settings(max_examples=examples(30))
@given(begins=st.sampled_from((0, 7)), which=st.sets(st.integers(0, len(FILES) - 8)))
def test_objects_deleted_during_a_query_are_filled_or_reported(
    whole: Directory,
    everything: list[dict[str, Any]],
    going: dict[int, Going],
    begins: int,
    which: set[int],
) -> None:
    """Objects that are gone when they are read: a node tells of them, or they are named as missing."""
    tier = going[begins]
    objects = listed_records(tier.list(RECORDS))
    tier.gone = frozenset(objects[i].key for i in which)
    lost = {i for at in which for i in range(objects[at].first, objects[at].last + 1)}

    alone, cost = asked(RowFilter(), tier, [])
    filled, nothing = asked(RowFilter(), tier, [whole])

    there = [row for row in everything if objects[0].first <= row["index"] <= objects[-1].last]
    assert alone == [row for row in there if row["index"] not in lost]
    assert {i for first, last in cost.missing for i in range(first, last + 1)} == lost
    assert (filled, nothing.missing) == (everything, [])


@pytest.mark.parametrize("others", [0, 1, 2])
def test_damaged_segment_is_read_from_another_node(
    whole: Directory, everything: list[dict[str, Any]], tmp_path: Path, others: int
) -> None:
    """One byte in the middle of a segment; the next node may have damage too, elsewhere. Alone it is an error."""
    nodes = []
    for at in range(others + 1):
        directory = running(tmp_path / str(at) / "audit")
        _, _, name = directory.segments()[3 + at]
        data = bytearray(directory.read(name))
        data[-20] ^= 1
        (directory.path / name).write_bytes(data)
        nodes.append(directory)

    if not others:
        with pytest.raises(AuditDamaged):
            asked(RowFilter(), None, nodes)
        nodes.append(whole)
    found, cost = asked(RowFilter(), None, nodes)

    assert (found, cost.missing) == (everything, [])


def test_damaged_segment_is_fetched_partially(whole: Directory, tmp_path: Path) -> None:
    """What is wanted ends in the middle of it: the next node tells that much, and nobody looks for the rest."""
    damaged = running(tmp_path / "audit")
    first, last, name = damaged.segments()[0]
    data = bytearray(damaged.read(name))
    data[-20] ^= 1
    (damaged.path / name).write_bytes(data)

    spans = union_records(RowFilter(), [Disk(damaged), Disk(whole)], after=0, before=last)

    assert [span.first for span in spans] == list(range(first, last))


@settings(max_examples=examples(30))
@given(seed=st.integers(0, 1 << 20), question=st.data())
def test_gaps_are_filled_from_any_source(
    whole: Directory,
    everything: list[dict[str, Any]],
    tmp_path_factory: pytest.TempPathFactory,
    seed: int,
    question: st.DataObject,
) -> None:
    """Two nodes lack segments that the other, or nobody, has: what nobody has is named, all the rest is told once."""
    rng = random.Random(seed)
    where = tmp_path_factory.mktemp("holes")
    parts = [[file for file in FILES if rng.random() < 0.7] for _ in range(2)]
    nodes = [node(where / str(i), dict(files)) for i, files in enumerate(parts)]
    have = {name for files in parts for name, _ in files}
    since = question.draw(
        st.none() | st.integers(0, 3_000).map(lambda m: START + timedelta(minutes=m))
    )
    asks = RowFilter(resource=question.draw(st.sampled_from((None, "a", "b"))), since=since)

    found, cost = asked(asks, None, nodes)

    ranges = [(int(name[6:26]), int(name[27:47])) for name in have]
    expected = [
        row
        for row in everything
        if fits(row, asks) and any(first <= row["index"] <= last for first, last in ranges)
    ]
    gone = {i for first, last in cost.missing for i in range(first, last + 1)}
    known = {i for first, last in ranges for i in range(first, last + 1)}
    assert found == expected
    assert gone == set(range(min(known, default=1), max(known, default=0) + 1)) - known


def test_time_filter_skips_segments(whole: Directory, everything: list[dict[str, Any]]) -> None:
    """Segments of other hours are passed over by their headers, and are not called missing."""
    since, until = START + timedelta(hours=20), START + timedelta(hours=21)

    found, cost = asked(RowFilter(since=since, until=until), None, [whole])

    assert found == [row for row in everything if fits(row, RowFilter(since=since, until=until))]
    assert (cost.missing, cost.records < 60) == ([], True)


def test_overlapping_objects_yield_each_index_once() -> None:
    """Where a second object begins inside the first, its rows count from behind the first one's end."""
    objects = [
        Shipped(first, last, "0" * 64, "2026-11-25", 9, f"{first}", 1)
        for first, last in ((1, 5), (4, 8), (6, 7))
    ]

    class Overlapping:
        def objects(self) -> Iterator[Shipped]:
            yield from objects

        def rows(self, one: Shipped) -> Iterator[dict[str, Any]]:
            yield from ({"index": index} for index in range(one.first, one.last + 1))

    found = rows(RowFilter(), Cost(), archive=Overlapping(), nodes=())

    assert [row["index"] for row in found] == list(range(1, 9))
