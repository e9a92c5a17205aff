"""Reading a remote node page by page gives the rows that its disk has."""

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.merge import Disk, rows
from raftlock.audit.query.pages import Bounds, Page, PageReader, Place
from raftlock.audit.segments.reader import Directory
from raftlock.audit.sources.remote import POLLS_MAX, Remote, last_rows
from tests.properties import examples
from tests.unit.audit.query.test_merge import running
from tests.unit.audit.query.test_pages import (
    FILES,
    QUESTIONS,
    as_wire,
    bounds,
    decoded,
)
from tests.unit.audit.ship_kit import node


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


def asked_of(
    directory: Directory, of: Bounds, applied_index: int
) -> Callable[[RowFilter, int, int], Any]:
    """Return what asks this directory as a node is asked that has applied so much."""
    reader = PageReader(directory)

    class Answered:
        def __init__(self, page: Page) -> None:
            self.applied_index = applied_index
            self.spans, self.complete, self.records = page.spans, page.complete, decoded(page)
            self.next_index, self.next_position = page.next

    return lambda question, index, position: Answered(
        reader.read(question, Place(index, position), of)
    )


@settings(max_examples=examples(20))
@given(question=QUESTIONS, of=bounds(), seed=st.integers(0, 1 << 20))
def test_remote_nodes_give_the_same_records_as_disks(
    tmp_path_factory: pytest.TempPathFactory, question: RowFilter, of: Bounds, seed: int
) -> None:
    """Two nodes with holes, asked for pages: the same rows and the same missing indexes as of their disks."""
    rng = random.Random(seed)
    where = tmp_path_factory.mktemp("far")
    nodes = [
        node(where / str(i), {name: data for name, data in FILES if rng.random() < 0.7})
        for i in range(2)
    ]
    near, far = Cost(), Cost()

    on_disk = list(rows(question, near, archive=None, nodes=[*map(Disk, nodes)]))
    ends = [n.segments()[-1][1] for n in nodes]
    remotes = [Remote(asked_of(n, of, end)) for n, end in zip(nodes, ends, strict=True)]
    asked = rows(question, far, archive=None, nodes=remotes)

    assert (list(asked), far.missing) == (as_wire(on_disk), near.missing)


@settings(max_examples=examples(20))
@given(lines=st.integers(0, 30), resource=st.sampled_from((None, "a", "nobody")), of=bounds())
def test_tail_returns_the_last_rows(
    whole: Directory, last_index: int, lines: int, resource: str | None, of: Bounds
) -> None:
    """As many as asked for, or all there are; what comes next begins behind them."""
    question = RowFilter(resource=resource)
    everything = as_wire(list(rows(question, Cost(), archive=None, nodes=[Disk(whole)])))

    found, place, _ = last_rows(asked_of(whole, of, last_index), question, lines)

    assert found == (everything[-lines:] if lines else [])
    assert decoded(PageReader(whole).read(question, Place(*place), Bounds())) == []


@pytest.mark.parametrize("looks", [0, 3, POLLS_MAX, POLLS_MAX + 1])
def test_a_node_that_was_just_started_is_waited_for(
    whole: Directory, last_index: int, tmp_path: Path, looks: int
) -> None:
    """It has applied its log again, and shows finished segments alone at first: the last hour is not empty."""
    finished, waited = node(tmp_path, dict(FILES)), []
    early, late = (asked_of(one, Bounds(), last_index) for one in (finished, whole))

    def ask(question: RowFilter, index: int, position: int) -> Any:
        return (early if len(waited) < looks else late)(question, index, position)

    cost = Cost()
    found = list(rows(RowFilter(), cost, archive=None, nodes=[Remote(ask, waited.append)]))
    waited.clear()
    last, _, is_all = last_rows(ask, RowFilter(), 2, waited.append)

    everything = as_wire(list(rows(RowFilter(), Cost(), archive=None, nodes=[Disk(whole)])))
    end = finished.segments()[-1][1]
    if looks <= POLLS_MAX:
        assert (found, cost.missing, last, is_all) == (everything, [], everything[-2:], True)
    else:
        assert found == [row for row in everything if row["index"] <= end]
        assert (cost.missing, is_all) == ([(end + 1, 0)], False)


def test_leaderless_node_reports_its_missing_range(tmp_path: Path) -> None:
    """It was started and has applied nothing: what came behind its finished segments is not told, and not empty."""
    directory, cost = node(tmp_path, dict(FILES)), Cost()
    remote = Remote(asked_of(directory, Bounds(), 0), lambda _: None)

    list(rows(RowFilter(), cost, archive=None, nodes=[remote]))

    assert cost.missing == [(directory.segments()[-1][1] + 1, 0)]


@pytest.mark.parametrize("of", [Bounds(), Bounds(files=1)])
def test_tail_searches_back_to_the_first_record(
    whole: Directory, last_index: int, of: Bounds
) -> None:
    """A record of long ago is found, however few are asked for, and however many pages lie between."""
    everything = as_wire(list(rows(RowFilter(), Cost(), archive=None, nodes=[Disk(whole)])))
    last_of = {row["token"]: row for row in everything if row.get("token")}
    oldest = min(last_of.values(), key=lambda row: int(row["index"]))

    found, *_ = last_rows(asked_of(whole, of, last_index), RowFilter(token=oldest["token"]), 1)

    assert (found, oldest["index"] < 250) == ([oldest], True)


def test_tail_searches_past_a_gap(tmp_path: Path) -> None:
    """Older records that a node has are found, although it lacks some in between."""
    directory = node(tmp_path, dict([*FILES[:5], *FILES[-2:]]))
    first = next(rows(RowFilter(operation="offer"), Cost(), archive=None, nodes=[Disk(directory)]))

    ask = asked_of(directory, Bounds(), directory.segments()[-1][1])
    found, *_ = last_rows(ask, RowFilter(token=first["token"]), 50)

    assert as_wire([first]) == found[:1]
