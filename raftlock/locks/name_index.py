"""Indexes of the locks by name and by owner, for lists. They are not part of the replicated state.

Most tables are never listed, and an index that was always kept would slow every acquire. So the first list starts one, the
event loop builds it in slices, and it is dropped when no list has used it for long. Apply only notes new names in `delta`.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import compress, islice
from typing import TYPE_CHECKING, Any

from raftlock.locks.packing import Stored, owners_of
from raftlock_wire.messages import ListBy

if TYPE_CHECKING:
    from raftlock.locks.table import LockTable

LEAF_MIN, LEAF_MAX = 16, 1_024
"""Names in a leaf at which it is split: at the start of a build, and from its end on."""
DELTA_MAX = 100_000
"""New names that are not indexed yet. Beyond this the indexes are dropped, and built anew when a list asks."""
LIST_MERGE_MAX = 5_000
"""Names that a list may find missing in an index and add at once."""
SLICE_ADDED = 2_500
"""New names that a turn indexes, and entries that it checks or frees: more than it grants under full load."""
SLICE_BUILT = 2_500
"""Steps of a build that one turn takes: a few milliseconds."""


def owner_prefix(owner: str) -> str:
    """Return what precedes the name in the keys of an owner's locks. The length keeps "a" apart from "ab"."""
    return chr(len(owner)) + owner


