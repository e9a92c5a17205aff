"""A node starts on a volume that is full: it ended there, and nobody can free room but by hand."""

import pytest

from raftlock.storage import DiskFailed, Prepared
from raftlock.storage.store import TEMPORARY
from raftlock.storage.wal import REWRITE
from raftlock.testing.fixture.disk import MemoryDisk
from tests.unit.storage.kit import run_on, sim_disk
from tests.verification.disks.simulated import Kept, SimDisk


def fill(disk: SimDisk) -> None:
    """Let something else take all the room that is left."""
    disk.capacity = sum(disk.size(name) for name in disk.list())


def test_a_start_removes_leftovers() -> None:
    """What only the process before had a use for is gone."""
    disk = MemoryDisk()
    run = run_on(disk)
    run.append(1)
    kept = disk.list()
    for name in (*TEMPORARY, "wal-0000000000000000.log.gone"):
        disk.create(name)

    run.open()

    assert disk.list() == kept


def test_start_reclaims_the_spare_segment() -> None:
    """A node restarts on a full disk: the votes and the last segment are rewritten in the space of the preallocated segment."""
    disk = sim_disk()
    run = run_on(disk)
    run.append(10, 20)
    assert run.store.prepare() is Prepared.READY
    fill(disk)
    disk.end_process()

    assert run.open() == run.twin.recovered()


def test_a_start_needs_no_room_for_another_segment() -> None:
    """A node that refused new locks for want of room starts again, with all that it had, and goes on."""
    disk = sim_disk()
    run = run_on(disk)
    run.append(10, 20)
    fill(disk)
    disk.capacity = disk.capacity + 1_000 if disk.capacity is not None else None
    assert run.store.prepare() is Prepared.NO_ROOM
    run.append(30)
    disk.end_process()

    found = run.open()
    expected = run.twin.recovered()
    run.append(40)

    assert (found, REWRITE in disk.list(), run.open()) == (expected, False, run.twin.recovered())


def test_a_start_needs_no_free_block() -> None:
    """The votes go over themselves too, and the next ones are durable."""
    disk = sim_disk()
    run = run_on(disk)
    run.append(1)
    fill(disk)
    disk.end_process()

    found = run.open()
    expected = run.twin.recovered()
    run.vote(5, 2)
    disk.crash(Kept.NOTHING)

    assert (found, run.open()) == (expected, run.twin.recovered())


def test_a_start_that_needs_room_says_how_much() -> None:
    """A copy of the vote is cut and cannot grow: whoever runs the node is told what to do."""
    disk = sim_disk()
    run = run_on(disk)
    run.append(1)
    disk.end_process()
    disk.shorten("vote-b", 10)
    fill(disk)

    with pytest.raises(
        DiskFailed, match="free more than 8192 bytes on that volume and restart the node"
    ):
        run.open()

    disk.capacity = None
    assert run.open() == run.twin.recovered()
