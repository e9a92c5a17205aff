"""The audit on a disk that it shares with the log: what it deletes to make room, and when it stops acquires instead."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from raftlock.audit import (
    DROPPED,
    AuditLog,
    Finished,
    Oldest,
    Recorded,
    RetentionPolicy,
    RetentionResult,
)
from raftlock.audit.segments.retention import DISK_FULL
from tests.unit.audit.kit import (
    CLUSTER,
    RULE,
    audit_on,
    finished_files,
    problems,
    records,
    report_of,
    sim_disk,
    twin_files,
)
from tests.verification.disks.simulated import SimDisk

ROOM = sum(map(len, twin_files().values())) // 2
"""What the log leaves of the disk: half of what the records need, and far less than `Keep.size`."""
EVERYTHING = [(1, len(records()))]
PROTECTS = RetentionPolicy(ships=True, refuse=True)


class Node:
    """An audit whose disk is measured after each record."""

    def __init__(self, keep: RetentionPolicy, *, room: int = ROOM) -> None:
        self.disk: SimDisk = sim_disk()
        self.log: AuditLog = audit_on(self.disk, keep=keep)
        self.room = room
        self.noted: list[Finished] = []
        self.used_max = 0
        self.full_at: list[int] = []

    @property
    def used(self) -> int:
        """Return the bytes of all audit files."""
        return sum(map(self.disk.size, self.disk.list()))

    def fit(self) -> RetentionResult:
        """Measure the disk."""
        return self.log.fit(self.room - self.used)

    def record(self, some: Sequence[Recorded]) -> None:
        """Record entries, also while the node is full: renewals and releases go on."""
        for recorded in some:
            finished = self.log.append([recorded])
            held = self.fit()
            self.noted += [one for one in (*finished, *held.dropped) if one.reason]
            self.used_max = max(self.used_max, self.used)
            if held.full:
                self.full_at.append(recorded.entry.index)


@pytest.mark.parametrize(
    "keep",
    [RetentionPolicy(), RetentionPolicy(refuse=True), PROTECTS],
    ids=["no store", "no store, refuse", "shipped"],
)
def test_old_segments_make_room_before_the_log_needs_it(keep: RetentionPolicy) -> None:
    """The newest segments stay, without a gap, and no acquire is refused."""
    node = Node(keep)
    node.log.ship(EVERYTHING)

    node.record(records())

    kept = list(finished_files(node.disk))
    assert (node.full_at, node.noted, problems(report_of(node.disk))) == ([], [], [])
    assert kept == list(twin_files())[-len(kept) :]
    assert ROOM // 2 < node.used_max <= ROOM - RULE.segment_size


def test_unshipped_segments_fill_the_disk_and_then_acquires_wait_for_the_store() -> None:
    """Nothing is lost on the way, and there is room again as soon as the store has the segments."""
    node = Node(PROTECTS)
    for recorded in records():
        if not node.full_at:
            node.record([recorded])
    kept, used = list(finished_files(node.disk)), node.used

    node.log.ship(EVERYTHING)

    assert (kept, node.noted) == (list(twin_files())[: len(kept)], [])
    assert ROOM - RULE.segment_size < used < ROOM
    assert node.fit() == RetentionResult([], full=False)


def test_records_on_a_full_node_never_use_the_logs_reserved_space() -> None:
    """The segment with the last grant is finished and kept. Later ones that do not fit are noted as gaps."""
    node = Node(PROTECTS)

    node.record(records())

    report = report_of(node.disk)
    before_gaps = [name for name in twin_files() if name < f"audit-{node.noted[0].first:020d}"]
    notes_size = sum(node.disk.size(name) for name in node.disk.list() if name.endswith(".gap"))
    assert (problems(report), list(finished_files(node.disk))[: len(before_gaps)]) == (
        [],
        before_gaps,
    )
    assert node.full_at == list(range(node.full_at[0], len(records()) + 1))
    assert {one.reason for one in node.noted} == {DISK_FULL}
    assert node.noted[0].first > node.full_at[0]
    assert node.used_max - notes_size <= ROOM


def test_a_disk_that_others_fill_costs_no_unshipped_record() -> None:
    """Not those of the segment under way either: acquires were granted while it was written."""
    node = Node(PROTECTS, room=1 << 40)
    node.record(records()[:36])
    files = node.disk.list()

    node.room = -1

    assert files[-1].endswith(".open")
    assert (node.fit(), node.disk.list()) == (RetentionResult([], full=True), files)


def test_drop_oldest_leaves_a_gap_marker_for_each_unshipped_segment() -> None:
    """Locks go on, and the chain says what was lost."""
    node = Node(RetentionPolicy(ships=True))
    node.log.ship(())

    node.record(records())

    report = report_of(node.disk)
    assert (node.full_at, problems(report), report.first) == ([], [], 1)
    assert {one.reason for one in node.noted} == {DROPPED}
    assert report.gaps == [(one.first, one.last, DROPPED) for one in node.noted]
    assert node.used_max <= ROOM


def test_without_a_store_even_the_newest_records_are_dropped_for_space() -> None:
    """On a disk that the log needs whole no acquire is refused; with room again the segments are everybody's."""
    node = Node(RetentionPolicy(refuse=True), room=0)
    node.record(records()[:200])
    size = node.used_max

    node.room = 1 << 40
    node.record(records()[200:])

    newest = list(twin_files())[-1]
    assert (node.full_at, problems(report_of(node.disk))) == ([], [])
    assert {one.reason for one in node.noted} == {DISK_FULL}
    assert size < RULE.segment_size
    assert finished_files(node.disk)[newest] == twin_files()[newest]


def test_a_small_audit_is_not_deleted_for_a_disk_that_others_have_filled() -> None:
    """Deleting it would not give the log a segment."""
    disk = sim_disk()
    rule = replace(RULE, segment_size=1 << 20)
    log = AuditLog(disk, cluster_id=CLUSTER, rule=rule, keep=RetentionPolicy())
    log.recover(snapshot_index=0, state=None)
    log.append(records())
    files = disk.list()

    assert log.kept.segments > 2
    assert (log.fit(-1 << 30), disk.list()) == (RetentionResult([], full=False), files)


def test_the_oldest_record_is_known_before_and_after_segments_are_deleted() -> None:
    """From the first record on, and after a restart."""
    node = Node(RetentionPolicy())
    empty = node.log.oldest()
    node.record(records()[:1])
    first = node.log.oldest()
    node.record(records()[1:])

    entry = records()[report_of(node.disk).first - 1].entry
    assert (empty, first) == (None, Oldest(1, records()[0].entry.wall_us))
    assert entry.index > 1
    assert node.log.oldest() == audit_on(node.disk).oldest() == Oldest(entry.index, entry.wall_us)
