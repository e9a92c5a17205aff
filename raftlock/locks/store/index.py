"""An ordered index of locks, by name, which is built in slices.

The owner or the principal may come before the name. Such an index has only plain grants, since a shared
name may have any number of holders.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import compress

from sortedcontainers import SortedDict

from raftlock.locks.store.encoding import Stored, may_be_owned, owners_of, principals_of
from raftlock.locks.store.grants import Grants
from raftlock_wire.messages import ListBy

LEAF_MIN, LEAF_MAX = 16, 1_024
"""Names in a leaf at which it is split: at the start of a build, and from its end on."""
SCANNED_A_STEP = 2
"""Names that are compared with a scope in about the time that it takes to insert one."""


def owner_prefix(owner: str) -> str:
    """Return what precedes the name in the keys of an owner's locks. The length keeps "a" apart from "ab"."""
    return chr(len(owner)) + owner


class Index:
    """Names in leaves that partition the range of their keys, like the lowest level of a B-tree.

    A leaf is sorted and cleared of ended locks only when it is read or full. Adding a name is
    therefore one search, a release costs nothing, and an entry is one reference to the name.
    """

    def __init__(self, grants: Grants, by: int, scope: str | None) -> None:
        """`scope`: the one prefix, owner or principal whose locks it takes; None for all locks."""
        self._grants = grants
        self.by, self.scope = by, scope
        self.leaves: SortedDict = SortedDict({"": []})
        """By the lowest key that each may hold."""
        self._count = 0
        """Entries, including stale ones and duplicates."""
        self._compacted = ""
        """The key at which `compact` goes on."""
        self.buckets_left = len(grants.buckets)
        """How many buckets, the last ones of the table, are not read yet."""
        self._unread: list[tuple[str, str]] = []
        """(key, name) of the last bucket that was read, as far as they are in no leaf yet."""
        self.kept_for = 0
        """New names after which it is dropped, unless a list uses it again."""

    @property
    def is_built(self) -> bool:
        """Return whether it has taken all buckets."""
        return not (self.buckets_left or self._unread)

    def covers(self, by: int, what: str) -> bool:
        """Return whether it takes every lock with this prefix, or of this owner."""
        if by != self.by or self.scope is None:
            return by == self.by
        return what.startswith(self.scope) if by == ListBy.PREFIX else what == self.scope

    def _entries(self, names: list[str], grants: Sequence[Stored]) -> list[tuple[str, str]]:
        """Return (key, name) of those of these locks that are in the scope."""
        scope = self.scope
        if self.by == ListBy.PREFIX:
            return [(name, name) for name in names if not scope or name.startswith(scope)]
        if scope is not None:
            # A search of the bytes is several times as fast as decoding them.
            wanted = may_be_owned(grants, scope)
            names, grants = list(compress(names, wanted)), list(compress(grants, wanted))
        holders = owners_of(grants) if self.by == ListBy.OWNER else principals_of(grants)
        return [
            (owner_prefix(owner) + name, name)
            for owner, name in zip(holders, names, strict=True)
            if scope is None or owner == scope
        ]

    def _held_entries(
        self, names: list[str], stored: Sequence[Stored | None]
    ) -> list[tuple[str, str]]:
        """Return the same for names that may be free by now, given their plain grants."""
        entries = self._entries(list(compress(names, stored)), list(filter(None, stored)))
        if self.by == ListBy.PREFIX and self._grants.claimed.count:
            entries += self._entries(list(filter(self._grants.claimed.holders, names)), ())
        return entries

    def add(self, names: list[str], stored: Sequence[Stored | None]) -> None:
        """Add names that were granted since the build began, given their plain grants."""
        for key, name in self._held_entries(names, stored):
            self._insert(key, name, LEAF_MAX)

    def build(self, steps: int) -> None:
        """Go on with the buckets, for about `steps` names that are inserted or sorted."""
        total = len(self._grants.buckets)
        while steps > 0 and not self.is_built:
            if not self._unread:
                steps -= self._read_bucket(total - self.buckets_left)
                self.buckets_left -= 1
            # Buckets are random samples of the table. Leaves that split while they are small thus have nearly their final
            # bounds, and most names are never sorted during the build.
            leaf_max = max(LEAF_MIN, LEAF_MAX * (total - self.buckets_left) // total)
            while self._unread and steps > 0:
                key, name = self._unread.pop()
                steps -= self._insert(key, name, leaf_max)

    def _read_bucket(self, number: int) -> int:
        """Take the entries of a bucket as the next to insert. Return the steps that this took."""
        bucket = self._grants.buckets[number]
        if self.by != ListBy.PREFIX:
            names, grants = list(bucket), list(bucket.values())
        else:
            names, grants = [*bucket, *self._grants.claimed.buckets.get(number, ())], []
        if not names:
            return 0
        self._unread = self._entries(names, grants)
        return 1 + len(names) // SCANNED_A_STEP

    def _bound_of(self, key: str) -> str:
        """Return the lower bound of the leaf that a key belongs to."""
        bound: str = next(self.leaves.irange(maximum=key, reverse=True))
        return bound

    def _bound_after(self, bound: str) -> str | None:
        """Return the lower bound of the next leaf, or None."""
        return next(self.leaves.irange(bound, inclusive=(False, True)), None)

    def _insert(self, key: str, name: str, leaf_max: int) -> int:
        """Put a name into its leaf, and split that if it outgrows `leaf_max`. Return how many entries that touched."""
        bound = self._bound_of(key)
        leaf = self.leaves[bound]
        leaf.append(name)
        self._count += 1
        if len(leaf) <= leaf_max:
            return 1
        keys = self._clean(bound)
        if len(keys) > leaf_max // 2:
            half, names = len(keys) // 2, self.leaves[bound]
            self.leaves[bound], self.leaves[keys[half]] = names[:half], names[half:]
        return len(leaf)

    def _clean(self, bound: str) -> list[str]:
        """Sort a leaf and drop its stale entries. Return its keys; a leaf without any is removed, unless it is the first."""
        leaf = self.leaves[bound]
        by_key = dict(self._held_entries(leaf, self._grants.stored(leaf)))
        keys = sorted(by_key)
        # A name that another owner has acquired since belongs to another leaf.
        if (following := self._bound_after(bound)) is not None:
            del keys[bisect_left(keys, following) :]
        del keys[: bisect_left(keys, bound)]
        self._count -= len(leaf) - len(keys)
        if keys or not bound:
            self.leaves[bound] = list(map(by_key.__getitem__, keys))
        else:
            del self.leaves[bound]
        return keys

    def compact(self, steps: int) -> None:
        """Clean leaves of about `steps` entries if most are stale: they keep their names alive."""
        while steps > 0 and self._count > 2 * self._grants.name_count:
            bound = self._bound_of(self._compacted)
            steps -= 1 + len(self.leaves[bound])
            self._clean(bound)
            self._compacted = self._bound_after(bound) or ""

    def keys_from(self, start: str, *, steps: int) -> Iterator[str | None]:
        """Yield the keys from `start` on, in order, and None instead of the rest once about `steps` entries were read."""
        bound: str | None = self._bound_of(start)
        while bound is not None and steps > 0:
            steps -= 1 + len(self.leaves[bound])
            keys = self._clean(bound)
            yield from keys[bisect_left(keys, start) :]
            bound = self._bound_after(bound)
        if bound is not None:
            yield None
