"""Increments: a snapshot and the changes since are the state, and cost what has changed."""

import random
import tracemalloc
from collections.abc import Iterator
from itertools import product
from typing import Any
from unittest.mock import patch

import pytest

from raftlock.locks import LockTable
from raftlock.locks.snapshot import dirty as changes
from raftlock.locks.snapshot.chunks import CHANGED, NO_SESSION, QUEUE, SESSION
from raftlock.locks.snapshot.dirty import PAGE_NAMES, RECENT_MAX, increment_pays
from raftlock.locks.store.ledger import MODIFIED
from raftlock.locks.versions import INCREMENTS_SINCE
from raftlock_wire import limits
from raftlock_wire.codec import unpack
from raftlock_wire.invariant import InvariantViolation
from raftlock_wire.messages import Op
from tests.model import logs
from tests.model.logs import apply, random_log
from tests.unit.locks.kit import Log
from tests.unit.locks.snapshot.test_snapshot import NEIGHBOURS, chunks_of, load


@pytest.fixture(autouse=True)
def every_table_is_large() -> Iterator[None]:
    """Let a handful of locks be worth an increment."""
    with patch.object(changes, "LARGE_FROM", 0):
        yield


def increment_of(table: LockTable) -> list[bytes]:
    """Return all chunks of an increment."""
    return list(iter(table.begin_snapshot(increment=True).next_chunk, None))


def state_of(table: LockTable) -> tuple[Any, ...]:
    """Return the digest, and what a loader must count or index itself."""
    counts = table.lock_count, table.waiter_count, table.session_count, table.grants.logged_count
    return table.digest(), counts, dict(table.sessions.by_nonce)


def holding(count: int) -> Log:
    """Return a log whose session 1 has taken so many locks, named by their numbers."""
    log = Log()
    log.table.set_version(INCREMENTS_SINCE)
    session = log.open()
    for number in range(count):
        log.acquire(session, f"{number}", n=number + 1)
    return log


@pytest.mark.parametrize("seed", range(24))
def test_snapshot_plus_increments_equals_the_state(seed: int) -> None:
    """However commands and the stream's steps interleave, and also on a table that was loaded in between."""
    rng = random.Random(seed)
    with (
        patch.object(logs, "NAMES", (*NEIGHBOURS, *"abcdefg")[: rng.choice((3, 10))]),
        patch.object(changes, "PAGE_NAMES", rng.choice((1, 3, 100))),
        patch.object(changes, "RECENT_MAX", rng.choice((1, 3, 100))),
        patch("raftlock.locks.snapshot.chunks.STEP_WORK", rng.choice((2, 500))),
        patch.object(limits, "STEPS_PER_COMMAND_MAX", rng.choice((2, 500))),
    ):
        # The twin takes no snapshots, and is never replaced by a loaded table.
        table, twin = LockTable(), LockTable()
        for one in (table, twin):
            one.set_version(INCREMENTS_SINCE)
        chunks: list[bytes] = []
        found, expected = [], []
        for entry in random_log(seed, 200):
            apply(twin, entry)
            apply(table, entry)
            if table.stream is None and rng.random() < 0.4:
                chunks = chunks if rng.random() < 0.9 else []
                table.begin_snapshot(increment=bool(chunks))
                expected.append(state_of(twin))
            for _ in range(rng.choice((0, 1, 3, 100))):
                if table.stream is None:
                    break
                if chunk := table.stream.next_step():
                    chunks.append(chunk)
                elif chunk is None:
                    loaded = load(chunks)
                    found.append(state_of(loaded))
                    table = loaded if loaded.applied_index == table.applied_index else table

    assert (found, len(found) > 10) == (expected[: len(found)], True)


def test_an_increment_holds_only_what_has_changed() -> None:
    """It has no idle lock or session, and no lock that came and went."""
    log = holding(100)
    busy, gone = log.open(), log.open()
    chunks_of(log.table)
    log.release("7", log.token("7"))
    log.acquire(busy, "new")
    log.acquire(busy, "brief", slot=1)
    log.release("brief", log.token("brief"))
    log.close(gone)

    _, _, (kind, names, stored), *sessions, _, _ = map(unpack, increment_of(log.table))

    assert (kind, dict(zip(names, map(bool, stored), strict=True)), [s[:2] for s in sessions]) == (
        CHANGED,
        {"7": False, "new": True},
        [(SESSION, busy), (NO_SESSION, gone)],
    )


def test_short_lived_locks_do_not_force_a_full_snapshot() -> None:
    """However many come and go, the idle locks of a large table need not be saved again."""
    log = holding(10)
    chunks_of(log.table)
    for number in range(100):
        log.acquire(1, f"brief {number}", slot=1, n=number + 1)
        log.release(f"brief {number}", log.token(f"brief {number}"))

    assert increment_pays(log.table, 0)


@pytest.mark.parametrize("held", [False, True])
@pytest.mark.parametrize("recent_max", [1, 2, RECENT_MAX])
@patch("raftlock.locks.store.grants.BUCKETS", 4)
def test_an_increment_follows_every_short_history_of_a_lock(recent_max: int, *, held: bool) -> None:
    """A lock may be left out only if it is as it was. "acquire" waits if the lock is held."""
    for history in product(("acquire", "release", "renew", "another lock"), repeat=4):
        log = holding(int(held))
        whole = chunks_of(log.table)
        with patch.object(changes, "RECENT_MAX", recent_max):
            for slot, step in enumerate(history, 1):
                if step == "release":
                    log.release("0", log.token("0"))
                elif step == "renew":
                    log.renew("0", log.token("0"))
                else:
                    log.queue(1, "0" if step == "acquire" else f"other {slot}", slot=slot)

        assert state_of(load(whole + increment_of(log.table))) == state_of(log.table), history


