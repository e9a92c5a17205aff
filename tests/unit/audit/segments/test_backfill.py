"""A gap is filled with the very segments that other nodes have, and with nothing that the chain does not vouch for."""

from contextlib import suppress
from functools import cache

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.audit import AuditDamaged, AuditLog, RetentionPolicy
from raftlock.audit.segments.backfill import (
    Part,
    check_blocks,
    check_head,
    file_size_max,
    fits,
    gaps_to_fill,
    read_part,
)
from raftlock.audit.segments.format import HEADER_SIZE, decode_header, encode_block, open_name
from raftlock.audit.segments.retention import FETCHED
from tests.properties import examples
from tests.unit.audit.kit import (
    CLUSTER,
    audit_on,
    finished_files,
    problems,
    records,
    report_of,
    sim_disk,
    twin_files,
)
from tests.verification.disks.simulated import CrashPoint, SimDisk


@cache
def whole() -> SimDisk:
    """Return the directory of a node that has everything."""
    disk = sim_disk()
    audit_on(disk).append(records())
    return disk


def with_gap(
    disk: SimDisk, *, had: int = 40, keep: RetentionPolicy | None = None
) -> tuple[AuditLog, bytes]:
    """Make a node that had some entries and then got a snapshot. Return its log and the snapshot's state."""
    other = audit_on(sim_disk())
    other.append(records()[:150])
    state = other.checkpoint()
    log = audit_on(disk, keep=keep)
    log.append(records()[:had])
    log.install(snapshot_index=150, state=state)
    log.append(records()[150:])
    return log, state


def fetch(disk: SimDisk, last: int) -> None:
    """Put a segment of the other node where one that was fetched stands."""
    [data] = [d for name, d in twin_files().items() if int(name[27:47]) == last]
    disk.create(FETCHED)
    disk.pwrite(FETCHED, 0, data)
    disk.fdatasync(FETCHED)


def test_a_gap_is_filled_from_its_end_until_none_is_left() -> None:
    """Each segment makes the note smaller; in the end the directory is that of a node that lacked nothing."""
    disk = sim_disk()
    log, _ = with_gap(disk)
    gaps = []

    while wanted := next(gaps_to_fill(disk), None):
        fetch(disk, wanted.gap.last)
        finished = log.fill(wanted.gap.first)
        gaps.append(report_of(disk).gaps)
        assert finished is not None
        assert (problems(report_of(disk)), finished.last) == ([], wanted.gap.last)

    assert (finished_files(disk), report_of(disk).gaps) == (twin_files(), [])
    assert len(gaps) > 3
    assert log.kept.gaps == 0


def test_a_node_that_joined_late_is_filled_back_to_the_first_operation() -> None:
    """What it never had is fetched too, and what comes afterwards follows."""
    disk = sim_disk()
    log, _ = with_gap(disk, had=0)

    while wanted := next(gaps_to_fill(disk), None):
        fetch(disk, wanted.gap.last)
        log.fill(wanted.gap.first)

    assert finished_files(disk) == twin_files()
    assert report_of(disk).first == 1


@pytest.mark.parametrize("calls", range(14))
@pytest.mark.parametrize("seed", range(6))
def test_a_crash_while_a_gap_is_filled_loses_nothing(calls: int, seed: int) -> None:
    """Killed between any two calls of the disk, the node has the segment or the note, and goes on to fill the gap."""
    disk = sim_disk(seed)
    log, state = with_gap(disk)
    wanted = next(gaps_to_fill(disk))
    fetch(disk, wanted.gap.last)
    disk.crash_after(calls)

    try:
        log.fill(wanted.gap.first)
    except CrashPoint:
        disk.crash()
    assert problems(report_of(disk)) == []
    disk.crash_after(None)
    log = audit_on(disk, snapshot_index=150, state=state)
    log.append(records()[150:])
    assert (problems(report_of(disk)), FETCHED in disk.list()) == ([], False)
    while again := next(gaps_to_fill(disk), None):
        fetch(disk, again.gap.last)
        log.fill(again.gap.first)

    assert finished_files(disk) == twin_files()


