"""Records of a log that was really applied, and audit directories on simulated disks."""

import random
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from raftlock.audit import AuditLog, CutRule, Recorded, RetentionPolicy, encode_results
from raftlock.audit.segments.format import HEADER_SIZE, parse_name
from raftlock.audit.segments.reader import Directory
from raftlock.audit.segments.verify import Report, verify
from raftlock.locks import LockTable
from raftlock.locks.versions import SHORT_WAITS_SINCE
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, Term
from raftlock_wire.own import pack_own
from tests.model.logs import random_log
from tests.verification.checks.audit import SimSource
from tests.verification.disks.simulated import SimDisk

CLUSTER = "0123456789abcdef0123456789abcdef"
RULE = CutRule(block_size=700, segment_size=3_000, span_us=150_000)
"""Small: a log of 300 entries makes some twenty segments, cut by size and by time."""


@cache
def records(seed: int = 1, length: int = 300) -> list[Recorded]:
    """Return a random log's entries with their results."""
    table = LockTable()
    # All its waits are short, and would otherwise leave no offers.
    table.set_version(SHORT_WAITS_SINCE - 1)
    found: list[Recorded] = []
    for index, stamp_us, wall_us, groups in random_log(seed, length, sizes=False):
        applied = table.apply(index, stamp_us, wall_us, groups)
        entry = Entry(Index(index), Term(1), EntryKind.BATCH, stamp_us, wall_us, pack_own(groups))
        results = encode_results(applied)
        commands = sum(map(len, applied.answers))
        found.append(Recorded(entry, results, commands, table.version))
    return found


def sim_disk(seed: int = 0, *, capacity: int | None = None) -> SimDisk:
    """Return an empty disk."""
    return SimDisk(rng=random.Random(seed), capacity=capacity)


def audit_on(
    disk: SimDisk,
    *,
    snapshot_index: int = 0,
    state: bytes | None = None,
    keep: RetentionPolicy | None = None,
) -> AuditLog:
    """Open a directory, as a node does at its start."""
    log = AuditLog(disk, cluster_id=CLUSTER, rule=RULE, keep=keep)
    log.recover(snapshot_index=snapshot_index, state=state)
    return log


def finished_files(disk: SimDisk) -> dict[str, bytes]:
    """Return the finished segments of a directory."""
    source = SimSource(disk)
    return {name: source.read(name) for name in source.list() if parse_name(name) is not None}


@cache
def twin_files(seed: int = 1, length: int = 300) -> dict[str, bytes]:
    """Return the segments of a node that nothing happened to."""
    disk = sim_disk()
    audit_on(disk).append(records(seed, length))
    return finished_files(disk)


def report_of(disk: SimDisk) -> Report:
    """Verify a directory."""
    return verify(SimSource(disk))


def problems(report: Report) -> Sequence[tuple[str, int]]:
    """Return (file, offset) of what is damaged."""
    return [(damage.file, damage.offset) for damage in report.damages]


class Busy(Directory):
    """The directory of a node that records `step` more entries between any two looks at it, and shows them now and then."""

    def __init__(self, length: int, step: int) -> None:
        super().__init__(Path())
        disk = sim_disk()
        self._source, self._log = SimSource(disk), audit_on(disk)
        self._length, self._step, self._looks = length, step, 0
        self._log.append(records()[:length])
        self._log.publish_pending()

    def _go_on(self) -> None:
        length, self._length = self._length, self._length + self._step
        self._log.append(records()[length : self._length])
        self._looks += 1
        if self._looks % 4 == 0:
            self._log.publish_pending()

    def list(self) -> list[str]:
        """See Source."""
        self._go_on()
        return self._source.list()

    def read(self, name: str) -> bytes:
        """See Source."""
        self._go_on()
        return self._source.read(name)

    def head(self, name: str) -> bytes:
        """See Directory."""
        return self.read(name)[:HEADER_SIZE]
