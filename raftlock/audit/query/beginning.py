"""Where the records of a source begin. An answer says nothing about the time before, and must not seem to."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from raftlock.audit.segments.format import AuditDamaged, decode_header
from raftlock.audit.segments.reader import Directory, Follower
from raftlock.audit.shipping.manifest import RECORDS, parse_key
from raftlock.audit.stores.store import Tier

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Beginning(NamedTuple):
    """The oldest record of a source. The least of several is the oldest, and of equally old ones the most exact."""

    entry_index: int
    within: timedelta
    """How much later than `time` it may be: of a shipped object only the hour is known without reading it."""
    time: datetime

    def cuts_off(self, since: datetime | None) -> bool:
        """Return whether records from `since` on (None: all) may have existed before this one."""
        return self.entry_index > 1 and (since is None or since < self.time + self.within)


def beginning_at(index: int, wall_us: int) -> Beginning:
    """Return the beginning at a record whose time is known."""
    return Beginning(index, timedelta(), _EPOCH + timedelta(microseconds=wall_us))


def beginning_of_directory(directory: Directory) -> Beginning | None:
    """Return where a node's readable records begin; None if it has none."""
    for _, _, name in directory.segments():
        # Deleted meanwhile, or damaged: whoever reads its records reports that.
        with suppress(AuditDamaged, FileNotFoundError):
            header = decode_header(directory.head(name), file=name)
            return beginning_at(header.first, header.first_wall_us)
    record = next(Follower(directory).poll(), None)
    return None if record is None else beginning_at(record.entry.index, record.entry.wall_us)


def beginning_of_tier(tier: Tier) -> Beginning | None:
    """Return where the shipped records begin; None if there are none. No object is read: the oldest may be frozen."""
    first = next(filter(None, map(parse_key, tier.list(RECORDS))), None)
    if first is None:
        return None
    hour = datetime.fromisoformat(first.day).replace(hour=first.hour, tzinfo=UTC)
    return Beginning(first.first, timedelta(hours=1), hour)
