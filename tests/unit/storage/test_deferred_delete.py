"""Old files are freed a slice at a time, between the writes of the log, and nothing is read from them again."""

from typing import Any

import pytest

from raftlock.storage import Prepared, Store, deferred_delete, snapshots, store
from raftlock.storage.deferred_delete import DeferredDelete, retire
from raftlock.testing.fixture.disk import MemoryDisk
from tests.unit.storage.kit import Diary, in_use, run_on, sim_disk
from tests.verification.disks.simulated import SimDisk
from tests.verification.storage_tables.recording import CONFIG, NODE, Run


@pytest.fixture(autouse=True)
def slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """Free 1,000 bytes at a time."""
    monkeypatch.setattr(deferred_delete, "SLICE_SIZE", 1_000)


def compacted_on(disk: Any) -> Run:
    """Return a run whose snapshot left several segments out of use."""
    run = run_on(disk)
    for _ in range(6):
        run.append(3_000)
    run.save_snapshot(5, 10)
    assert run.twin.snapshot is not None
    run.store.compact(run.twin.snapshot)
    return run


def test_large_file_is_deleted_in_slices() -> None:
    """Each is synced; the last one takes the name with it."""
    disk = Diary()
    disk.create("f")
    disk.pwrite("f", 0, bytes(2_500))
    retire(disk, "f")
    left = DeferredDelete(disk)
    left.scan()
    disk.calls.clear()

    while left:
        left.free_slice()

    assert disk.calls == ["shrink f.gone", "fdatasync f.gone"] * 2 + ["unlink f.gone"]


def test_preallocation_precedes_deferred_deletes() -> None:
    """The log waits for its next segment, and for nothing else; then `prepare` frees what compaction left."""
    disk = MemoryDisk()
    run = compacted_on(disk)
    before = len(disk.list()) - len(in_use(disk))

    steps = []
    while not run.store.is_prepared:
        steps.append((run.store.prepare(), "segment.spare" in disk.files))

    assert before > 1
    assert steps[0] == (Prepared.MORE, True)
    assert {step for step, _ in steps[:-1]} == {Prepared.MORE}
    assert (steps[-1][0], in_use(disk)) == (Prepared.READY, disk.list())


def test_full_disk_finishes_deferred_deletes_first() -> None:
    """Where there is no room for the next segment, old files are freed before anybody is told so."""
    disk = sim_disk()
    run = compacted_on(disk)
    disk.capacity = sum(disk.size(name) for name in disk.list())

    results = []
    while not run.store.is_prepared:
        results.append(run.store.prepare())

    assert (results[-1], Prepared.NO_ROOM in results) == (Prepared.READY, False)


@pytest.mark.parametrize("calls", range(12))
def test_crash_during_a_deferred_delete_loses_nothing(calls: int) -> None:
    """Whatever a power cut keeps of half-freed files, the next start removes them and has what was written."""
    disk = sim_disk(calls)
    run = compacted_on(disk)
    for _ in range(calls):
        run.store.free_slice()
    disk.crash()

    _, recovered = Store.open(disk, node_id=NODE, config=CONFIG)

    assert (recovered, in_use(disk)) == (run.twin.recovered(), disk.list())


def test_snapshot_is_synced_incrementally(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its end has no more to sync than one part."""
    monkeypatch.setattr(snapshots, "SYNC_SIZE", 1_000)
    disk = SimDisk(rng=sim_disk()._rng)
    run = run_on(disk)
    run.append(10)
    before = disk.syncs

    run.save_snapshot(1, *[500] * 10)

    assert disk.syncs - before >= 5


def test_freeing_keeps_up_with_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """By time alone, a fast log would leave old files faster than they go."""
    monkeypatch.setattr(store, "FREE_EVERY_SIZE", 300)
    run = compacted_on(MemoryDisk())
    while run.store.is_behind:
        run.store.prepare()

    run.append(10)
    after_little = run.store.is_behind
    run.append(300)

    assert (after_little, run.store.is_behind, run.store.is_prepared) == (False, True, False)
