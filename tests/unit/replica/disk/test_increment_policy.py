"""When a node saves an increment, and what becomes of one that meets a full disk or the leader's snapshot."""

import errno
from collections.abc import Callable

import pytest

from raftlock.raft import PeerView
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.disk import (
    AUDIT_CHUNK,
    InstallJob,
    SaveSnapshotJob,
    load_chunks,
    load_snapshot,
)
from raftlock_wire.codec import pack
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import Index, NodeId
from tests.unit.locks.snapshot.test_increments import every_table_is_large, holding, increment_of
from tests.unit.locks.snapshot.test_snapshot import chunks_of
from tests.unit.replica.disk.test_jobs_no_room import FIRST, runner
from tests.unit.replica.disk.test_snapshot_policy import entry, saved
from tests.verification.storage_tables.recording import MEMBERS

__all__ = ["every_table_is_large"]


class Saving:
    """A table of 200 locks, some 10 KB, that is saved after every entry if nothing speaks against it."""

    def __init__(self, peers: Callable[[], list[PeerView]] = list) -> None:
        self.log = holding(200)
        self.jobs, self.run, self.disk = runner()
        self.newest: SnapshotMeta | None = None
        self.snapshots = Snapshots(
            log_size_max=1,
            membership=MEMBERS,
            recorder=AuditRecorder(on=False),
            effects=Effects(),
            peers=peers,
        )

    def step(self) -> str:
        """Release a lock in an entry of 1 KB. Return what was saved then: whole, increment, failed, or "." for nothing."""
        name = str(self.log.table.lock_count - 1)
        self.log.release(name, self.log.token(name))
        self.snapshots.applied(entry(self.log.index, size=750))
        parts = saved(self.snapshots, self.log.table, self.log.index)
        if not parts:
            return "."
        *_, self.newest = map(self.jobs.run, parts)
        self.snapshots.ended(self.newest)
        if self.newest is None:
            return "f"
        assert load_snapshot(self.run.store, self.newest).table.digest() == self.log.table.digest()
        return "w" if parts[0].base is None else "i"

    def steps(self, count: int) -> str:
        """Return what was saved after each of so many entries."""
        return "".join(self.step() for _ in range(count))


def test_increments_follow_a_whole_snapshot_until_another_is_better() -> None:
    """And the log does not grow to a quarter of the table meanwhile."""
    first, between, *rest = Saving().steps(30).split("w")

    assert (first, set(between), len(between) > 5, bool(rest)) == ("", {"i"}, True, True)


def test_after_an_increment_without_room_comes_a_whole_snapshot() -> None:
    """The changes of the one that failed are in no later increment."""
    node = Saving()
    before = node.steps(2)
    node.disk.fail_once("fdatasync", errno.ENOSPC)

    assert before + node.steps(3) == "wifwi"


def test_the_log_is_kept_for_a_silent_member_as_if_snapshots_were_whole() -> None:
    """It would have to be sent the whole file: up to a quarter of that, the log is the cheaper way."""
    node = Saving(lambda: [PeerView(NodeId(3), Index(0), 65, None, keeps_up=False)])

    assert node.steps(9) == "w...i...i"


def test_no_increment_is_added_to_an_own_snapshot_that_the_leaders_has_overtaken() -> None:
    """Its result comes back after the table was replaced."""
    node = Saving()
    node.step()
    own = node.newest
    assert own is not None
    node.snapshots.installed(own._replace(size=1))
    node.snapshots.ended(own)

    assert node.step() == "w"


def test_no_second_snapshot_is_saved_at_the_index_of_the_leaders() -> None:
    """One had found no room before. Consensus would name the file by a hash that it no longer has."""
    node = Saving()
    node.disk.fail_once("fdatasync", errno.ENOSPC)
    node.step()
    node.snapshots.installed(FIRST._replace(index=Index(node.log.index)))

    node.snapshots.room_changed()

    assert saved(node.snapshots, node.log.table, node.log.index) == []


def test_no_second_snapshot_is_saved_at_the_index_of_an_own_one() -> None:
    """One snapshot fails on a full disk, and space returns while the next is being saved.

    A second snapshot at the same index would replace the file while Raft still holds the hash of the first.
    """
    node = Saving()
    node.disk.fail_once("fdatasync", errno.ENOSPC)
    node.step()
    node.snapshots.applied(entry(node.log.index, size=10_000))
    *_, meta = map(node.jobs.run, saved(node.snapshots, node.log.table, node.log.index))

    node.snapshots.room_changed()
    node.snapshots.ended(meta)

    assert saved(node.snapshots, node.log.table, node.log.index) == []


@pytest.mark.parametrize("parts_before", [0, 1])
def test_the_leaders_snapshot_ends_an_increment(parts_before: int) -> None:
    """Its parts may be in the disk's queue behind the installation, which takes their file away."""
    leader, (jobs, run, _) = Saving(), runner()
    leader.steps(2)
    sent = leader.newest
    assert sent is not None
    run.store.store_chunk(sent, 0, leader.run.store.read_snapshot(sent, 0, sent.size))
    base = jobs.run(SaveSnapshotJob(FIRST, (b"a",), True))
    parts = [
        SaveSnapshotJob(FIRST._replace(index=Index(2)), (b"b",), False, base=base),
        SaveSnapshotJob(None, (b"c",), True, base=base),
    ]

    *_, last = map(jobs.run, (*parts[:parts_before], InstallJob(sent), *parts[parts_before:]))

    assert (last, run.open().snapshot) == (None, sent)


@pytest.mark.parametrize("state", [b"later", None])
def test_the_audits_state_is_that_of_the_last_layer(state: bytes | None) -> None:
    """Also none: the audit was switched off in between."""
    log = holding(1)
    chunks = [*chunks_of(log.table), pack((AUDIT_CHUNK, b"earlier"))]
    log.open()
    chunks += increment_of(log.table) + ([pack((AUDIT_CHUNK, state))] if state else [])

    assert load_chunks(chunks).audit_state == state
