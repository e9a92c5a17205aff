"""A node's finished segments and gap markers: recovery, backfill, and deletion by age and size.

Invariant, between any two disk operations: every index from the oldest file to the newest is
covered by a segment or a gap marker. Files are removed without a marker only from the old end.
"""

import errno
from collections.abc import Container, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import NamedTuple

from raftlock.audit.segments.format import (
    HEADER_SIZE,
    AuditDamaged,
    Gap,
    decode_gap,
    decode_header,
    encode_gap,
    gap_name,
    parse_name,
    segment_name,
)
from raftlock.audit.segments.ports import AuditDisk

TEMPORARY = "audit.tmp"
FETCHED = "audit.fetched"
"""The temporary name of a segment that is being fetched from a peer."""
GAP_SIZE_MAX = 1 << 16
DROPPED = "deleted before it was shipped"
DISK_FULL = "the disk was full"
GAP_MARKERS_MAX = 1_000
"""Markers of dropped segments kept before the oldest segment. Beyond this the oldest is deleted."""
UNLISTED_DIVISOR = 8
"""Until the shipper has listed the store, the size limit is raised by 1/UNLISTED_DIVISOR."""
STEP_US_MAX = 86_400_000_000
"""The most that one step between segments adds to their age. Otherwise a leader whose clock jumps
years ahead would make every node delete its older records.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionPolicy:
    """The retention policy. Both limits apply, and the oldest segments are deleted first."""

    size: int = 10 << 30
    age_us: int = 7 * 86_400_000_000
    ships: bool = False
    """Whether segments are shipped. If so, unshipped ones are never deleted for their age."""
    refuse: bool = False
    """Whether unshipped segments are never deleted at all (`audit_full = refuse_acquires`)."""

    @property
    def protects(self) -> bool:
        """Return whether unshipped records matter more than new locks. Without a store they never do."""
        return self.ships and self.refuse


class Finished(NamedTuple):
    """A durable finished segment or, if `reason` is set, a gap."""

    first: int
    last: int
    digest: bytes
    reason: str = ""


class RetentionResult(NamedTuple):
    """The outcome of applying the retention limits."""

    dropped: list[Finished]
    """Segments that were deleted and replaced by gap markers."""
    full: bool
    """Whether acquires must be refused until segments are shipped or disk space is freed."""


class Oldest(NamedTuple):
    """The oldest record that is kept."""

    entry_index: int
    wall_us: int


class AuditUsage(NamedTuple):
    """Totals of an audit directory. Immutable, so that other threads can read it."""

    segments: int = 0
    gaps: int = 0
    size: int = 0
    held: int = 0
    """Bytes that could not be deleted to make room for a fetched segment, as last computed."""


class FinishedSegments:
    """The finished files of an audit directory. Not thread-safe."""

    def __init__(self, disk: AuditDisk, keep: RetentionPolicy) -> None:
        self._disk = disk
        self.keep = keep
        self._files: list[str] = []
        """Finished segments and gaps, the oldest first."""
        self._sizes: dict[str, int] = {}
        self._walls_us: dict[str, int] = {}
        """A cache of each segment's last timestamp."""
        self._shipped: Sequence[tuple[int, int]] | None = None
        """Index ranges that the store has or will never accept; None until the shipper reports."""
        self._dropped: list[Finished] = []
        self.kept = AuditUsage()
        """Finished segments, gaps, and their bytes."""
        self.is_low_on_space = False
        """Whether free disk space was below the margin when it was last measured."""
        self._oldest: tuple[str, Oldest] | None = None

    def recover(self) -> None:
        """List the files, and complete a `fill` that a crash interrupted. Does not sync."""
        names = {name: parsed for name in self._disk.list() if (parsed := parse_name(name))}
        # Index by last entry to avoid a quadratic search: a year's retention is thousands of files.
        segments = {last: name for name, (_, last, suffix) in names.items() if suffix == "seg"}
        for name, (_, last, suffix) in names.items():
            if suffix == "gap" and last in segments:
                self._complete_fill(name, segments[last], names)
        self._files = sorted(name for name in self._disk.list() if parse_name(name) is not None)
        self._sizes = {name: self._disk.size(name) for name in self._files}
        self._count()

    def _complete_fill(self, name: str, segment: str, names: Container[str]) -> None:
        """Replace a marker that overlaps a fetched segment with one for the remaining gap."""
        rest = rest_of(name, segment)
        if rest is None:
            return
        first, last = rest
        if first <= last and gap_name(first, last) not in names:
            gap = decode_gap(self._disk.pread(name, 0, GAP_SIZE_MAX), file=name)
            header = decode_header(self._disk.pread(segment, 0, HEADER_SIZE), file=segment)
            self._write_gap(Gap(first, last, header.previous, gap.reason))
        # The new marker must be durable before the old one is removed.
        self._disk.fsync_dir()
        self._disk.unlink(name)

    @property
    def newest(self) -> str | None:
        """Return the name of the newest file."""
        return self._files[-1] if self._files else None

    def oldest(self) -> Oldest | None:
        """Return where the oldest readable segment begins; None if there is none."""
        for name in self._files:
            if self._oldest is not None and self._oldest[0] == name:
                return self._oldest[1]
            if name.endswith(".seg"):
                # `verify` and queries report the damage. It is no reason to stop serving locks.
                with suppress(AuditDamaged, FileNotFoundError):
                    header = decode_header(self._disk.pread(name, 0, HEADER_SIZE), file=name)
                    self._oldest = (name, Oldest(header.first, header.first_wall_us))
                    return self._oldest[1]
        return None

    def add(self, name: str, size: int) -> None:
        """Register a file that is complete and durable."""
        self._files.append(name)
        self._files.sort()
        self._sizes[name] = size
        self._count()

    def note_gap(self, gap: Gap) -> Finished:
        """Durably write a gap marker."""
        size = self._write_gap(gap)
        self._disk.fsync_dir()
        self.add(gap_name(gap.first, gap.last), size)
        return Finished(gap.first, gap.last, gap.digest, gap.reason)

    def _write_gap(self, gap: Gap) -> int:
        data = encode_gap(gap)
        self._write_temporary(data)
        self._disk.rename(TEMPORARY, gap_name(gap.first, gap.last))
        return len(data)

    def _write_temporary(self, data: bytes) -> None:
        self._disk.create(TEMPORARY)
        self._disk.pwrite(TEMPORARY, 0, data)
        self._disk.fdatasync(TEMPORARY)

    def fill(self, gap_first: int) -> Finished | None:
        """Install the fetched segment, already verified and durable, at the end of a gap.

        Return None, and delete it, if it is no longer wanted or does not fit. The old marker is
        removed last, so that `recover` can complete the operation after a crash.
        """
        disk = self._disk
        header = decode_header(disk.pread(FETCHED, 0, HEADER_SIZE), file=FETCHED)
        marker, size = gap_name(gap_first, header.last), disk.size(FETCHED)
        gap: Gap | None = None
        if (
            marker in self._sizes
            and not self.is_low_on_space
            and self._held(marker) + size <= self.keep.size
        ):
            gap = decode_gap(disk.pread(marker, 0, GAP_SIZE_MAX), file=marker)
        if gap is None or gap.digest != header.digest or header.first < gap.first:
            disk.unlink(FETCHED)
            return None
        name = segment_name(header.first, header.last)
        rest = Gap(gap.first, header.first - 1, header.previous, gap.reason)
        data = encode_gap(rest) if rest.first <= rest.last else b""
        try:
            # Write before any rename, so that running out of space changes nothing.
            self._write_temporary(data)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            disk.unlink(FETCHED)
            return None
        disk.rename(FETCHED, name)
        if data:
            disk.rename(TEMPORARY, gap_name(rest.first, rest.last))
        disk.fsync_dir()
        disk.unlink(marker)
        disk.fsync_dir()
        self._files.remove(marker)
        del self._sizes[marker]
        if data:
            self.add(gap_name(rest.first, rest.last), len(data))
        self.add(name, size)
        self._apply_limits()
        return Finished(header.first, header.last, header.digest)

    def _held(self, marker: str = "") -> int:
        """Return the bytes that cannot be deleted to make room for filling a gap.

        These are the files from the gap's marker or the first unshipped segment onwards.
        """
        held = self.kept.size
        for name in self._files:
            if name == marker or (self.keep.ships and not self._is_deletable(name)):
                break
            held -= self._sizes[name] if name.endswith(".seg") else 0
        return held

    # Retention

    def _count(self) -> None:
        gaps = sum(name.endswith(".gap") for name in self._files)
        size = sum(self._sizes.values())
        self.kept = AuditUsage(len(self._files) - gaps, gaps, size, self.kept.held)

    def ship(self, spans: Sequence[tuple[int, int]] | None) -> None:
        """Set the ranges that the store has (None if unknown), and apply the limits."""
        self._shipped = spans
        self._apply_limits()

    def at_limit(self, *, refuse: bool) -> None:
        """Set whether unshipped segments are protected from the size limit, and apply the limits."""
        self.keep = replace(self.keep, refuse=refuse)
        self._apply_limits()

    def _apply_limits(self) -> None:
        self.delete_old()
        self.kept = self.kept._replace(held=self._held())

    def take_dropped(self) -> list[Finished]:
        """Return the segments dropped since the last call."""
        dropped, self._dropped = self._dropped, []
        return dropped

    @property
    def has_unshipped(self) -> bool:
        """Return whether there is a segment that the store is not known to have."""
        return not all(map(self._is_deletable, self._files))

    @property
    def _size_max(self) -> int:
        """Return the size limit for a node that ships.

        It is raised until the store has been listed, or a node that starts at its limit would
        report shipped segments as lost. The allowance is bounded because the store may never be
        reachable.
        """
        size = self.keep.size
        return size + size // UNLISTED_DIVISOR if self._shipped is None else size

    def _is_deletable(self, name: str) -> bool:
        """Return whether deleting a file loses nothing: it is a shipped segment or a gap marker."""
        parsed = parse_name(name)
        assert parsed is not None
        first, last, suffix = parsed
        return suffix == "gap" or any(a <= first and last <= b for a, b in self._shipped or ())

    def delete_old(self) -> None:
        """Delete the oldest files beyond the limits, but never the newest.

        Age is measured in the log's timestamps, back from the newest segment.
        """
        old = self._old()
        if self.keep.ships:
            self._delete_shipped(old)
            return
        total = sum(self._sizes.values())
        while len(self._files) > 1 and (total > self.keep.size or self._files[0] in old):
            total -= self._delete_oldest()

    def _old(self) -> Container[str]:
        """Return the files beyond the age limit. A gap marker ages with the segment after it."""
        age_us, later_us = 0, None
        for place in reversed(range(len(self._files))):
            name = self._files[place]
            if name.endswith(".gap"):
                continue
            wall_us = self._wall_us_of(name)
            if later_us is not None:
                age_us += age_us_of((wall_us, later_us))
            if age_us > self.keep.age_us:
                return set(self._files[: place + 1])
            later_us = wall_us
        return ()

    def _delete_shipped(self, old: Container[str]) -> None:
        """Delete shipped segments beyond either limit, and drop unshipped ones only for size."""
        while (name := self._oldest_segment()) is not None:
            large = self.kept.size > self._size_max
            if (large or name in old) and self._is_deletable(name):
                self._delete_to(name)
            elif large and not self.keep.refuse:
                self._drop(name)
            else:
                break

    def _delete_to(self, name: str) -> None:
        """Delete a segment and all files before it."""
        while self._files[0] != name:
            self._delete_oldest()
        self._delete_oldest()

    def _oldest_segment(self) -> str | None:
        """Return the oldest segment that is not the newest file."""
        return next((name for name in self._files[:-1] if name.endswith(".seg")), None)

    def _drop(self, name: str, reason: str = DROPPED) -> None:
        """Replace a segment with a gap marker that keeps its digest."""
        header = decode_header(self._disk.pread(name, 0, HEADER_SIZE), file=name)
        marker = Gap(header.first, header.last, header.digest, reason)
        self._dropped.append(Finished(marker.first, marker.last, marker.digest, reason))
        try:
            # Write the marker first. If a crash leaves both files, recovery keeps the segment.
            size = self._write_gap(marker)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            self._delete_to(name)
            return
        self._disk.fsync_dir()
        self._disk.unlink(name)
        self._disk.fsync_dir()
        self._files.remove(name)
        del self._sizes[name]
        self._walls_us.pop(name, None)
        self.add(gap_name(marker.first, marker.last), size)
        first = self._files[: GAP_MARKERS_MAX + 1]
        if len(first) > GAP_MARKERS_MAX and all(file.endswith(".gap") for file in first):
            self._delete_oldest()

    def shrink_to(self, size: int, *, urgent: bool) -> None:
        """Delete the oldest deletable segments until at most `size` bytes are left.

        Only if `urgent` does that include the newest, or segments whose shipping status is unknown.
        """
        may_drop = not self.keep.refuse and (urgent or self._shipped is not None)
        while self.kept.size > size:
            name = next((name for name in self._files if name.endswith(".seg")), None)
            if name is None or (name == self.newest and not urgent):
                return
            if self.keep.ships and not self._is_deletable(name):
                if not may_drop:
                    return
                self._drop(name)
            elif name == self.newest:
                # The chain continues from the newest file's digest, so a marker must keep it.
                self._drop(name, DISK_FULL)
            else:
                self._delete_to(name)

    def free_space(self) -> bool:
        """Delete the oldest file after ENOSPC. Return False if none may be deleted."""
        if len(self._files) < 2:
            return False
        oldest = self._files[0]
        if not self.keep.ships or self._is_deletable(oldest):
            self._delete_oldest()
            return True
        if self.keep.refuse:
            return False
        header = decode_header(self._disk.pread(oldest, 0, HEADER_SIZE), file=oldest)
        # There is no space for a gap marker either.
        self._delete_oldest()
        self._dropped.append(Finished(header.first, header.last, header.digest, DROPPED))
        return True

    def _wall_us_of(self, name: str) -> int:
        known = self._walls_us.get(name)
        if known is None:
            header = decode_header(self._disk.pread(name, 0, HEADER_SIZE), file=name)
            known = self._walls_us[name] = header.last_wall_us
        return known

    def _delete_oldest(self) -> int:
        name = self._files.pop(0)
        self._disk.unlink(name)
        self._disk.fsync_dir()
        size = self._sizes.pop(name)
        self._walls_us.pop(name, None)
        self._count()
        return size


def age_us_of(walls_us: Sequence[int]) -> int:
    """Return the first segment's age relative to the last, given their end times in order."""
    return sum(min(later - earlier, STEP_US_MAX) for earlier, later in pairwise(walls_us))


def rest_of(marker: str, segment: str) -> tuple[int, int] | None:
    """Return the index range that remains of a gap whose end a segment has filled.

    The range is empty (first > last) if the gap is closed. Return None if the two file names are
    not such a pair.
    """
    of_gap, of_segment = parse_name(marker), parse_name(segment)
    if of_gap is None or of_segment is None or (of_gap[2], of_segment[2]) != ("gap", "seg"):
        return None
    if of_gap[1] != of_segment[1] or of_segment[0] < of_gap[0]:
        return None
    return of_gap[0], of_segment[0] - 1
