"""Reads and follows a node's audit directory, even while the node is running.

The node renames segments when it finishes them and deletes old ones, so any file may vanish.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from raftlock.audit.segments.format import (
    HEADER_SIZE,
    AuditDamaged,
    Header,
    Record,
    decode_block,
    decode_header,
    decode_pending,
    decode_records,
    open_name,
    parse_name,
)
from raftlock.audit.segments.paths import is_file
from raftlock.audit.segments.writer import PENDING


class Directory:
    """The files of an audit directory, as `verify` and `Follower` read them."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def list(self) -> list[str]:
        """Return the names of all files, sorted."""
        return sorted(entry.name for entry in self.path.iterdir() if is_file(entry))

    def read(self, name: str) -> bytes:
        """Return a file's bytes. Raise FileNotFoundError if it is gone."""
        return (self.path / name).read_bytes()

    def pread(self, name: str, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset`. Raise FileNotFoundError for a file that is gone."""
        with (self.path / name).open("rb") as file:
            file.seek(offset)
            return file.read(min(size, max(0, os.fstat(file.fileno()).st_size - offset)))

    def segments(self) -> Sequence[tuple[int, int, str]]:
        """Return (first, last, name) of the finished segments, the oldest first."""
        found = ((parse_name(name), name) for name in self.list())
        return [(p[0], p[1], name) for p, name in found if p is not None and p[2] == "seg"]

    def head(self, name: str) -> bytes:
        """Return a segment's encoded header."""
        with (self.path / name).open("rb") as file:
            return file.read(HEADER_SIZE)

    def header(self, name: str) -> Header:
        """Return a segment's header. Raise AuditDamaged or FileNotFoundError."""
        return decode_header(self.head(name), file=name)

    def size(self, name: str) -> int:
        """Return a file's size in bytes; 0 if it is gone."""
        try:
            return (self.path / name).stat().st_size
        except FileNotFoundError:
            return 0


def missing_text(first: int, last: int) -> str:
    """Describe a missing range. A `last` of 0 means that its end is unknown."""
    return f"the records {f'{first} to {last}' if last else f'from {first} on'} are missing"


class Follower:
    """Yields each record of a directory once, in order, like `tail -f`."""

    def __init__(self, directory: Directory, *, after: int = 0) -> None:
        """Start after the index `after`."""
        self._directory = directory
        self.position = after
        self.missing: list[tuple[int, int]] = []
        """Inclusive index ranges that were found missing. An end of 0 means open-ended."""
        self._next = after + 1 if after else 0
        """The expected index, or 0 to accept any first record, since older ones may have aged out.
        """
        self._open_at: tuple[str, int, int] = ("", HEADER_SIZE, 0)
        """The open segment's name, the offset of its next block, and the number of blocks read."""

    def poll(self, wanted: Callable[[Header], bool] = lambda _: True) -> Iterator[Record]:
        """Yield the new records. Raise AuditDamaged for a damaged finished segment.

        Finished segments whose header is not `wanted` are skipped.
        """
        for _, last, name in self._directory.segments():
            if last > self.position:
                yield from self._finished(name, wanted)
        yield from self._open_segment()

    def _finished(self, name: str, wanted: Callable[[Header], bool]) -> Iterator[Record]:
        try:
            header = self._directory.header(name)
            if not wanted(header):
                self._advance_to(header.last)
                return
            data = memoryview(self._directory.read(name))
        except FileNotFoundError:
            return
        blocks = header.blocks
        offset = HEADER_SIZE
        for _ in range(blocks):
            raw, after = decode_block(data, offset, file=name)
            yield from self._new(raw, name, offset)
            offset = after

    def _new(self, raw: bytes, name: str, offset: int) -> Iterator[Record]:
        for record in decode_records(raw, file=name, offset=offset):
            index = record.entry.index
            if index > self.position:
                if 0 < self._next < index:
                    self.missing.append((self._next, index - 1))
                self._advance_to(index)
                yield record

    def _advance_to(self, index: int) -> None:
        self.position, self._next = index, index + 1

    def _open_segment(self) -> Iterator[Record]:
        try:
            found = self._pending()
            names = [name for name in self._directory.list() if name.endswith(".open")]
            finished = max((last for _, last, _ in self._directory.segments()), default=0)
            if finished > self.position:
                # A segment was finished meanwhile, and must be read before the open one.
                return
            for name in names:
                yield from self._blocks(name)
        except FileNotFoundError:
            # The segment was renamed. The next poll finds it under its new name.
            return
        if found is None:
            self._mark_tail_missing()
            return
        segment, blocks, raw = found
        # The pending block was read before the full ones, so a concurrent write cannot have opened
        # a gap between them.
        self._next = self._next or segment
        yield from self._new(raw, PENDING, 0)
        name, _, read = self._open_at
        lacks = blocks > (read if name == open_name(segment) else 0)
        # A stale pending file from a finished segment says nothing about the open one.
        if not raw and lacks and segment > finished:
            self._mark_tail_missing()

    def _pending(self) -> tuple[int, int, bytes] | None:
        """Return the decoded pending file. A node that has just started has none."""
        try:
            return decode_pending(self._directory.read(PENDING))
        except FileNotFoundError:
            return 0, 0, b""

    def _mark_tail_missing(self) -> None:
        tail = (self.position + 1, 0)
        if tail not in self.missing:
            self.missing.append(tail)

    def _blocks(self, name: str) -> Iterator[Record]:
        known, offset, blocks = self._open_at
        if known != name:
            offset, blocks = HEADER_SIZE, 0
        data = self._directory.read(name)
        while offset < len(data):
            try:
                raw, after = decode_block(data, offset, file=name)
            except AuditDamaged:
                # The node is still writing this block.
                break
            yield from self._new(raw, name, offset)
            offset, blocks = after, blocks + 1
        self._open_at = (name, offset, blocks)
