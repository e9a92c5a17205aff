"""The collector looks at little at a time, and only at what is young."""

import asyncio
import gc
import sys
import weakref
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from raftlock.locks import LockTable
from raftlock.server.runtime import gc_policy


@pytest.fixture(autouse=True)
def _collector_as_before() -> Iterator[None]:
    yield
    gc.unfreeze()
    gc.enable()


async def test_young_generation_is_collected_above_a_threshold() -> None:
    """A burst of grants is looked at in parts, not all of it a second later."""
    gc_policy.begin(asyncio.get_running_loop())
    kept = [[] for _ in range(gc_policy.YOUNG_MAX // 2)]  # type: list[list[int]]
    gc_policy.after_turn()
    few = gc.get_count()[0]
    kept += [[] for _ in range(gc_policy.YOUNG_MAX)]
    gc_policy.after_turn()

    assert (few > gc_policy.YOUNG_MAX // 4, gc.get_count()[0] < 100) == (True, True)


async def test_startup_objects_are_never_scanned() -> None:
    """A full table costs no look, not a first one either."""
    gc.disable()
    looks = gc.get_stats()
    old = [[] for _ in range(1_000)]  # type: list[list[int]]
    gc_policy.begin(asyncio.get_running_loop())

    assert (gc.get_stats(), gc.get_freeze_count() > len(old)) == (looks, True)


async def test_the_collector_does_not_run_by_itself() -> None:
    """It would look at everything now and then."""
    gc_policy.begin(asyncio.get_running_loop())

    assert not gc.isenabled()


async def test_bucket_does_not_rejoin_the_young_generation_on_insert() -> None:
    """The collector would look through all of it, and there are thousands."""
    bucket = LockTable().grants.buckets[0]
    bucket["old"] = b"packed"
    gc_policy.begin(asyncio.get_running_loop())

    bucket["new"] = ("a record", {})

    assert not any(one is bucket for one in gc.get_objects(0))


def test_old_objects_are_never_scanned_by_an_incremental_collector(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Python 3.14.0 to 3.14.4 take generation 1 for an increment of the old generation, which holds the lock table."""
    asked: list[int] = []
    due: list[Callable[[], None]] = []
    loop: Any = SimpleNamespace(call_later=lambda _, look: due.append(look))
    monkeypatch.setattr(sys, "version_info", (3, 14, 4, "final", 0))
    monkeypatch.setattr(gc, "collect", asked.append)
    monkeypatch.setattr(gc, "get_count", lambda: (gc_policy.YOUNG_MAX + 1, 100, 0))
    gc_policy.begin(loop)

    due.pop()()
    gc_policy.after_turn()

    assert asked == [0, 0]


async def test_young_cycle_is_freed_by_the_next_collection() -> None:
    """However many objects are old."""
    gc_policy.begin(asyncio.get_running_loop())
    old, survived = [], 0
    for _ in range(gc_policy.COLLECTIONS_PER_GENERATION):
        old.append([[number] for number in range(2 * gc_policy.YOUNG_MAX)])
        cycle: Any = asyncio.Event()
        cycle.itself, alive = cycle, weakref.ref(cycle)
        del cycle
        gc_policy.after_turn()
        survived += alive() is not None

    assert survived == 0


@pytest.mark.skipif(sys.version_info < (3, 14, 5), reason="its collector has one young generation")
def test_survivors_are_scanned_once_more() -> None:
    """A cycle that was still in use at its first look is freed by a later one."""
    due: list[Callable[[], None]] = []
    loop: Any = SimpleNamespace(call_later=lambda _, look: due.append(look))
    gc_policy.begin(loop)
    cycle: Any = asyncio.Event()
    cycle.itself, alive = cycle, weakref.ref(cycle)
    due.pop()()
    del cycle

    for _ in range(gc_policy.COLLECTIONS_PER_GENERATION - 1):
        due.pop()()

    assert alive() is None
