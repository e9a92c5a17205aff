"""Finds the audit directories in a data directory, and what their segments' headers say."""

from contextlib import suppress
from datetime import datetime
from pathlib import Path

from raftlock.audit import AUDIT_DIRECTORY, AuditDamaged
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.segments.paths import is_directory
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog, read_label
from raftlock.audit.sources.errors import SourceError


def audit_directories(data: Path) -> dict[ShardLog | None, Directory]:
    """Return the audit directory in `data`, or the first of each shard under it. Raise SourceError."""
    found: dict[ShardLog | None, Directory] = {}
    for node in (data, *sorted(data.glob("node-*")), *sorted(data.glob("shard-*/node-*"))):
        if is_directory(path := node / AUDIT_DIRECTORY):
            try:
                found.setdefault(read_label(path), Directory(path))
            except AuditDamaged as error:
                raise SourceError(f"{path}: {error}") from error
            if node == data or None in found:
                break
    # A node that lags may not have noted its set yet.
    joined = {log.shard for log in found if log and log.set_id}
    logs = [log for log in found if log is None or log.set_id or log.shard not in joined]
    return {log: found[log] for log in sorted(logs, key=lambda log: log[2:] if log else ())}


def cluster_id_of(directory: Directory) -> str | None:
    """Return a directory's cluster ID, or None if it has no readable finished segment."""
    for *_, name in reversed(directory.segments()):
        # An unreadable segment is reported when its records are needed.
        with suppress(AuditDamaged, FileNotFoundError):
            return directory.header(name).cluster_id
    return None


def last_before(directory: Directory, moment: datetime) -> int:
    """Return the last index of the finished segments that end before `moment`, or 0.

    The newest is never skipped, since the open segment is checked against it. Damaged headers are
    ignored here, and reported by `verify` if they are in range.
    """
    row_filter = RowFilter(since=moment)
    for _, last, name in reversed(directory.segments()[:-1]):
        with suppress(AuditDamaged, FileNotFoundError):
            if not row_filter.may_match_segment(directory.header(name)):
                return last
    return 0