class Index:
    """Names in leaves that partition the range of their keys, like the lowest level of a B-tree.

    A leaf is sorted, and rid of locks that have ended, only when it is read or full. So adding a name is one search of the
    bounds, a release costs nothing, and an entry is just a reference to the name that the table holds anyway.
    """

    def __init__(self, by: int, *, bucket_count: int) -> None:
        self._by_owner = by == ListBy.OWNER
        self._bounds: list[str] = []
        """The lowest key of each leaf but the first."""
        self.leaves: list[list[str]] = [[]]
        self._count = 0
        """Entries, including stale ones and duplicates."""
        self._cleaned = 0
        """The leaf that `compact` cleans next."""
        self.buckets_left = bucket_count
        """How many buckets, the last ones of the table, are not read yet."""
        self._unread: list[tuple[str, str]] = []
        """(key, name) of the last bucket that was read, as far as they are in no leaf yet."""
        self.kept_for = 0
        """New names after which it is dropped, unless a list uses it again."""

    def _keys(self, names: Sequence[str], grants: Sequence[Stored]) -> Sequence[str]:
        if not self._by_owner:
            return names
        return [owner_prefix(o) + name for o, name in zip(owners_of(grants), names, strict=True)]

    @property
    def is_built(self) -> bool:
        """Return whether it has taken all buckets."""
        return not (self.buckets_left or self._unread)

    def add(self, table: LockTable, names: Sequence[str], grants: Sequence[Stored]) -> None:
        """Add locks that were granted since the build began."""
        for key, name in zip(self._keys(names, grants), names, strict=True):
            self._insert(table, key, name, LEAF_MAX)

    def build(self, table: LockTable, steps: int) -> None:
        """Go on with the buckets, for about `steps` names that are inserted or sorted."""
        total, unread = table.bucket_count, self._unread
        while steps > 0 and not self.is_built:
            if not unread:
                if bucket := table.buckets[total - self.buckets_left]:
                    names = list(bucket)
                    unread += zip(self._keys(names, list(bucket.values())), names, strict=True)
                self.buckets_left -= 1
            # Buckets are random samples of the table. Leaves that split while they are small thus have nearly their final
            # bounds, and most names are never sorted during the build.
            leaf_max = max(LEAF_MIN, LEAF_MAX * (total - self.buckets_left) // total)
            while unread and steps > 0:
                key, name = unread.pop()
                steps -= self._insert(table, key, name, leaf_max)

    def _insert(self, table: LockTable, key: str, name: str, leaf_max: int) -> int:
        """Put a name into its leaf, and split that if it outgrows `leaf_max`. Return how many entries that touched."""
        at = bisect_right(self._bounds, key)
        leaf = self.leaves[at]
        leaf.append(name)
        self._count += 1
        if len(leaf) <= leaf_max:
            return 1
        keys = self._clean(table, at)
        if len(keys) > leaf_max // 2:
            half, names = len(keys) // 2, self.leaves[at]
            self._bounds.insert(at, keys[half])
            self.leaves[at : at + 1] = names[:half], names[half:]
        return len(leaf)

    def _clean(self, table: LockTable, at: int) -> list[str]:
        """Sort a leaf and drop its stale entries. Return its keys; a leaf without any is removed, unless it is the only one."""
        bounds, leaf = self._bounds, self.leaves[at]
        stored = table.stored_all(leaf)
        names = list(compress(leaf, stored))
        by_key = dict(zip(self._keys(names, list(filter(None, stored))), names, strict=True))
        keys = sorted(by_key)
        # A name that another owner has acquired since belongs to another leaf.
        if at < len(bounds):
            del keys[bisect_left(keys, bounds[at]) :]
        if at:
            del keys[: bisect_left(keys, bounds[at - 1])]
        self._count -= len(leaf) - len(keys)
        self.leaves[at] = list(map(by_key.__getitem__, keys))
        if not keys and bounds:
            del self.leaves[at], bounds[max(0, at - 1)]
        return keys

    def compact(self, table: LockTable) -> None:
        """Clean a slice of the leaves if most entries are stale: they keep their names alive."""
        steps = SLICE_ADDED
        while steps > 0 and self._count > 2 * table.lock_count:
            at = self._cleaned % len(self.leaves)
            steps -= 1 + len(self.leaves[at])
            self._cleaned = at + bool(self._clean(table, at))

    def keys_from(self, table: LockTable, start: str, *, steps: int) -> Iterator[str | None]:
        """Yield the keys from `start` on, in order, and None instead of the rest once about `steps` entries were read."""
        while steps > 0:
            at = bisect_right(self._bounds, start)
            following = self._bounds[at] if at < len(self._bounds) else None
            steps -= 1 + len(self.leaves[at])
            yield from [key for key in self._clean(table, at) if key >= start]
            if following is None:
                return
            start = following
        yield None


class NameIndex:
    """The indexes that lists have asked for, and the names that they have yet to take."""

    def __init__(self) -> None:
        self.delta: dict[str, None] = {}
        """Names granted since the last merge. None are noted while there is no index."""
        self._indexes: dict[int, Index] = {}
        self._dropped: list[list[str]] = []
        """Leaves of dropped indexes that are not freed yet."""

    @property
    def exists(self) -> bool:
        """Return whether there is an index that must hear of new names."""
        return bool(self._indexes)

    def parts(self) -> list[Any]:
        """Return the containers that it is made of."""
        leaves = [leaf for index in self._indexes.values() for leaf in index.leaves]
        return [self.delta, *self._dropped, *leaves]

    def touch(self, name: str) -> None:
        """Note that a name was granted."""
        if self._indexes:
            self.delta[name] = None

    def bound(self) -> None:
        """Drop the indexes if too many names wait for a merge."""
        if len(self.delta) > DELTA_MAX:
            for by in list(self._indexes):
                self._drop(by)

    def _drop(self, by: int) -> None:
        self._dropped += self._indexes.pop(by).leaves
        if not self._indexes:
            self.delta.clear()

    def ready(self, table: LockTable, by: int) -> Index | None:
        """Return the index for a list, up to date; None if that takes too long for one turn, and `go_on` continues it."""
        index = self._indexes.get(by)
        if index is None:
            index = self._indexes[by] = Index(by, bucket_count=table.bucket_count)
            self.delta.update(dict.fromkeys(table.nursery))
        index.kept_for = table.lock_count + 2 * DELTA_MAX
        in_buckets = table.lock_count - len(table.nursery)
        if len(self.delta) + in_buckets * index.buckets_left // table.bucket_count > LIST_MERGE_MAX:
            return None
        index.build(table, 4 * LIST_MERGE_MAX)
        self._merge(table, LIST_MERGE_MAX)
        return index if index.is_built else None

    @property
    def wants_turn(self) -> bool:
        """Return whether a list waits for `go_on`."""
        is_building = any(not index.is_built for index in self._indexes.values())
        return is_building or len(self.delta) > LIST_MERGE_MAX

    def go_on(self, table: LockTable) -> None:
        """Do a slice of building, merging, compacting and freeing."""
        freed = 0
        while self._dropped and freed < SLICE_ADDED:
            freed += 1 + len(self._dropped.pop())
        merged = self._merge(table, SLICE_ADDED)
        for by, index in list(self._indexes.items()):
            index.build(table, SLICE_BUILT)
            index.compact(table)
            index.kept_for -= merged
            if index.kept_for <= 0:
                self._drop(by)

    def _merge(self, table: LockTable, steps: int) -> int:
        """Add up to `steps` names of the delta to each index. Return how many were taken."""
        if not self.delta:
            return 0
        taken = list(islice(self.delta, steps))
        for name in taken:
            del self.delta[name]
        stored = table.stored_all(taken)
        names, grants = list(compress(taken, stored)), list(filter(None, stored))
        for index in self._indexes.values():
            index.add(table, names, grants)
        return len(taken)