@pytest.mark.parametrize("calls", range(6))
@pytest.mark.parametrize("seed", range(3))
def test_a_crash_while_the_open_segment_is_filled_loses_nothing(calls: int, seed: int) -> None:
    """Afterwards the node has the segment, or knows that it lacks it."""
    source, disk = sim_disk(), sim_disk(seed)
    other, log = audit_on(source), audit_on(disk)
    other.append(records()[:36])
    state = other.checkpoint()
    log.install(snapshot_index=36, state=state)
    lacked = log.lacking
    assert lacked is not None
    name = open_name(lacked.first)
    disk.create(FETCHED)
    disk.pwrite(FETCHED, 0, source.pread(name, 0, source.size(name)))
    disk.fdatasync(FETCHED)
    disk.crash_after(calls)

    is_filled = False
    with suppress(CrashPoint):
        is_filled = log.fill_open(lacked) is not None
    disk.crash()
    disk.crash_after(None)
    log = audit_on(disk, snapshot_index=36, state=state)
    assert not (is_filled and log.lacking)
    log.append(records()[36:])
    while wanted := next(gaps_to_fill(disk), None):
        fetch(disk, wanted.gap.last)
        log.fill(wanted.gap.first)

    assert (problems(report_of(disk)), finished_files(disk)) == ([], twin_files())


def test_fetched_segment_that_no_longer_fits_a_gap_is_discarded() -> None:
    """The limits may delete the note meanwhile, and another segment may lie there: the directory stays as it was."""
    disk = sim_disk()
    log, _ = with_gap(disk)
    wanted, before = next(gaps_to_fill(disk)), finished_files(disk)
    others = [int(name[27:47]) for name in twin_files() if int(name[27:47]) != wanted.gap.last]

    for first, last in ((wanted.gap.first + 1, wanted.gap.last), (wanted.gap.first, others[3])):
        fetch(disk, last)
        assert log.fill(first) is None

    assert (finished_files(disk), FETCHED in disk.list()) == (before, False)


def test_segment_that_retention_would_delete_is_not_fetched() -> None:
    """Beyond the size nothing is taken in, and what is too old or too large is not even asked for."""
    disk = sim_disk()
    with_gap(disk, keep=RetentionPolicy(size=1 << 40))
    wanted = next(gaps_to_fill(disk))
    header = decode_header(read_part(whole(), 0, wanted.gap.last, 0).data, file="it")
    newest_us = max(h.last_wall_us for h in map(_header, twin_files().values()))
    age_us = newest_us - header.last_wall_us

    def keeps(held: int = 0, **keep: int) -> bool:
        return fits(disk, header, 100, held=held, keep=RetentionPolicy(**keep))

    newer = sum(disk.size(name) for name in finished_files(disk) if int(name[6:26]) > header.last)
    assert [keeps(size=newer + 100), keeps(size=newer + 99)] == [True, False]
    assert [keeps(held, size=newer + 100) for held in (newer, newer + 1)] == [True, False]
    assert [keeps(age_us=age_us), keeps(age_us=age_us - 1)] == [True, False]


@pytest.mark.parametrize("shipped", [None, True, False])
def test_backfill_at_the_size_limit_evicts_older_segments(shipped: bool | None) -> None:
    """A node that is full keeps the newest without a hole; but nothing goes that its store lacks."""
    size = with_gap(sim_disk())[0].kept.size
    disk = sim_disk()
    log, _ = with_gap(disk, keep=RetentionPolicy(size=size, ships=shipped is not None))
    log.ship([(1, 300)] if shipped else ())
    before = finished_files(disk)

    while wanted := next(gaps_to_fill(disk), None):
        fetch(disk, wanted.gap.last)
        if log.fill(wanted.gap.first) is None:
            break

    kept = [name for name in finished_files(disk) if name.endswith(".seg")]
    if shipped is False:
        assert (finished_files(disk), log.kept.held) == (before, size)
    else:
        assert kept == list(twin_files())[-len(kept) :]
        assert len(kept) >= len(before) - 2
    assert (problems(report_of(disk)), log.kept.size <= size) == ([], True)


