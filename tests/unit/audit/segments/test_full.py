"""At the size limit while the store is away: the oldest go with a note of each, or all stay and no more is let in."""

import contextlib

import pytest

from raftlock.audit import DROPPED, AuditLog, RetentionPolicy, RetentionResult
from raftlock.audit.segments.retention import GAP_MARKERS_MAX, AuditUsage
from tests.unit.audit.kit import (
    audit_on,
    finished_files,
    problems,
    records,
    report_of,
    sim_disk,
    twin_files,
)
from tests.verification.disks.simulated import CrashPoint, SimDisk

SPANS = [(int(name[6:26]), int(name[27:47])) for name in twin_files()]
SIZES = [len(data) for data in twin_files().values()]
HALF = sum(SIZES) // 2


def node(
    *, refuse: bool, size: int = HALF, disk: SimDisk | None = None
) -> tuple[SimDisk, AuditLog]:
    """Return a node whose store is away, and that has recorded more than its limit."""
    disk = disk or sim_disk()
    log = audit_on(disk, keep=RetentionPolicy(size=size, ships=True, refuse=refuse))
    log.ship(())
    log.append(records())
    return disk, log


def _segments(disk: SimDisk) -> list[str]:
    return [name for name in finished_files(disk) if name.endswith(".seg")]


def test_dropped_segments_leave_gap_markers() -> None:
    """What was dropped is named by its indexes and its digest: the chain goes through it, and nothing else is missing."""
    disk = sim_disk()
    log = audit_on(disk, keep=RetentionPolicy(size=HALF, ships=True))
    log.ship(())

    dropped = [one for one in log.append(records()) if one.reason]

    report = report_of(disk)
    gone = len(dropped)
    assert [(one.first, one.last, one.reason) for one in dropped] == [
        (first, last, DROPPED) for first, last in SPANS[:gone]
    ]
    assert problems(report) == []
    assert report.gaps == [(first, last, DROPPED) for first, last in SPANS[:gone]]
    assert _segments(disk) == list(twin_files())[gone:]
    assert 1 < gone < len(SPANS) - 1
    assert (log.kept.size <= HALF, log.ship(()).full) == (True, False)


def test_shipped_segments_are_deleted_first_without_gap_markers() -> None:
    """The shipped front is deleted as without a store; what is kept begins behind it."""
    disk = sim_disk()
    log = audit_on(disk, keep=RetentionPolicy(size=HALF, ships=True))
    log.ship([(1, SPANS[-1][1])])

    dropped = [one for one in log.append(records()) if one.reason]

    report = report_of(disk)
    assert (dropped, report.gaps, problems(report)) == ([], [], [])
    assert log.kept.size <= HALF
    assert report.first > 1


