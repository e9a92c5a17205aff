"""The oldest record of a source, so that a query can warn that earlier activity is not shown."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from raftlock.audit.segments.format import AuditDamaged
from raftlock.audit.segments.reader import Directory, Follower
from raftlock.audit.stores.manifest import RECORDS, parse_key
from raftlock.audit.stores.store import ObjectStore

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Beginning(NamedTuple):
    """A source's oldest record. Orders by index, then by the precision of its time."""

    entry_index: int
    within: timedelta
    """Uncertainty of `time`: a shipped object's key gives only the hour."""
    time: datetime

    def truncates(self, since: datetime | None) -> bool:
        """Return whether a query from `since` (None: all time) may reach back before this record."""
        return self.entry_index > 1 and self.is_after(since)

    def is_after(self, since: datetime | None) -> bool:
        """Return whether this record may be later than `since` (None: the beginning of time)."""
        return since is None or since < self.time + self.within


def beginning_at(index: int, wall_us: int) -> Beginning:
    """Return the beginning at a record whose exact time is known."""
    return Beginning(index, timedelta(), _EPOCH + timedelta(microseconds=wall_us))


def beginning_of_directory(directory: Directory) -> Beginning | None:
    """Return where a node's readable records begin; None if it has none."""
    for _, _, name in directory.segments():
        # Skip a deleted or damaged segment. Reading its records reports the problem.
        with suppress(AuditDamaged, FileNotFoundError):
            header = directory.header(name)
            return beginning_at(header.first, header.first_wall_us)
    record = next(Follower(directory).poll(), None)
    return None if record is None else beginning_at(record.entry.index, record.entry.wall_us)


def beginning_of_tier(tier: ObjectStore) -> Beginning | None:
    """Return where the shipped records begin; None if there are none.

    Uses only the listing, because the oldest object may be archived and unreadable.
    """
    first = next(filter(None, map(parse_key, tier.list(RECORDS))), None)
    if first is None:
        return None
    hour = datetime.fromisoformat(first.day).replace(hour=first.hour, tzinfo=UTC)
    return Beginning(first.first, timedelta(hours=1), hour)