def _header(data: bytes):  # type: ignore[no-untyped-def]
    return decode_header(data, file="it")


def test_a_full_disk_costs_the_fetched_segment_only() -> None:
    """No room for the smaller note: the segment is thrown away, and the node goes on."""
    disk = sim_disk()
    log, _ = with_gap(disk)
    (*_, wanted), before = gaps_to_fill(disk), finished_files(disk)
    fetch(disk, wanted.gap.last)
    disk.capacity = 0

    assert log.fill(wanted.gap.first) is None
    assert (finished_files(disk), FETCHED in disk.list()) == (before, False)


# what a peer gives


def _part(last: int) -> Part:
    return read_part(whole(), 0, last, 0)


def test_part_is_looked_up_by_the_segments_last_index() -> None:
    """PassResult by its end, then by its name; what is not there has no size."""
    name, data = list(twin_files().items())[5]
    first, last = int(name[6:26]), int(name[27:47])

    found = read_part(whole(), 0, last, 0)

    assert found == (first, len(data), data)
    assert read_part(whole(), first, last, 100) == (first, len(data), data[100:])
    assert [read_part(whole(), *ask, 0) for ask in ((0, last - 1), (0, 0))] == [Part(), Part()]


def test_segment_header_must_match_the_gap() -> None:
    """Another one, one of another cluster, one that begins before the gap, and one that does not follow are refused."""
    disk = sim_disk()
    with_gap(disk)
    wanted = next(gaps_to_fill(disk))
    part = _part(wanted.gap.last)
    header = check_head(part, wanted, cluster_id=CLUSTER)
    other = next(int(n[27:47]) for n in twin_files() if int(n[27:47]) != wanted.gap.last)
    at_its_first = wanted._replace(gap=wanted.gap._replace(first=header.first))
    refused = [
        (_part(other), wanted, CLUSTER),
        (part, wanted, "f" * 32),
        (part, wanted._replace(gap=wanted.gap._replace(first=header.first + 1)), CLUSTER),
        (part, at_its_first._replace(previous=bytes(32)), CLUSTER),
        (part._replace(size=file_size_max(header) + 1), wanted, CLUSTER),
        (part._replace(data=part.data[: HEADER_SIZE - 1]), wanted, CLUSTER),
    ]
    assert check_head(part, at_its_first._replace(previous=header.previous), cluster_id=CLUSTER)

    for given_part, of, cluster in refused:
        with pytest.raises(AuditDamaged):
            check_head(given_part, of, cluster_id=cluster)


def _check(data: bytes, header_of: bytes) -> None:
    def pread(offset: int, size: int) -> bytes:
        return data[offset : offset + size]

    check_blocks(pread, _header(header_of), len(data), rest=lambda _: None)


@settings(max_examples=examples(200))
@given(which=st.integers(0, 19), at=st.integers(HEADER_SIZE, 1 << 20), bit=st.integers(0, 7))
def test_corrupted_or_resized_segment_is_rejected(which: int, at: int, bit: int) -> None:
    """A file behind the right header is taken only if its content is what the header stands for."""
    files = list(twin_files().values())
    data = files[which % len(files)]
    at = HEADER_SIZE + at % (len(data) - HEADER_SIZE)
    flipped = data[:at] + bytes([data[at] ^ 1 << bit]) + data[at + 1 :]
    _check(data, data)

    for wrong in (flipped, data[:at], data + b"\0"):
        with pytest.raises(AuditDamaged):
            _check(wrong, data)


def test_valid_blocks_of_other_content_are_rejected() -> None:
    """Checksums alone are no proof: whoever changes a record makes them fit."""
    data = next(iter(twin_files().values()))

    for blocks in ([b"x"], [b"x" * _header(data).size]):
        with pytest.raises(AuditDamaged):
            _check(data[:HEADER_SIZE] + b"".join(map(encode_block, blocks)), data)