def test_a_lock_that_was_saved_and_then_released_is_gone() -> None:
    """The increment names it, without a grant."""
    log = holding(0)
    log.acquire(1, "r")
    whole = chunks_of(log.table)
    log.release("r", log.token("r"))

    loaded = load(whole + increment_of(log.table))

    assert (loaded.lock_count, loaded.lookup("r")) == (0, None)


@pytest.mark.parametrize("when", ["after the snapshot", "within it"])
@patch.multiple(changes, PAGE_NAMES=10, RECENT_MAX=25)
def test_many_leases_that_end_together_end_in_the_increment(when: str) -> None:
    """They fill several pages of the journal, and are still held in the snapshot before it."""
    log = holding(64)
    log.acquire(1, "kept", slot=1)
    grants = filter(None, (log.table.lookup(f"{number}") for number in range(64)))
    ends = [(int(Op.EXPIRE_LOCK), 0, g.resource, g.token, g.rev) for g in grants]
    rest = iter(log.table.begin_snapshot().next_chunk, None)
    whole = [] if when == "within it" else list(rest)
    log.entry(("", "", *ends))
    whole += rest

    counts = load(whole).lock_count, load(whole + increment_of(log.table)).lock_count

    assert counts == (65, 1)


def test_a_nonce_names_its_latest_session_whichever_is_loaded_first() -> None:
    """Session 256 lies in an earlier bucket than session 1, whose nonce it has."""
    log = holding(0)
    whole = chunks_of(log.table)
    log.close(1)
    log.table.session_counter = 255
    log.open(nonce=1)

    assert list(load(whole + increment_of(log.table)).sessions.by_nonce.values()) == [256]


def test_an_increment_to_another_snapshot_is_refused() -> None:
    """One that is left out would bring locks back."""
    log = holding(1)
    whole = chunks_of(log.table)
    log.open()
    increment_of(log.table)
    log.open()

    with pytest.raises(InvariantViolation, match="an increment to it"):
        load(whole + increment_of(log.table))


def test_a_large_increment_takes_a_turn_for_each_page() -> None:
    """No turn encodes all of it."""
    log = holding(0)
    chunks_of(log.table)
    for number in range(2 * PAGE_NAMES):
        log.acquire(1, f"{number}", n=number + 1)

    steps = list(iter(log.table.begin_snapshot(increment=True).next_step, None))

    assert [step and len(unpack(step)[1]) for step in steps[2:6]] == [PAGE_NAMES, b""] * 2


def test_a_queue_is_saved_once_however_often_it_changed() -> None:
    """Its name stands on every page."""
    log = holding(1)
    chunks_of(log.table)
    with patch.object(changes, "RECENT_MAX", 1):
        for slot in (1, 2, 3):
            log.queue(1, "0", slot=slot)
        kinds = [unpack(chunk)[0] for chunk in increment_of(log.table)]

    assert kinds[2:-2] == [CHANGED, QUEUE, SESSION]


@pytest.mark.parametrize("restarted", [False, True])
@pytest.mark.parametrize(("count", "file_percent"), [(100, 150), (50, 75), (200, 300), (500, 600)])
def test_increment_is_used_while_the_file_is_at_most_150_percent(
    count: int, file_percent: int, *, restarted: bool
) -> None:
    """A table of 100 items has shrunk or grown to `count`. A node that has loaded it knows the same."""
    log = holding(99)
    whole = chunks_of(log.table)
    for number in range(count, 100):
        log.release(f"{number - 1}", log.token(f"{number - 1}"))
    for number in range(100, count):
        log.acquire(1, f"{number}", n=number)
    chunks = whole + increment_of(log.table)
    table = load(chunks) if restarted else log.table
    size = sum(map(len, whole)) * file_percent // 100

    assert (increment_pays(table, size), increment_pays(table, size + 1)) == (True, False)


@pytest.mark.parametrize(("released", "pays"), [(33, True), (34, False)])
def test_an_increment_names_half_of_the_table_at_most(released: int, *, pays: bool) -> None:
    """Beyond that a whole snapshot is no more work."""
    log = holding(100)
    chunks_of(log.table)
    for number in range(released):
        log.release(f"{number}", log.token(f"{number}"))

    assert increment_pays(log.table, 0) is pays


@pytest.mark.parametrize("why", ["small", "older version", "new life"])
def test_full_snapshot_is_used_when_an_increment_cannot_be(why: str) -> None:
    """A member of an older build could not load an increment, and a new life names none of the locks that it ends."""
    log = holding(10)
    log.table.set_version(1 if why == "older version" else INCREMENTS_SINCE)
    with patch.object(changes, "LARGE_FROM", 11 + (why == "small")):
        chunks_of(log.table)
    if why == "new life":
        log.do(Op.NEW_LIFE, 0, 0)

    assert not increment_pays(log.table, 0)


def test_the_journal_takes_less_memory_than_the_text_of_its_names() -> None:
    """Millions of them may come while one snapshot is saved."""
    names = [f"orders/europe/{number}" for number in range(3 * RECENT_MAX)]
    journal = changes.Changes(0, 0)
    tracemalloc.start()
    try:
        for name in names:
            journal.before_resource(name, MODIFIED)
        size, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert [name for page in journal.pages() for name in page] == names
    assert size < sum(map(len, names)) / 2