def test_under_refuse_unshipped_segments_stay_beyond_the_size_limit() -> None:
    """They may use the disk, and no acquire waits while it has room. Once they are shipped the limit holds again."""
    disk, log = node(refuse=True)
    log.ship(())
    away, kept = log.fit(1 << 40), log.kept

    back = log.ship([(1, SPANS[len(SPANS) * 2 // 3][1])])

    assert (kept[:3], kept.held) == ((len(SPANS), 0, sum(SIZES)), sum(SIZES))
    assert (away, back, report_of(disk).gaps) == (
        RetentionResult([], full=False),
        RetentionResult([], full=False),
        [],
    )
    assert log.kept.size <= HALF
    assert problems(report_of(disk)) == []


def test_audit_full_policy_can_change_at_the_limit() -> None:
    """The store stays away, and an administrator lets locks go on without their audit; or the other way round."""
    disk, log = node(refuse=True)
    full = log.fit(0).full

    gives_up = log.at_limit(refuse=False)
    size = log.kept.size
    log.fit(sum(SIZES) - size)
    refuses = log.at_limit(refuse=True)

    assert (full, gives_up.full, refuses.full) == (True, False, False)
    assert (len(gives_up.dropped), refuses.dropped) == (len(report_of(disk).gaps), [])
    assert 0 < size <= HALF


@pytest.mark.parametrize("refuse", [False, True])
def test_start_at_the_limit_waits_for_the_shipped_ranges(refuse: bool) -> None:
    """Until the shipper has looked, nothing that may be shipped is noted as lost, and no acquire is refused for it."""
    disk = sim_disk()
    audit_on(disk).append(records())
    log = audit_on(disk, keep=RetentionPolicy(size=sum(SIZES) - 1, ships=True, refuse=refuse))

    unknown, there = log.ship(None), log.kept.segments
    known = log.ship([(1, SPANS[-1][1])])

    assert (unknown, known) == (RetentionResult([], full=False), RetentionResult([], full=False))
    assert (there, log.kept) == (len(SPANS), AuditUsage(len(SPANS) - 1, 0, sum(SIZES[1:])))


def test_a_shipper_that_never_sees_the_store_leaves_the_disk_bounded() -> None:
    """An eighth beyond the limit, what is not known to be shipped counts as not shipped."""
    disk = sim_disk()
    audit_on(disk).append(records())
    log = audit_on(disk, keep=RetentionPolicy(size=HALF, ships=True))

    held = log.ship(None)

    assert HALF < log.kept.size <= HALF + HALF // 8
    assert (held.full, [one.reason for one in held.dropped]) == (False, [DROPPED] * log.kept.gaps)


@pytest.mark.parametrize("refuse", [False, True])
def test_age_limit_deletes_only_shipped_segments(refuse: bool) -> None:
    """Within the size, what is too old waits for the store under either setting."""
    disk = sim_disk()
    log = audit_on(disk, keep=RetentionPolicy(age_us=1, ships=True, refuse=refuse))
    log.append(records())
    before = len(_segments(disk))

    log.ship([(1, SPANS[3][1])])

    assert (before, _segments(disk)) == (len(SPANS), list(twin_files())[4:])
    assert (problems(report_of(disk)), report_of(disk).gaps) == ([], [])


def test_gap_markers_are_deleted_with_the_following_segment() -> None:
    """Once a segment behind the notes was shipped and goes, what is kept begins behind it, and nothing is missing."""
    disk, log = node(refuse=False)
    gone = log.kept.gaps

    for span in SPANS[gone : gone + 2]:
        log.ship([(1, span[1])])
    log.ship([(1, SPANS[-1][1])])
    size = SIZES[-1]
    smaller = audit_on(disk, keep=RetentionPolicy(size=size, ships=True))
    smaller.ship([(1, SPANS[-1][1])])

    assert (problems(report_of(disk)), report_of(disk).gaps) == ([], [])
    assert smaller.kept.segments == 1


def test_gap_markers_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Beyond so many before the first segment the oldest note goes."""
    assert GAP_MARKERS_MAX == 1_000
    monkeypatch.setattr("raftlock.audit.segments.retention.GAP_MARKERS_MAX", 3)

    disk, log = node(refuse=False)

    assert (log.kept.gaps, len(report_of(disk).gaps), problems(report_of(disk))) == (3, 3, [])


@pytest.mark.parametrize("calls", range(12))
@pytest.mark.parametrize("seed", range(4))
def test_a_crash_while_a_segment_is_dropped_loses_no_index(calls: int, seed: int) -> None:
    """Killed between any two calls of the disk, each index is in a segment or in a note."""
    disk = sim_disk(seed)
    audit_on(disk).append(records())
    log = audit_on(disk, keep=RetentionPolicy(size=HALF, ships=True))
    disk.crash_after(calls)

    try:
        log.ship(())
    except CrashPoint:
        disk.crash()
    disk.crash_after(None)
    audit_on(disk, keep=RetentionPolicy(size=sum(SIZES), ships=True))

    report = report_of(disk)
    assert (problems(report), report.first) == ([], 1)
    assert {reason for _, _, reason in report.gaps} <= {DROPPED}


@pytest.mark.parametrize("refuse", [False, True])
def test_full_disk_follows_the_audit_full_policy(refuse: bool) -> None:
    """The oldest go under drop_oldest, and are told; under refuse_acquires the segment under way is given up instead."""
    disk = sim_disk(capacity=HALF)

    disk_full, log = node(refuse=refuse, size=1 << 40, disk=disk)
    finished = log.append([])

    report = report_of(disk_full)
    assert (problems(report), finished) == ([], [])
    assert (report.first == 1, log.ship(()).full) == (refuse, refuse)
    assert (report.segments, report.last == SPANS[-1][1]) == (len(_segments(disk)), not refuse)


def test_abandoned_segment_gets_a_gap_marker_once_space_is_free() -> None:
    """Without room for the note, one note later says all that is missing, and the chain goes on behind it."""
    disk = sim_disk()
    log = audit_on(disk, keep=RetentionPolicy(ships=True, refuse=True))
    log.append(records()[:150])
    disk.capacity = 0
    log.append(records()[150:250])
    assert report_of(disk).gaps == []
    disk.capacity = None

    log.append(records()[250:])

    report = report_of(disk)
    [(first, last, reason)] = report.gaps
    assert (problems(report), reason) == ([], "the disk was full")
    assert first == next(a for a, _ in SPANS if f"{a:020d}" not in "".join(_segments(disk)))
    assert report.digest == report_of_twin()
    assert last < SPANS[-1][1]


def report_of_twin() -> bytes:
    """Return the digest of the last segment of a node that nothing happened to."""
    disk = sim_disk()
    audit_on(disk).append(records())
    return report_of(disk).digest


def test_start_on_a_full_disk_continues_the_open_segment() -> None:
    """Nothing of it is given up, wherever the start is cut off, with unsynced writes lost or torn."""
    full = sim_disk()
    log = audit_on(full)
    log.append(records()[:31])
    state = log.checkpoint()
    log.append(records()[31:36])
    full.capacity = sum(full.size(name) for name in full.list())
    full.end_process()

    for seed in range(60):
        disk = full.clone()
        disk.reseed(seed)
        disk.crash_after(seed % 12)
        with contextlib.suppress(CrashPoint):
            audit_on(disk, snapshot_index=31, state=state)
        disk.crash()
        log = audit_on(disk, snapshot_index=31, state=state)
        disk.capacity = None
        log.append(records()[31:])

        assert (finished_files(disk) == twin_files(), report_of(disk).gaps) == (True, [])


@pytest.mark.parametrize("room_comes", [False, True])
def test_node_starts_without_space_for_the_first_gap_marker(room_comes: bool) -> None:
    """Its snapshot was saved without an audit. What is missing is noted at the end of a segment, once there is room."""
    disk = sim_disk(capacity=0)
    log = audit_on(disk, snapshot_index=50)
    if room_comes:
        disk.capacity = None

    log.append(records()[50:])

    report = report_of(disk)
    assert problems(report) == []
    if room_comes:
        (first, last, reason), *others = report.gaps
        assert (first, last > 50, reason, others) == (1, True, "the audit was off", [])
        assert _segments(disk)
    else:
        assert _segments(disk) == []
