"""What has changed in a large table since its last snapshot began, so that the next one need hold nothing else.

It owns names and ids, and knows when a whole snapshot is the better one. It is no part of the state: it may name more
than has changed, never less. What it names was in the table or is in the log since, and that bounds it.
"""

from collections import defaultdict
from typing import TYPE_CHECKING, Any

from raftlock.locks.versions import INCREMENTS_SINCE

if TYPE_CHECKING:
    from raftlock.locks.table import LockTable

LARGE_FROM = 20_000
"""Locks, waiters and sessions. A smaller table notes nothing, and is saved whole: that takes some ten milliseconds."""
INCREMENTS_PERCENT = 50
"""Increments may add so much to a whole snapshot's bytes, and name so much of the table: a start loads all of them."""


class Changes:
    """The resources and sessions that were about to change, by bucket: one large dict would stall when it grows."""

    def __init__(self, *, index: int, whole_size: int, saved_count: int) -> None:
        self.index = index
        """Of the snapshot that they are changes to."""
        self.whole_size = whole_size
        """Bytes of that snapshot's chunks, without its increments."""
        self.saved_count = saved_count
        """Resources and sessions in its increments."""
        self.resources: defaultdict[int, dict[str, None]] = defaultdict(dict)
        """Not those that came into the nursery, where the next snapshot finds them: the hot path notes no name."""
        self.sessions: defaultdict[int, dict[int, None]] = defaultdict(dict)

    def parts(self) -> list[Any]:
        """Return the dicts that it is made of."""
        return [*self.resources.values(), *self.sessions.values()]


def note_changes(table: "LockTable", *, whole_size: int = 0, saved_count: int = 0) -> None:
    """Begin anew at the table's index, if the snapshot after the one of that index may be an increment."""
    table.changes = None
    if table.version >= INCREMENTS_SINCE and _items(table) >= LARGE_FROM:
        table.changes = Changes(
            index=table.applied_index, whole_size=whole_size, saved_count=saved_count
        )


def increment_pays(table: "LockTable", file_size: int) -> bool:
    """Return whether the changes are worth adding to the last snapshot, whose file has `file_size` bytes by now."""
    changes = table.changes
    if changes is None:
        return False
    # By count too: the end of a lock adds few bytes, and an emptied table would keep its large file.
    count = changes.saved_count + sum(map(len, changes.parts()))
    added_size = file_size - changes.whole_size
    return (
        count * 100 <= _items(table) * INCREMENTS_PERCENT
        and added_size * 100 <= changes.whole_size * INCREMENTS_PERCENT
    )


def _items(table: "LockTable") -> int:
    return table.lock_count + table.waiter_count + table.session_count
