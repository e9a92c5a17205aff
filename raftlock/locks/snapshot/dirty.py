"""What has changed in a large table since its last snapshot began, so that the next one need hold nothing else.

It owns names and ids, and knows when a whole snapshot is the better one. It is no part of the state: it may name more
than has changed, never less. What it names was in the table or is in the log since, and that bounds it.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

import lz4.block

from raftlock.locks.versions import INCREMENTS_SINCE
from raftlock_wire.codec import unpack_own
from raftlock_wire.own import pack_own

if TYPE_CHECKING:
    from raftlock.locks.state_machine import LockTable

LARGE_FROM = 20_000
"""Locks, waiters and sessions. A smaller table notes nothing, and is saved whole: that takes some ten milliseconds."""
INCREMENTS_PERCENT = 50
"""An increment may name so much of the table. A file may be so much larger than a whole snapshot: a start loads all of it."""
PAGE_NAMES = 2_048
"""Names that are encoded together, and later make one chunk."""
MANY = 64
"""Names that are worth a page."""
GROWTH_MAX = 4
"""What a whole snapshot would take is estimated from the last one, up to so many times its size."""


class Whole(NamedTuple):
    """A snapshot that is no increment."""

    size: int
    """Bytes of its chunks."""
    item_count: int


class Changes:
    """The resources and sessions that were about to change."""

    def __init__(self, index: int) -> None:
        self.index = index
        """Of the snapshot that they are changes to."""
        self.whole = Whole(0, 0)
        """The one that its file begins with."""
        self.sessions: defaultdict[int, dict[int, None]] = defaultdict(dict)
        """By bucket."""
        # A journal, in which a name may stand on several pages. A set of them all is in no cache: it took a quarter of a
        # follower's time in a mass expiry, and kept each name's object alive.
        self._page: dict[str, None] = {}
        self._pages: list[bytes] = []
        """Compressed: millions of names may change while a whole snapshot is saved, and they have much in common."""
        self._paged_count = 0

    @property
    def count(self) -> int:
        """Return how many records an increment would have, about."""
        names = self._paged_count + len(self._page)
        return names + sum(map(len, self.sessions.values()))

    def note(self, resource: str) -> None:
        """Note a resource. One that comes into the nursery needs no note: the next snapshot finds it there."""
        self._page[resource] = None
        if len(self._page) >= PAGE_NAMES:
            self._add_page(list(self._page))
            self._page.clear()

    def note_all(self, resources: list[str]) -> None:
        """Note resources. Where they are many they get pages of their own."""
        if len(resources) < MANY:
            for resource in resources:
                self.note(resource)
            return
        for start in range(0, len(resources), PAGE_NAMES):
            self._add_page(resources[start : start + PAGE_NAMES])

    def _add_page(self, resources: list[str]) -> None:
        self._pages.append(lz4.block.compress(pack_own(resources)))
        self._paged_count += len(resources)

    def pages(self) -> Iterator[tuple[str, ...]]:
        """Yield the resources, a page at a time."""
        for page in self._pages:
            yield unpack_own(lz4.block.decompress(page))
        if self._page:
            yield tuple(self._page)


def new_changes(table: LockTable) -> Changes | None:
    """Return no changes as of the table's index; None if the snapshot after the one of that index will be whole."""
    if table.version < INCREMENTS_SINCE or item_count(table) < LARGE_FROM:
        return None
    return Changes(table.applied_index)


def increment_pays(table: LockTable, file_size: int) -> bool:
    """Return whether the changes are worth adding to the last snapshot, whose file has `file_size` bytes by now."""
    changes = table.changes
    if changes is None:
        return False
    count = item_count(table)
    # A table that only grows has nothing dead in its file, and one that was emptied little else.
    whole_size = changes.whole.size * min(count / max(changes.whole.item_count, 1), GROWTH_MAX)
    share = INCREMENTS_PERCENT / 100
    return changes.count <= count * share and file_size <= whole_size * (1 + share)


def item_count(table: LockTable) -> int:
    """Return how many locks, waiters and sessions there are."""
    return table.lock_count + table.waiter_count + table.session_count
