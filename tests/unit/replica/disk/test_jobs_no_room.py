"""A snapshot that finds no room is given up, and the node goes on."""

import errno

import pytest

from raftlock.replica.jobs.disk import JobRunner, SaveSnapshotJob, StoreChunkJob
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import Index, Term
from tests.unit.storage.kit import run_on, sim_disk
from tests.verification.disks.simulated import SimDisk
from tests.verification.storage_tables.recording import Run

FIRST = SnapshotMeta(Index(1), Term(1), 0, 0, b"", 0, b"")


def runner() -> tuple[JobRunner, Run, SimDisk]:
    """Return a job runner on a node with one entry."""
    disk = sim_disk()
    run = run_on(disk)
    run.append(1)
    return JobRunner(run.store), run, disk


@pytest.mark.parametrize("call", ["create", "pwrite"])
def test_a_snapshot_without_room_is_given_up(call: str) -> None:
    """Its other parts do nothing, its temporary file is gone, and the next snapshot is saved."""
    jobs, run, disk = runner()
    begun = None if call == "create" else jobs.run(SaveSnapshotJob(FIRST, (b"a",), False))
    disk.fail_once(call, errno.ENOSPC)
    failed = jobs.run(SaveSnapshotJob(FIRST if call == "create" else None, (b"b",), False))
    rest = jobs.run(SaveSnapshotJob(None, (b"c",), True))
    left = [name for name in disk.list() if name.startswith("snapshot")]

    saved = jobs.run(SaveSnapshotJob(FIRST, (b"whole",), True))

    assert (begun, failed, rest, left) == (None, None, None, [])
    assert list(run.store.snapshot_chunks(saved)) == [b"whole"]


@pytest.mark.parametrize("call", ["create", "pwrite"])
def test_a_received_snapshot_without_room_is_given_up(call: str) -> None:
    """Also where its temporary file could not even be made: the leader is told, and may send it again."""
    jobs, _, disk = runner()
    part = StoreChunkJob(FIRST._replace(size=9), 0, b"a part", False)
    disk.fail_once(call, errno.ENOSPC)

    refused = jobs.run(part)
    left = [name for name in disk.list() if name.startswith("snapshot")]

    assert (refused, left, jobs.run(part)) == (False, [], True)
