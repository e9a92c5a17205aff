"""Pages of a node's records: whatever ends a page, all pages together are the same."""

import random
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.audit import AuditDamaged, AuditLog, CutRule
from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.merge import Disk, rows
from raftlock.audit.query.pages import Bounds, Page, PageReader, Place
from raftlock.audit.segments.format import BLOCK_HEADER_SIZE, encode_pending, encode_record
from raftlock.audit.segments.reader import Directory
from raftlock.audit.segments.writer import PENDING
from raftlock.storage.disk_os import OsDisk
from raftlock_wire.codec import unpack
from tests.properties import examples
from tests.unit.audit.kit import CLUSTER, records
from tests.unit.audit.query.test_merge import running
from tests.unit.audit.query.test_rows import mixed_records
from tests.unit.audit.ship_kit import START_US, files_of_days, node

START = datetime.fromtimestamp(START_US / 1e6, UTC)
FILES = sorted(files_of_days().items())
type Row = dict[str, Any]


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Directory:
    """A node that has everything, with a segment under way."""
    return running(tmp_path_factory.mktemp("pages") / "audit")


@pytest.fixture(scope="module")
def last_index(whole: Directory) -> int:
    """Where what that node has ends."""
    everything = Cost()
    list(rows(RowFilter(), everything, archive=None, nodes=[Disk(whole)]))
    return everything.index


QUESTIONS = st.builds(
    RowFilter,
    resource=st.sampled_from((None, "a", "b", "nobody")),
    prefix=st.sampled_from((None, "a")),
    operation=st.sampled_from((None, "acquire", "expire")),
    since=st.none() | st.integers(0, 3_000).map(lambda m: START + timedelta(minutes=m)),
    until=st.none() | st.integers(0, 3_000).map(lambda m: START + timedelta(minutes=m)),
)


@st.composite
def bounds(draw: st.DrawFn) -> Bounds:
    """Any bounds, also a clock that is always over."""
    rng = random.Random(draw(st.integers(0, 1 << 20)))
    patience = draw(st.sampled_from((0.0, 0.5, 0.99, 1.0)))
    return Bounds(
        records=draw(st.integers(1, 40)),
        size=draw(st.integers(1, 4_000)),
        scan_size=draw(st.integers(1, 6_000)),
        files=draw(st.integers(1, 8)),
        should_continue=lambda: rng.random() < patience,
    )


def pages_of(directory: Directory, question: RowFilter, of: Callable[[], Bounds]) -> Iterator[Page]:
    """Ask for page after page, with a reader that may not remember the one before."""
    place, complete, reader = Place(1), False, PageReader(directory)
    while not complete:
        page = reader.read(question, place, of())
        assert page.complete or page.next > place
        place, complete = page.next, page.complete
        yield page


def decoded(page: Page) -> list[Row]:
    """Return a page's rows."""
    return [unpack(row) for row in page.rows]


def as_wire(found: list[Row]) -> list[Row]:
    """Return rows as they come over the network: lists are tuples there."""
    return [{k: tuple(v) if isinstance(v, list) else v for k, v in row.items()} for row in found]


@settings(max_examples=examples(40))
@given(question=QUESTIONS, of=bounds())
def test_records_do_not_depend_on_page_boundaries(
    whole: Directory, last_index: int, question: RowFilter, of: Bounds
) -> None:
    """All rows that the disk tells, once and in order; the spans are all of its indexes, each once."""
    expected = as_wire(list(rows(question, Cost(), archive=None, nodes=[Disk(whole)])))

    pages = list(pages_of(whole, question, lambda: of))

    assert [row for page in pages for row in decoded(page)] == expected
    covered = [i for page in pages for first, last in page.spans for i in range(first, last + 1)]
    assert covered == list(range(1, last_index + 1))


def one_segment(folder: Path, *, block_size: int) -> Directory:
    """Return a directory with one segment under way that has everything."""
    folder.mkdir()
    rule = CutRule(block_size=block_size, segment_size=1 << 30, span_us=1 << 60)
    log = AuditLog(OsDisk(folder), cluster_id=CLUSTER, rule=rule, keep=None)
    log.recover(snapshot_index=0, state=None)
    log.append(records())
    log.publish_pending()
    return Directory(folder)


