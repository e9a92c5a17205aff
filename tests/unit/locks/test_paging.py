"""Lists of large tables and sessions: complete while locks come and go, with work that follows what is listed."""

import random
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import pytest

from raftlock.locks import LockTable
from raftlock.locks import listing as reads
from raftlock.locks.snapshot import writer as snapshot
from raftlock.locks.store import index, name_index
from raftlock.locks.store.grants import Grants
from raftlock_wire.messages import ListBy, Op
from tests.unit.locks.kit import ID, Log, list_page, reloaded


@pytest.fixture
def small_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a table of a few hundred locks a large one."""
    bounds = {
        "LIST_MERGE_MAX": 10,
        "SLICE_ADDED": 20,
        "SLICE_BUILT": 20,
    }
    for name, value in bounds.items():
        monkeypatch.setattr(name_index, name, value)
    monkeypatch.setattr(index, "LEAF_MIN", 4)
    monkeypatch.setattr(index, "LEAF_MAX", 8)
    monkeypatch.setattr(reads, "PAGE_STEPS_MAX", 12)


def hold(log: Log, session: int, names: Iterable[str], *, owner: str = "ann") -> None:
    """Acquire locks in a session, in one entry."""
    n = log.index * 100_000
    requests = [
        (int(Op.ACQUIRE), ID, session, 0, n + k, name, owner, 0, 0, None)
        for k, name in enumerate(names)
    ]
    log.entry(("", "", *requests))


def free(log: Log, names: Iterable[str]) -> None:
    """Release locks, in one entry."""
    log.entry(("", "", *[(int(Op.RELEASE), ID, name, log.token(name)) for name in names]))


def pages(table: LockTable, by: ListBy, what: Any, limit: int = 1_000) -> Iterator[list[str]]:
    """Yield the names on each page of a list, with a turn of the node between two pages."""
    cursor = ""
    for _ in range(5_000):
        page, cursor = list_page(table, by, what, cursor, limit)
        yield [info[0] for info in page]
        if not cursor:
            return
        table.index.maintain()
    raise AssertionError("the list does not end")


def listed(table: LockTable, by: ListBy, what: Any) -> list[str]:
    """Return the names on all pages."""
    return [name for page in pages(table, by, what) for name in page]


def is_indexed(table: LockTable) -> bool:
    """Return whether acquires note their names for an index."""
    return table.grants.new_names is not None


def entries(table: LockTable) -> int:
    """Return how many names the indexes keep."""
    return sum(map(len, table.index.parts()))


@pytest.mark.usefixtures("small_bounds")
@pytest.mark.parametrize(
    ("by", "scoped_max"), [*((by, 2) for by in ListBy if by <= ListBy.SESSION), (ListBy.OWNER, 0)]
)
@pytest.mark.parametrize("seed", range(4))
def test_each_page_is_exact_while_locks_come_go_and_change_owners(
    by: ListBy, scoped_max: int, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A page has the next locks in order, as of its moment, through builds, splits, drops, cuts and a snapshot under way."""
    monkeypatch.setattr(name_index, "SCOPED_MAX", scoped_max)
    monkeypatch.setattr(snapshot, "COPIED_MAX", 0)
    rng, log = random.Random(seed), Log()
    session, owners = log.open(), ("a", "ab", "é")
    names = ["\0", "!", *(f"{rng.choice(('a', 'ab', 'b'))}{k}" for k in range(300))]
    for owner in owners:
        hold(log, session, rng.sample(names, 80), owner=owner)
    log.table = reloaded(log.table)
    log.table.begin_snapshot()
    wrong, rows = [], 0
    for what in (
        [session] * 3 if by is ListBy.SESSION else ["a", "ab", "" if by is ListBy.PREFIX else "é"]
    ):
        last: Any = 0 if by is ListBy.SESSION else ""
        for page in pages(log.table, by, what, limit=7):
            grants = [grant for name in names if (grant := log.table.lookup(name))]
            fitting = sorted(
                (grant.token if by is ListBy.SESSION else grant.resource, grant.resource)
                for grant in grants
                if (grant.resource.startswith(str(what)), grant.owner == what, True)[by]
            )
            due = [item for item in fitting if item[0] > last]
            wrong += [page] * (page != [name for _, name in due[: len(page)]])
            last = due[len(page) - 1][0] if page else last
            rows, left = rows + len(page), due[len(page) :]
            # Now and then the next entries drop the indexes.
            monkeypatch.setattr(name_index, "DELTA_MAX", 0 if rng.random() < 0.01 else 1_000)
            free(log, [grant.resource for grant in rng.sample(grants, 2)])
            hold(log, session, rng.sample(names, 4), owner=rng.choice(owners))
            cut = rng.choice(names)
            log.force(cut, log.token(cut), now=False)
        wrong += left

    assert (wrong, rows > 100) == ([], True)


