"""An overlay is a dict's twin, and a table cannot be told by whether a snapshot has laid some over its sessions."""

import copy
import random
import tracemalloc
from collections.abc import MutableMapping
from itertools import islice
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.locks import LockTable
from raftlock.locks.snapshot import dirty as changes
from raftlock.locks.snapshot import writer as snapshot
from raftlock.locks.store.overlay import Overlay
from raftlock.locks.versions import INCREMENTS_SINCE
from raftlock_wire.messages import Op
from tests.model.logs import apply, random_log
from tests.unit.locks.kit import Log
from tests.unit.locks.snapshot.test_snapshot import load

KEYS = range(6)
STEPS = st.lists(
    st.tuples(st.sampled_from(["set", "pop", "look"]), st.sampled_from(KEYS)), min_size=9
)


@given(order=st.permutations(KEYS), size=st.sampled_from(KEYS), steps=STEPS)
def test_overlay_behaves_like_a_copy_of_its_base(
    order: list[int], size: int, steps: list[tuple[str, int]]
) -> None:
    """In content and order, and so are its clone and what is merged. Until then the base is as it was."""
    before = [(key, -1) for key in order[:size]]
    base, twin = dict(before), dict(before)
    overlay = Overlay(base)
    for value, (what, key) in enumerate(steps):
        if what == "set":
            overlay[key] = twin[key] = value
        elif what == "pop":
            assert overlay.pop(key, None) == twin.pop(key, None)
        else:
            assert list(islice(overlay, key)) == list(twin)[:key]
        assert (len(overlay), *map(overlay.get, KEYS)) == (len(twin), *map(twin.get, KEYS))
    clone: MutableMapping[int, int] = copy.deepcopy(overlay)

    assert (list(base.items()), type(clone)) == (before, dict)
    assert list(overlay.merged().items()) == list(clone.items()) == list(twin.items())


def test_deleted_front_keys_are_skipped_only_once() -> None:
    """A Sweep asks for the first key in each step."""
    looks = []

    class Key(int):
        def __hash__(self) -> int:
            looks.append(self)
            return int(self)

    overlay = Overlay(dict.fromkeys(map(Key, range(1_000))))
    while overlay:
        del overlay[next(iter(overlay))]

    assert len(looks) < 20 * 1_000


def mappings_of(table: LockTable) -> list[MutableMapping[int, Any]]:
    """Return those of all sessions."""
    return [
        part for one in table.sessions for part in (one.slots, one.locks, one.detached, one.waiting)
    ]


@pytest.mark.parametrize("seed", range(12))
@patch.object(changes, "LARGE_FROM", 0)
@patch.multiple(snapshot, COPIED_MAX=0, FEW=0)
@patch("raftlock.locks.snapshot.chunks.STEP_WORK", 2)
def test_table_with_overlays_behaves_like_one_without(seed: int) -> None:
    """The same answers and orders; each snapshot or increment is the state at its index, and leaves only dicts."""
    rng, table, twin = random.Random(seed), LockTable(), LockTable()
    for one in (table, twin):
        one.set_version(INCREMENTS_SINCE)
    chunks: list[bytes] = []
    expected, kinds, saved = b"", set[type](), 0
    for entry in random_log(seed, 200):
        assert apply(table, entry).answers == apply(twin, entry).answers
        assert list(map(list, mappings_of(table))) == list(map(list, mappings_of(twin)))
        kinds.update(map(type, mappings_of(table)))
        if table.stream is None:
            chunks, expected = rng.choice((chunks, [])), twin.digest()
        stream = table.stream or table.begin_snapshot(increment=bool(chunks))
        chunks += filter(None, (stream.next_step() for _ in range(rng.choice((0, 1, 9)))))
        if table.stream is None:
            saved += 1
            assert load(chunks).digest() == expected
            assert set(map(type, mappings_of(table))) <= {dict}

    assert (kinds, saved > 3, table.digest()) == ({dict, Overlay}, True, twin.digest())


def test_an_entry_that_changes_many_large_sessions_copies_few(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It is weighed, not timed: copies of all would be 70 bytes a waiter."""
    monkeypatch.setattr(snapshot, "COPIED_MAX", 2_000)
    log = Log()
    holder, *sessions = (log.open() for _ in range(21))
    log.acquire(holder, "r")
    for session in sessions:
        for slot in range(1_000):
            log.queue(session, "r", slot=slot)
    log.table.begin_snapshot()

    tracemalloc.start()
    log.entry(("", "", *((int(Op.CANCEL), 1, session, 1_000, 1) for session in sessions)))
    _, peak_size = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert peak_size < 10 * log.table.waiter_count
