"""Verifies an audit directory: hashes, the chain, and that no index is repeated or silently lost.

It reads through a port, so that the simulator checks its nodes with the same code.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftlock.audit.segments.format import (
    BLOCK_MAGIC,
    HEADER_SIZE,
    ZERO_DIGEST,
    AuditDamaged,
    Header,
    decode_block,
    decode_gap,
    decode_header,
    decode_pending,
    decode_records,
    gap_name,
    next_content,
    open_name,
    parse_name,
)
from raftlock.audit.segments.ports import Source
from raftlock.audit.segments.reader import missing_text
from raftlock.audit.segments.retention import rest_of
from raftlock.audit.segments.writer import PENDING


@dataclass(slots=True)
class Report:
    """The result of verifying a directory."""

    segments: int = 0
    entries: int = 0
    commands: int = 0
    first: int = 0
    """The first index of the oldest file; 0 if there is none."""
    last: int = 0
    digest: bytes = ZERO_DIGEST
    """The digest of the last finished segment. All nodes agree on it for the same `last`."""
    open_last: int = 0
    """The last readable index of the open segment; 0 if there is none."""
    open_missing: tuple[int, int] | None = None
    """The index range missing from the open segment. An end of 0 means open-ended."""
    gaps: list[tuple[int, int, str]] = field(default_factory=list)
    damages: list[AuditDamaged] = field(default_factory=list)


def verify(
    source: Source, *, after: int = 0, progress: Callable[[int, int], None] = lambda *_: None
) -> Report:
    """Verify all files, oldest first, continuing after damage so that all of it is reported.

    Finished files up to the index `after` are skipped; it must precede the end of the newest one.
    `progress(done, total)` is called before each finished file and after the last.
    """
    report = Report()
    names = source.list()
    parsed_names = ((name, parse_name(name)) for name in names)
    finished = [(name, p) for name, p in parsed_names if p is not None and p[1] > after]
    beginning = True
    for done, (name, (first, last, suffix)) in enumerate(finished):
        progress(done, len(finished))
        try:
            if suffix == "seg":
                _segment(source.read(name), name, (first, last), report, beginning=beginning)
            elif (rest := _remainder_of(name, names)) is None:
                _gap(source.read(name), name, (first, last), report, beginning=beginning)
            elif rest[0] <= rest[1] and gap_name(*rest) not in names:
                gap = decode_gap(source.read(name), file=name)
                _follows(report, name=name, first=first, previous=None, beginning=beginning)
                report.gaps.append((*rest, gap.reason))
                report.last, report.digest = rest[1], b""
            else:
                continue
        except FileNotFoundError:
            # Retention deleted this file, and all before it, during the check.
            beginning = True
            continue
        except AuditDamaged as damage:
            report.damages.append(damage)
            report.digest, report.last = b"", last
        beginning = False
    progress(len(finished), len(finished))
    _open_segment(source, report)
    return report


def _remainder_of(marker: str, names: Sequence[str]) -> tuple[int, int] | None:
    """Return what remains of a gap whose backfill is running or was interrupted, else None."""
    return next((rest for name in names if (rest := rest_of(marker, name)) is not None), None)


def _follows(
    report: Report, *, name: str, first: int, previous: bytes | None, beginning: bool
) -> None:
    """Check that a file continues the previous one, whose digest is unknown after damage."""
    if beginning:
        report.first = first
        return
    if first != report.last + 1:
        what = f"{report.last + 1} to {first - 1} are missing"
        if first <= report.last:
            what = f"{first} to {report.last} are duplicated"
        raise AuditDamaged(
            file=name, offset=0, problem=f"does not continue from the previous file: records {what}"
        )
    if previous is not None and report.digest and previous != report.digest:
        problem = f"broken hash chain: expects the previous segment to be {previous.hex()[:16]}..., but it is {report.digest.hex()[:16]}..."
        raise AuditDamaged(file=name, offset=0, problem=problem)


def _segment(
    data: bytes, name: str, named: tuple[int, int], report: Report, *, beginning: bool
) -> None:
    header = decode_header(data, file=name)
    if (header.first, header.last) != named:
        problem = f"contains records {header.first} to {header.last}, which does not match its name"
        raise AuditDamaged(file=name, offset=0, problem=problem)
    if header.first == 1 and header.previous != ZERO_DIGEST:
        raise AuditDamaged(
            file=name, offset=0, problem="starts at index 1 but refers to a previous segment"
        )
    _follows(report, name=name, first=header.first, previous=header.previous, beginning=beginning)
    check_content(data, header, name)
    report.segments += 1
    report.entries += header.last - header.first + 1
    report.commands += header.commands
    report.last, report.digest = header.last, header.digest


def check_content(data: bytes, header: Header, name: str) -> None:
    content, offset, index, size = ZERO_DIGEST, HEADER_SIZE, header.first, 0
    wall_us = header.first_wall_us
    view = memoryview(data)
    for _ in range(header.blocks):
        raw, after = decode_block(view, offset, file=name)
        content = next_content(content, raw)
        size += len(raw)
        for record in decode_records(raw, file=name, offset=offset):
            if record.entry.index != index:
                problem = f"expected entry {index}, found {record.entry.index}"
                raise AuditDamaged(file=name, offset=offset, problem=problem)
            index, wall_us = index + 1, record.entry.wall_us
        offset = after
    found = (content, size, index - 1, wall_us)
    if found != (header.content, header.size, header.last, header.last_wall_us):
        problem = "the content does not match the header"
        raise AuditDamaged(file=name, offset=HEADER_SIZE, problem=problem)
    if offset != len(data):
        problem = f"{len(data) - offset} unexpected bytes after the last block"
        raise AuditDamaged(file=name, offset=offset, problem=problem)


def _gap(
    data: bytes, name: str, named: tuple[int, int], report: Report, *, beginning: bool
) -> None:
    gap = decode_gap(data, file=name)
    if (gap.first, gap.last) != named:
        problem = f"covers records {gap.first} to {gap.last}, which does not match its name"
        raise AuditDamaged(file=name, offset=0, problem=problem)
    _follows(report, name=name, first=gap.first, previous=None, beginning=beginning)
    report.gaps.append((gap.first, gap.last, gap.reason))
    report.last, report.digest = gap.last, gap.digest


class _Pending(NamedTuple):
    """A summary of the pending file. All zeros if there is none."""

    segment: int = 0
    """The first index of its segment."""
    blocks: int = 0
    """The number of full blocks before it."""
    first: int = 0
    last: int = 0
    is_torn: bool = False
    """Whether the file is torn or corrupt."""

    def missing_from(self, index: int, *, segment: int, blocks: int) -> tuple[int, int] | None:
        """Return the range missing between `blocks` full blocks and the pending block.

        `index` is the index that follows the full blocks.
        """
        if self.first:
            return (index, self.first - 1) if self.first > index else None
        # A stale pending file counts the blocks of an earlier segment.
        lacks = self.is_torn or (self.segment >= segment and self.blocks > blocks)
        return (index, 0) if lacks else None


def _read_pending(source: Source) -> _Pending:
    try:
        found = decode_pending(source.read(PENDING))
    except FileNotFoundError:
        return _Pending()
    if found is None:
        return _Pending(is_torn=True)
    segment, blocks, raw = found
    indexes = [record.entry.index for record in decode_records(raw, file=PENDING, offset=0)]
    return _Pending(segment, blocks, min(indexes, default=0), max(indexes, default=0))


def _open_segment(source: Source, report: Report) -> None:
    """Verify the open segment: its full blocks must reach the pending block."""
    # Read the pending block first, so that a concurrent write cannot open a gap before it.
    pending = _read_pending(source)
    report.open_last = pending.last
    names = source.list()
    if any(parsed[1] > report.last for parsed in map(parse_name, names) if parsed is not None):
        # A segment was finished meanwhile, so the open one no longer follows those verified.
        return
    segment = report.last + 1
    files = [name for name in names if name.endswith(".open")]
    for name in files:
        if name == open_name(segment):
            _open(source, name, pending, report)
        else:
            problem = f"the open segment should start at index {segment}"
            report.damages.append(AuditDamaged(file=name, offset=0, problem=problem))
    if not files:
        # This is not damage. After installing a snapshot or running out of space, a node keeps no
        # blocks, and writes the gap marker only when the segment ends.
        report.open_missing = pending.missing_from(segment, segment=segment, blocks=0)


def _open(source: Source, name: str, pending: _Pending, report: Report) -> None:
    """Check that the full blocks are intact and consecutive, and reach the pending block.

    A bad last block beyond that is not damage: it is still being written, or was torn by a crash
    and will be truncated at the next start.
    """
    try:
        data = source.read(name)
    except FileNotFoundError:
        # The segment was finished meanwhile.
        return
    segment = index = report.last + 1
    offset, blocks = HEADER_SIZE, 0
    damage: AuditDamaged | None = None
    try:
        while offset < len(data):
            raw, after = decode_block(data, offset, file=name)
            for record in decode_records(raw, file=name, offset=offset):
                if record.entry.index != index:
                    problem = f"expected entry {index}, found {record.entry.index}"
                    raise AuditDamaged(file=name, offset=offset, problem=problem)
                index += 1
            offset, blocks = after, blocks + 1
    except AuditDamaged as found:
        damage = found
    report.open_last = max(report.open_last, index - 1)
    report.open_missing = pending.missing_from(index, segment=segment, blocks=blocks)
    if report.open_missing is not None and not pending.is_torn:
        problem = "unexpected end of file" if damage is None else damage.problem
        problem = f"{problem}: {missing_text(*report.open_missing)}"
        report.damages.append(AuditDamaged(file=name, offset=offset, problem=problem))
    elif damage is not None and _block_follows(data, offset + 1, name):
        report.damages.append(damage)


def _block_follows(data: bytes, start: int, name: str) -> bool:
    """Return whether an intact block starts at or after `start`."""
    at = data.find(BLOCK_MAGIC, start)
    while at >= 0:
        try:
            decode_block(data, at, file=name)
        except AuditDamaged:
            at = data.find(BLOCK_MAGIC, at + 1)
        else:
            return True
    return False
