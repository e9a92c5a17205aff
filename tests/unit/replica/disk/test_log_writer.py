"""When the log's next segment is preallocated, and whether there is room for it: the writing on a real store."""

import pytest

from raftlock.replica.disk.log_writer import ROOM_EVERY_US, SEAL_AFTER_US, SLICE_EVERY_US, LogWriter
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.disk import JobRunner, PrepareJob, WriteJob
from raftlock.replica.scheduler import Scheduler
from raftlock.storage import Store, StoreConfig
from raftlock.storage.disk import Disk
from raftlock.storage.wal import SLICE_SIZE, SPARE
from raftlock.testing.fixture.disk import MemoryDisk
from raftlock_wire.entry import Write
from tests.unit.storage.kit import entry, run_on, sim_disk
from tests.verification.storage_tables.recording import NODE

SLICES = 3
"""A segment is preallocated in so many parts."""


class Node:
    """The writing and its disk thread."""

    def __init__(self, disk: Disk, slices: int = SLICES) -> None:
        run_on(disk)
        config = StoreConfig(segment_size=slices * SLICE_SIZE)
        self._jobs = JobRunner(Store.open(disk, node_id=NODE, config=config)[0])
        self._effects = Effects()
        self._scheduler = Scheduler()
        self._log_writer = LogWriter(self._scheduler, self._effects)
        self._now_us = 0
        self._written = 0
        self.slices_tried = 0

    def run(self, us: int, *, every_us: int = 100_000, size: int = 10) -> list[str]:
        """Write entries for a time. Return what an operator was told."""
        until_us = self._now_us + us
        while self._now_us < until_us:
            self._written += 1
            self._log_writer.write(
                Write(self._written, None, (entry(self._written, data=bytes(size)),)), self._now_us
            )
            self._log_writer.retry_preallocation(self._now_us)
            self._do_jobs()
            self._now_us += every_us
        return [notice.event for notice in self._effects.take(0).notices]

    def rest(self) -> None:
        """Write nothing until the log is sealed."""
        self._now_us += SEAL_AFTER_US
        self._scheduler.run(self._now_us)
        self._do_jobs()

    def _do_jobs(self) -> None:
        while self._effects.jobs:
            job = self._effects.jobs.pop(0)
            result = self._jobs.run(job)
            if isinstance(job, WriteJob):
                self._log_writer.written(result, self._now_us)
            elif isinstance(job, PrepareJob):
                self.slices_tried += 1
                self._log_writer.prepared(result, self._now_us)


def test_a_disk_with_room_for_half_a_segment_is_full_until_there_is_room_for_all_of_it() -> None:
    """Each retry, once a second, first frees what the last one allocated. That space does not end the disk-full state.

    Otherwise the state flaps, and new locks are admitted in between.
    """
    disk = sim_disk()
    node = Node(disk)
    segment_size = SLICES * SLICE_SIZE
    disk.capacity = segment_size + segment_size // 2 + sum(map(disk.size, disk.list()))
    full = node.run(5 * ROOM_EVERY_US)
    tried = node.slices_tried
    disk.capacity = None
    freed = node.run(2 * ROOM_EVERY_US)

    assert (full, freed) == (["disk_full"], ["disk_has_room"])
    # Half a segment is a slice and a half: each try fills one and fails at the next.
    assert tried == 2 * 5


def test_under_load_the_slices_of_a_segment_are_far_apart() -> None:
    """Hundreds of small writes wait for three slices, not each for one."""
    node = Node(sim_disk(), slices=16)

    node.run(3 * SLICE_EVERY_US, every_us=1_000)

    assert node.slices_tried == 3


def test_idle_log_preallocates_its_next_segment_at_once() -> None:
    """No write would come to ask for the next slice."""
    disk = MemoryDisk()
    node = Node(disk, slices=16)
    node.run(1)

    node.rest()

    assert disk.size(SPARE) == 16 * SLICE_SIZE


@pytest.mark.parametrize("size", [4 << 10, 256 << 10, 2 << 20])
def test_the_next_segment_is_ready_after_a_quarter_of_this_one(size: int) -> None:
    """However fast that is written, and in whatever records."""
    disk = sim_disk()
    node = Node(disk, slices=16)

    node.run(4 * SLICE_SIZE // size, every_us=1, size=size)

    assert disk.size(SPARE) == 16 * SLICE_SIZE