@pytest.mark.usefixtures("small_bounds")
@pytest.mark.parametrize("heir", ["a", "z"])
def test_locks_that_changed_owner_do_not_disorder_the_index(
    heir: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their old entries are still in the first owner's leaves when those fill up and split."""
    monkeypatch.setattr(name_index, "SCOPED_MAX", 0)
    log = Log()
    session = log.open()
    names = [f"r{k:03}" for k in range(300)]
    passed_on, new, later = names[::3], names[1::3], names[2::3]
    hold(log, session, passed_on, owner="m")
    listed(log.table, ListBy.OWNER, "m")
    free(log, passed_on)
    hold(log, session, passed_on, owner=heir)
    hold(log, session, new, owner="m")
    hold(log, session, later, owner=heir)

    found = [listed(log.table, ListBy.OWNER, owner) for owner in ("m", heir)]

    assert found == [new, sorted(passed_on + later)]


def count_lookups(monkeypatch: pytest.MonkeyPatch) -> Callable[[], int]:
    """Count the names that are looked up in the table. Return what reads and resets the count."""
    counts: list[int] = []
    stored, one = Grants.stored, Grants.get

    def count_stored(grants: Grants, names: list[str]) -> Any:
        counts.append(len(names))
        return stored(grants, names)

    def count_one(grants: Grants, name: str, token: int = 0) -> Any:
        counts.append(1)
        return one(grants, name, token)

    monkeypatch.setattr(Grants, "stored", count_stored)
    monkeypatch.setattr(Grants, "get", count_one)

    def take() -> int:
        total = sum(counts)
        counts.clear()
        return total

    return take


@pytest.mark.usefixtures("small_bounds")
@pytest.mark.parametrize(("by", "what"), [(ListBy.PREFIX, "m"), (ListBy.OWNER, "bob")])
@pytest.mark.parametrize("scoped_max", [0, 1])
def test_a_list_reads_what_it_returns_and_not_the_table(
    by: ListBy, what: str, scoped_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first list gets empty pages while turns build the index. After that three locks of 2,000 take one short page."""
    log = Log()
    session = log.open()
    hold(log, session, (f"{'az'[k % 2]}{k}" for k in range(2_000)))
    hold(log, session, ["m1", "m2", "m3"], owner="bob")
    table, lookups = reloaded(log.table), count_lookups(monkeypatch)

    monkeypatch.setattr(name_index, "SCOPED_MAX", scoped_max)

    first = [(page, lookups()) for page in pages(table, by, what)]
    again = list(pages(table, by, what))

    assert ([name for page, _ in first for name in page], again[0]) == (["m1", "m2", "m3"],) * 2
    assert (len(first) > 20, max(count for _, count in first) < 100, lookups() < 50) == (True,) * 3


@pytest.mark.usefixtures("small_bounds")
@pytest.mark.parametrize("by", [ListBy.PREFIX, ListBy.OWNER])
def test_a_few_lists_index_only_their_locks_and_many_lists_all(by: ListBy) -> None:
    """With the index of all locks, a list that nobody asked before needs no scan of the table."""
    log = Log()
    session, letters = log.open(), "abcdefgh"
    for letter in letters:
        hold(log, session, (f"{letter}{k}" for k in range(50)), owner=letter)
    table = reloaded(log.table)

    counts = [len(listed(table, by, "a"))]
    kept = entries(table)
    counts += [len(listed(table, by, letter)) for letter in letters[1:-1]]
    for _ in range(300):
        table.index.maintain()
    unasked = next(pages(table, by, "h"))

    assert (counts, kept, entries(table), unasked[:2]) == ([50] * 7, 50, 400, ["h0", "h1"])


@pytest.mark.usefixtures("small_bounds")
def test_a_page_passes_a_bounded_number_of_ended_locks() -> None:
    """Pages are short then, and the list goes on to what is held."""
    log = Log()
    dead, living = log.open(), log.open()
    hold(log, dead, (f"a{k}" for k in range(200)))
    hold(log, living, ["z"])
    listed(log.table, ListBy.PREFIX, "")
    log.close(dead)

    found = list(pages(log.table, ListBy.PREFIX, ""))

    assert (len(found) > 10, [page for page in found if page]) == (True, [["z"]])


class Counted(dict[int, str]):
    """A session's locks, which count the tokens that are iterated over."""

    count = 0

    def _counted(self, tokens: Iterator[int]) -> Iterator[int]:
        for token in tokens:
            self.count += 1
            yield token

    def __iter__(self) -> Iterator[int]:
        return self._counted(super().__iter__())

    def __reversed__(self) -> Iterator[int]:
        return self._counted(super().__reversed__())


def test_a_list_by_session_passes_its_locks_once() -> None:
    """No page starts over at the first token."""
    log = Log()
    hold(log, log.open(), (f"r{k}" for k in range(2_000)))
    session = log.table.session(1)
    assert session is not None
    session.locks = locks = Counted(session.locks)

    rows = sum(map(len, pages(log.table, ListBy.SESSION, 1, limit=10)))

    assert (rows, locks.count < 2 * rows) == (2_000, True)


def test_a_table_that_nobody_lists_has_no_index() -> None:
    """No name is noted for it."""
    log = Log()
    hold(log, log.open(), "abc")
    log.table.index.maintain()

    assert (is_indexed(log.table), entries(log.table)) == (False, 0)


@pytest.mark.usefixtures("small_bounds")
def test_an_index_lets_go_of_released_names() -> None:
    """Also where no list and no new name comes near them again."""
    log = Log()
    names = [f"r{k:03}" for k in range(200)]
    hold(log, log.open(), names)
    listed(log.table, ListBy.PREFIX, "")
    free(log, names[:-5])
    for _ in range(20):
        log.table.index.maintain()

    assert (is_indexed(log.table), 5 <= entries(log.table) <= 10) == (True, True)


@pytest.mark.usefixtures("small_bounds")
def test_an_unused_index_is_dropped_and_freed_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would cost each acquire for ever. It goes when the table has turned over since the last list."""
    monkeypatch.setattr(name_index, "DELTA_MAX", 100)
    log = Log()
    session = log.open()
    listed(log.table, ListBy.PREFIX, "")
    granted = 0
    while is_indexed(log.table) and granted < 1_000:
        hold(log, session, [f"r{granted}"])
        log.table.index.maintain()
        granted += 1

    turns = 0
    while entries(log.table) and turns < 1_000:
        log.table.index.maintain()
        turns += 1

    assert (granted, 5 < turns < 20) == (200, True)