def test_a_page_in_the_middle_reads_little(tmp_path: Path) -> None:
    """A page that begins late in a segment decodes a few blocks to find its own, not all before it."""
    whole = one_segment(tmp_path / "audit", block_size=700)
    read: list[int] = []

    class Counting(Directory):
        def pread(self, name: str, offset: int, size: int) -> bytes:
            data = super().pread(name, offset, size)
            read.append(len(data) if size > BLOCK_HEADER_SIZE else 0)
            return data

    PageReader(Counting(whole.path)).read(RowFilter(), Place(1), Bounds())
    total = sum(read)
    read.clear()
    page = PageReader(Counting(whole.path)).read(RowFilter(), Place(290), Bounds())

    assert page.spans[0][0] == 290
    assert sum(read) < total / 3


def test_partial_block_is_returned(tmp_path: Path) -> None:
    """Where nothing fills a block, everything is in it."""
    page = PageReader(one_segment(tmp_path / "audit", block_size=1 << 30)).read(
        RowFilter(), Place(1), Bounds(records=1 << 30, size=1 << 30)
    )

    assert (page.complete, page.spans) == (True, [(1, len(records()))])


def test_new_records_appear_in_the_next_page(tmp_path: Path) -> None:
    """The same place asked again has what came since; a segment that was finished meanwhile goes on under its name."""
    files = dict(FILES)
    name, data = FILES[0]
    directory = node(tmp_path, {name: data})
    reader = PageReader(directory)
    first = reader.read(RowFilter(), Place(1), Bounds())
    for other, content in list(files.items())[1:3]:
        (directory.path / other).write_bytes(content)

    second = reader.read(RowFilter(), first.next, Bounds())

    last = int(FILES[2][0][27:47])
    assert (first.complete, first.spans) == (True, [(1, int(name[27:47]))])
    assert second.spans == [(first.next.index, last)]


def test_a_damaged_segment_is_named(tmp_path: Path) -> None:
    """With file and offset; what is before it can be read, as often as it is asked for."""
    name, data = FILES[1]
    broken = bytearray(data)
    broken[400] ^= 1
    directory = node(tmp_path, {FILES[0][0]: FILES[0][1], name: bytes(broken)})
    reader = PageReader(directory)

    for _ in range(2):
        with pytest.raises(AuditDamaged, match=name):
            reader.read(RowFilter(), Place(1), Bounds())
    assert reader.read(RowFilter(), Place(1), Bounds(files=1)).rows


def test_interleaved_clients_get_their_own_rows(whole: Directory) -> None:
    """The reader keeps the rest of an entry for the next page, which may be another client's."""
    questions = (RowFilter(), RowFilter(operation="acquire"), RowFilter())
    reader, rng = PageReader(whole), random.Random(1)
    places = dict.fromkeys(range(len(questions)), Place(1))
    found: list[list[Row]] = [[] for _ in questions]

    while places:
        client = rng.choice(list(places))
        page = reader.read(questions[client], places[client], Bounds(records=rng.randint(1, 3)))
        found[client] += decoded(page)
        places[client] = page.next
        if page.complete:
            del places[client]

    assert found == [
        as_wire(list(rows(question, Cost(), archive=None, nodes=[Disk(whole)])))
        for question in questions
    ]


def test_a_page_does_not_continue_the_rows_of_another_filter(tmp_path: Path) -> None:
    mixed = list(mixed_records())
    (tmp_path / PENDING).write_bytes(
        encode_pending(first=mixed[0].entry.index, block=0, raw=b"".join(map(encode_record, mixed)))
    )
    reader, directory = PageReader(Directory(tmp_path)), Directory(tmp_path)
    start = reader.read(RowFilter(resource="a"), Place(1), Bounds(records=1)).next
    assert start.position

    page = reader.read(RowFilter(), start, Bounds())

    assert page.rows == PageReader(directory).read(RowFilter(), start, Bounds()).rows
