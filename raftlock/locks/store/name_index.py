"""The indexes that lists use. They are not part of the replicated state.

Most tables are never listed, and a permanent index would slow every acquire. So a list starts one,
the event loop builds it in slices, and it is dropped once it has long been unused. Apply only notes
the new names.
"""

from itertools import islice
from typing import Any

from raftlock.locks.store.grants import Grants
from raftlock.locks.store.index import Index
from raftlock_wire.messages import ListBy

SCOPED_MAX = 4
"""Indexes of one prefix each, and of one owner each. Such an index takes a scan of the table, a fraction of what one of all
locks does. When lists ask for more scopes than this, an index of all locks pays, and is built beside them."""
DELTA_MAX = 100_000
"""New names that are not indexed yet. Beyond this the indexes are dropped, and built anew when a list asks."""
LIST_MERGE_MAX = 5_000
"""Names that a list may find missing in an index and add at once."""
SLICE_ADDED = 2_500
"""New names that a turn indexes, and entries that it checks or frees: more than it grants under full load."""
SLICE_BUILT = 2_500
"""Steps of a build that one turn takes: a few milliseconds."""


class NameIndex:
    """The indexes that lists have asked for, and the names that they have yet to take."""

    def __init__(self, grants: Grants) -> None:
        self._grants = grants
        self.delta: dict[str, None] = {}
        """Names granted since the last merge. None are noted while there is no index."""
        self._indexes: list[Index] = []
        """The oldest first."""
        self._dropped: list[list[str]] = []
        """Leaves of dropped indexes that are not freed yet."""
        self._slice_count = 0

    def parts(self) -> list[Any]:
        """Return the containers that it is made of."""
        leaves = [leaf for index in self._indexes for leaf in index.leaves.values()]
        return [self.delta, *self._dropped, *leaves]

    def bound(self) -> None:
        """Drop the indexes if too many names wait for a merge."""
        if len(self.delta) > DELTA_MAX:
            for index in list(self._indexes):
                self._drop(index)

    def _drop(self, index: Index) -> None:
        self._indexes.remove(index)
        self._dropped += index.leaves.values()
        if not self._indexes:
            self.delta.clear()
            self._grants.new_names = None

    def ready(self, by: int, what: str) -> Index | None:
        """Return an index for a list, up to date; None if that takes too long for one turn, and `maintain` continues it."""
        index = self._choose(by, what)
        index.kept_for = self._grants.name_count + 2 * DELTA_MAX
        unread = self._grants.name_count * index.buckets_left // len(self._grants.buckets)
        if len(self.delta) + unread > LIST_MERGE_MAX:
            return None
        index.build(4 * LIST_MERGE_MAX)
        self._merge(LIST_MERGE_MAX)
        return index if index.is_built else None

    def _choose(self, by: int, what: str) -> Index:
        """Return the index that answers a list soonest, which may be a new one."""
        for index in self._indexes:
            if index.is_built and index.covers(by, what):
                return index
        if self._grants.name_count <= LIST_MERGE_MAX or (by == ListBy.PREFIX and not what):
            return self._index(by, None)
        scoped = [index for index in self._indexes if index.by == by and index.scope is not None]
        if len(scoped) >= SCOPED_MAX and all(index.scope != what for index in scoped):
            whole = self._index(by, None)
            oldest = next((index for index in scoped if index.is_built), None)
            if oldest is None:
                return whole
            self._drop(oldest)
        return self._index(by, what)

    def _index(self, by: int, scope: str | None) -> Index:
        """Return the index of a scope, and start it if there is none."""
        for index in self._indexes:
            if (index.by, index.scope) == (by, scope):
                return index
        index = Index(self._grants, by, scope)
        index.kept_for = self._grants.name_count + 2 * DELTA_MAX
        self._indexes.append(index)
        self._grants.new_names = self.delta
        return index

    @property
    def wants_turn(self) -> bool:
        """Return whether a list waits for `maintain`."""
        is_building = any(not index.is_built for index in self._indexes)
        return is_building or len(self.delta) > LIST_MERGE_MAX

    def maintain(self) -> None:
        """Do a slice of freeing, merging, and building or compacting."""
        freed = 0
        while self._dropped and freed < SLICE_ADDED:
            freed += 1 + len(self._dropped.pop())
        if not self._indexes:
            return
        merged = self._merge(SLICE_ADDED)
        # The indexes take turns, so that several do not make a slice longer.
        self._slice_count += 1
        if building := [index for index in self._indexes if not index.is_built]:
            building[self._slice_count % len(building)].build(SLICE_BUILT)
        self._indexes[self._slice_count % len(self._indexes)].compact(SLICE_ADDED)
        whole = {index.by for index in self._indexes if index.scope is None and index.is_built}
        for index in list(self._indexes):
            index.kept_for -= merged
            if index.kept_for <= 0 or (index.scope is not None and index.by in whole):
                self._drop(index)

    def _merge(self, steps: int) -> int:
        """Add up to `steps` names of the delta to each index. Return how many were taken."""
        if not self.delta:
            return 0
        taken = list(islice(self.delta, steps))
        for name in taken:
            del self.delta[name]
        stored = self._grants.stored(taken)
        for index in self._indexes:
            index.add(taken, stored)
        return len(taken)
