"""What has changed in a large table since its last snapshot began, so that the next one need hold nothing else.

It owns names and ids, and knows when a whole snapshot is the better one. It is no part of the state: it may name more
than has changed, never less. What it names was in the table or is in the log since, and that bounds it.
"""

from collections import defaultdict
from typing import TYPE_CHECKING, Any, NamedTuple

from raftlock.locks.versions import INCREMENTS_SINCE

if TYPE_CHECKING:
    from raftlock.locks.table import LockTable

LARGE_FROM = 20_000
"""Locks, waiters and sessions. A smaller table notes nothing, and is saved whole: that takes some ten milliseconds."""
INCREMENTS_PERCENT = 50
"""An increment may name so much of the table. A file may be so much larger than a whole snapshot: a start loads all of it."""
GROWTH_MAX = 4
"""What a whole snapshot would take is estimated from the last one, up to so many times its size."""


class Whole(NamedTuple):
    """A snapshot that is no increment."""

    size: int
    """Bytes of its chunks."""
    item_count: int


class Changes:
    """The resources and sessions that were about to change, by bucket: one large dict would stall when it grows."""

    def __init__(self, index: int) -> None:
        self.index = index
        """Of the snapshot that they are changes to."""
        self.whole = Whole(0, 0)
        """The one that its file begins with."""
        self.resources: defaultdict[int, dict[str, None]] = defaultdict(dict)
        """Not those that came into the nursery, where the next snapshot finds them: the hot path notes no name."""
        self.sessions: defaultdict[int, dict[int, None]] = defaultdict(dict)

    def parts(self) -> list[Any]:
        """Return the dicts that it is made of."""
        return [*self.resources.values(), *self.sessions.values()]


def new_changes(table: "LockTable") -> Changes | None:
    """Return no changes as of the table's index; None if the snapshot after the one of that index will be whole."""
    if table.version < INCREMENTS_SINCE or item_count(table) < LARGE_FROM:
        return None
    return Changes(table.applied_index)


def increment_pays(table: "LockTable", file_size: int) -> bool:
    """Return whether the changes are worth adding to the last snapshot, whose file has `file_size` bytes by now."""
    changes = table.changes
    if changes is None:
        return False
    count = item_count(table)
    # A table that only grows has nothing dead in its file, and one that was emptied little else.
    whole_size = changes.whole.size * min(count / max(changes.whole.item_count, 1), GROWTH_MAX)
    return sum(
        map(len, changes.parts())
    ) * 100 <= count * INCREMENTS_PERCENT and file_size * 100 <= whole_size * (
        100 + INCREMENTS_PERCENT
    )


def item_count(table: "LockTable") -> int:
    """Return how many locks, waiters and sessions there are."""
    return table.lock_count + table.waiter_count + table.session_count
