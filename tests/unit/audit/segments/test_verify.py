"""verify catches what was changed, and names the file."""

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.audit.segments.format import (
    HEADER_SIZE,
    block_size,
    decode_header,
    open_name,
    parse_name,
)
from raftlock.audit.segments.verify import Report, verify
from tests.properties import examples
from tests.unit.audit.kit import (
    Busy,
    audit_on,
    problems,
    records,
    report_of,
    sim_disk,
    twin_files,
)
from tests.verification.disks.simulated import CrashPoint, SimDisk


class Files:
    """A directory in memory."""

    def __init__(self, files: dict[str, bytes]) -> None:
        self.files = dict(files)

    def list(self) -> list[str]:
        """See Source."""
        return sorted(self.files)

    def read(self, name: str) -> bytes:
        """See Source."""
        if name not in self.files:
            raise FileNotFoundError(name)
        return self.files[name]


def whole() -> Files:
    """Return what a node has that nothing happened to."""
    return Files(twin_files())


def test_a_whole_directory_verifies() -> None:
    """Nothing is wrong with what nobody touched."""
    report = verify(whole())

    assert (report.damages, report.segments, report.gaps) == ([], len(twin_files()), [])


@settings(max_examples=examples(200))
@given(data=st.data())
def test_a_flipped_bit_is_caught(data: st.DataObject) -> None:
    """Any bit of any finished segment: the file is named."""
    source = whole()
    name = data.draw(st.sampled_from(sorted(source.files)))
    content = bytearray(source.files[name])
    content[data.draw(st.integers(0, len(content) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    source.files[name] = bytes(content)

    assert [damage.file for damage in verify(source).damages] == [name]


@settings(max_examples=examples(60))
@given(data=st.data())
def test_a_truncated_or_longer_segment_is_caught(data: st.DataObject) -> None:
    """A file that ends early, or goes on, is named."""
    source = whole()
    name = data.draw(st.sampled_from(sorted(source.files)))
    content = source.files[name]
    size = data.draw(st.integers(0, len(content) - 1))
    source.files[name] = data.draw(st.sampled_from((content[:size], content + b"\0")))

    assert [damage.file for damage in verify(source).damages] == [name]


def _removed(source: Files, names: list[str]) -> str:
    del source.files[names[4]]
    return names[5]


def _swapped(source: Files, names: list[str]) -> str:
    source.files[names[4]], source.files[names[5]] = source.files[names[5]], source.files[names[4]]
    return names[4]


def _rewritten(source: Files, names: list[str]) -> str:
    """Change a record and make every hash of its own segment fit again."""
    header = decode_header(source.files[names[4]], file=names[4])
    forged = header._replace(content=bytes(32), commands=header.commands + 1)
    source.files[names[4]] = forged.encode() + source.files[names[4]][HEADER_SIZE:]
    return names[4]


def _forged_header(source: Files, names: list[str]) -> str:
    """Change only what the content does not say, with a fresh digest: the next one does not follow it."""
    header = decode_header(source.files[names[4]], file=names[4])
    forged = header._replace(commands=header.commands + 1)
    source.files[names[4]] = forged.encode() + source.files[names[4]][HEADER_SIZE:]
    return names[5]


def _twice(source: Files, names: list[str]) -> str:
    header = decode_header(source.files[names[4]], file=names[4])
    again = f"audit-{header.first:020d}-{header.last + 1:020d}.seg"
    forged = header._replace(last=header.last + 1)
    source.files[again] = forged.encode() + source.files[names[4]][HEADER_SIZE:]
    return again


@pytest.mark.parametrize("change", [_removed, _swapped, _rewritten, _forged_header, _twice])
def test_tampering_is_caught(change: object) -> None:
    """A removed, swapped, rewritten or doubled segment is named, where it first shows."""
    source = whole()
    first_wrong = change(source, source.list())  # type: ignore[operator]

    damages = verify(source).damages

    assert damages[0].file == first_wrong
    assert re.search(r"^audit-\d+-\d+\.seg at offset \d+: .", str(damages[0]))


def test_segments_deleted_by_age_are_not_damage() -> None:
    """A chain may begin late: the first segment that is there says which one it follows."""
    source = whole()
    names = source.list()
    for name in names[:3]:
        del source.files[name]

    report = verify(source)

    parsed = parse_name(names[3])
    assert parsed is not None
    assert (report.damages, report.first) == ([], parsed[0])


# the segment under way


OPEN = open_name(21)
"""Of the kit's log from its 21st entry to its 37th: blocks to 26, 29 and 34."""


def under_way(length: int, *, shown: int = 0) -> SimDisk:
    """Return the directory of a node that has so many entries and last showed its readers `shown` of them, or all."""
    disk = sim_disk()
    log = audit_on(disk)
    log.append(records()[: shown or length])
    log.publish_pending()
    log.append(records()[shown or length : length])
    # Synced: what is at rest can rot.
    log.checkpoint()
    return disk


def offsets(disk: SimDisk) -> list[int]:
    """Return where the blocks of the segment under way begin, and the last one ends."""
    found, size = [HEADER_SIZE], disk.size(OPEN)
    while found[-1] < size:
        found.append(found[-1] + block_size(disk.pread(OPEN, found[-1], size)))
    return found


def said(report: Report) -> tuple[list[str], tuple[int, int] | None, int]:
    """Return what a report says of the segment under way."""
    return [str(damage) for damage in report.damages], report.open_missing, report.open_last


def test_open_segment_verifies() -> None:
    """What nobody touched shows everything, with and without records behind the last full block."""
    assert [said(report_of(under_way(length))) for length in (36, 34, 21)] == [
        ([], None, 36),
        ([], None, 34),
        ([], None, 21),
    ]


@settings(max_examples=examples(100))
@given(data=st.data())
def test_flipped_bit_in_the_open_segment_is_caught(data: st.DataObject) -> None:
    """Any bit of any block, also of the last one: file and offset are named, and what is missing with it."""
    disk = under_way(36)
    blocks = offsets(disk)
    number = data.draw(st.integers(0, 2))
    offset = data.draw(st.integers(blocks[number], blocks[number + 1] - 1))
    disk.flip_bit(OPEN, offset, data.draw(st.integers(0, 7)))

    report = report_of(disk)

    first = (21, 27, 30)[number]
    assert problems(report) == [(OPEN, blocks[number])]
    assert report.damages[0].problem.endswith(f": the records {first} to 34 are missing")
    assert (report.open_missing, report.open_last) == ((first, 34), 36)


def test_lost_last_block_is_caught_when_the_next_block_is_empty() -> None:
    """Right after a block was filled the next one is empty: the number of full blocks says that one is missing."""
    disk = under_way(34)
    at = offsets(disk)[2]
    disk.flip_bit(OPEN, at + 20, 0)

    problem = "block checksum mismatch: the records from 30 on are missing"
    assert said(report_of(disk)) == ([f"{OPEN} at offset {at}: {problem}"], (30, 0), 29)


def test_truncated_blocks_are_reported_missing() -> None:
    """A file that ends behind a whole block looks whole, and is not."""
    disk = under_way(36)
    at = offsets(disk)[1]
    disk.shorten(OPEN, at)

    problem = "unexpected end of file: the records 27 to 34 are missing"
    assert said(report_of(disk)) == ([f"{OPEN} at offset {at}: {problem}"], (27, 34), 36)


def test_a_block_that_was_being_written_is_no_damage() -> None:
    """A node that was killed, or runs, has shown what it had before the block: cut at any byte, nothing is missing."""
    whole = under_way(34, shown=33)
    begins, ends = offsets(whole)[-2:]

    for size in range(begins, ends):
        disk = whole.clone()
        disk.shorten(OPEN, size)
        assert said(report_of(disk)) == ([], None, 33)


def test_a_node_that_is_killed_leaves_no_damage() -> None:
    """Whichever call of the disk was its last, at its start as later: what it wrote is in the page cache."""
    state_at, found = 30, []
    first = sim_disk()
    log = audit_on(first)
    log.append(records()[:state_at])
    state = log.checkpoint()
    log.append(records()[state_at:36])
    log.publish_pending()
    for calls in range(60):
        disk = first.clone()
        disk.crash_after(calls)
        try:
            again = audit_on(disk, snapshot_index=state_at, state=state)
            for index in range(state_at, 45):
                again.append(records()[index : index + 1])
                again.publish_pending()
        except CrashPoint:
            disk.end_process()
            found += problems(report_of(disk))

    assert found == []


@pytest.mark.parametrize("step", [1, 2, 5, 20])
def test_verify_works_while_the_node_is_writing(step: int) -> None:
    """Blocks and segments that are finished between two looks are neither damage nor missing."""
    reports = [verify(Busy(length, step)) for length in range(1, 60)]

    assert [said(report)[:2] for report in reports] == [([], None)] * len(reports)


def test_range_skipped_by_a_snapshot_is_reported_before_its_gap_marker() -> None:
    """The beginning of the segment under way is not on a node that got a snapshot: no damage, and not whole either."""
    other, disk = audit_on(sim_disk()), sim_disk()
    other.append(records()[:36])
    log = audit_on(disk)

    log.install(snapshot_index=36, state=other.checkpoint())
    log.publish_pending()

    assert said(report_of(disk)) == ([], (21, 34), 36)
    assert report_of(disk).gaps == [(1, 20, "snapshot")]
