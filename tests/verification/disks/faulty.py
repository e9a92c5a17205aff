"""The disk of a simulated node: `SimDisk`, plus checks and faults that know a node's files."""

import random
from contextlib import suppress

from raftlock.storage import Damaged, deferred_delete
from raftlock.storage.metadata import MARK_OFFSET, VOTES
from raftlock.storage.records import (
    RECORD_HEADER_SIZE,
    SEAL,
    SEGMENT_HEADER_SIZE,
    decode_record_header,
)
from raftlock.storage.snapshots import read_meta
from tests.verification.disks.simulated import SimDisk

LOG_PREFIX = "wal-"


class FaultyDisk(SimDisk):
    """The disk of a simulated node."""

    def __init__(self, *, rng: random.Random) -> None:
        super().__init__(rng=rng)
        self.slow = 1.0
        """The factor by which every operation is slowed."""

    def kill(self) -> None:
        """Kill only the process. The page cache survives, but is still not durable."""
        self.end_process()

    # Durability checks

    def durable_vote(self) -> list[bytes]:
        """Return the durable contents of both vote files."""
        found = [self._durable_names.get(name) for name in VOTES]
        return [bytes(file.durable) for file in found if file is not None]

    def unsynced(self) -> list[str]:
        """Return the log and vote files that have unsynced writes or no durable directory entry.

        The log mark in the first vote file is exempt: its commit index is written without a sync.
        """
        return [
            name
            for name, file in self._files.items()
            if (name.startswith(LOG_PREFIX) or name in VOTES)
            and (
                any((name, offset) != (VOTES[0], MARK_OFFSET) for offset, _ in file.unsynced)
                or self._durable_names.get(name) is not file
            )
        ]

    # Bit rot

    def rot(self, pick: float) -> str:
        """Flip a bit at rest that startup must detect.

        Return its location, or "" if there is none.

        Bytes after the last seal are excluded: damage there is indistinguishable from a torn write.
        """
        places = self._detectable_ranges()
        total = sum(size for _, _, size in places)
        at = int(pick * total)
        for name, start, size in places:
            if at < size:
                self.flip_bit(name, start + at, at % 8)
                return f"{name} at {start + at}"
            at -= size
        return ""

    def _detectable_ranges(self) -> list[tuple[str, int, int]]:
        """Return the (file, offset, size) ranges of the log up to its last seal, and of the newest snapshot."""
        found: list[tuple[str, int, int]] = []
        names = [
            n
            for n in self.list()
            if n.startswith(LOG_PREFIX) and not n.endswith(deferred_delete.SUFFIX)
        ]
        for name in names:
            sealed = self._sealed_size(name)
            if sealed:
                found.append((name, 0, sealed))
        snapshots = [name for name in self.list() if name.endswith(".snap")]
        for name in snapshots[-1:]:
            # Exclude an uncommitted increment, which startup truncates, and a file that is already
            # corrupt.
            with suppress(Damaged):
                found.append((name, 0, read_meta(self, name).size))
        return found

    def _sealed_size(self, name: str) -> int:
        data = self.pread(name, 0, self.size(name))
        offset, sealed = SEGMENT_HEADER_SIZE, 0
        while True:
            header = decode_record_header(data[offset : offset + RECORD_HEADER_SIZE])
            if header is None:
                return sealed
            if header.kind == SEAL:
                sealed = offset
            offset += RECORD_HEADER_SIZE + header.size
