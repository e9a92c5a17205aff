"""A copy-on-write view of a dict, for use while a snapshot reads the original.

Copying takes time proportional to the dict, and one entry may change a thousand large sessions.
"""

from collections.abc import Iterator, MutableMapping, Reversible
from itertools import chain, filterfalse, takewhile, tee
from typing import Any, cast


def newest_first(mapping: MutableMapping[int, Any]) -> Iterator[int]:
    """Iterate backwards over the keys of a dict or an overlay, which not every mapping can do."""
    return reversed(cast("Reversible[int]", mapping))


class Overlay[V](MutableMapping[int, V]):
    """Behaves as a copy of the dict `base`, which must not change until `merged`.

    That includes its order: sweeps depend on it, and nodes take snapshots at different times.
    """

    __slots__ = ("_added", "_base", "_deleted", "_front", "_replaced")

    def __init__(self, base: MutableMapping[int, V]) -> None:
        self._base = base
        self._replaced: dict[int, V] = {}
        self._deleted: set[int] = set()
        """Keys that have lost their place in the base. One that comes again is added, at the end."""
        self._added: dict[int, V] = {}
        self._front = iter(base)
        """The base's keys after its deleted prefix, which every sweep would otherwise skip again."""

    def __len__(self) -> int:
        return len(self._base) - len(self._deleted) + len(self._added)

    def __iter__(self) -> Iterator[int]:
        is_deleted = self._deleted.__contains__
        self._front, ahead = tee(self._front)
        for _ in takewhile(is_deleted, ahead):
            next(self._front)
        self._front, keys = tee(self._front)
        return chain(filterfalse(is_deleted, keys), self._added)

    def __reversed__(self) -> Iterator[int]:
        kept = filterfalse(self._deleted.__contains__, newest_first(self._base))
        return chain(reversed(self._added), kept)

    def __getitem__(self, key: int) -> V:
        if key in self._replaced:
            return self._replaced[key]
        return self._base[key] if self._is_in_place(key) else self._added[key]

    def get(self, key: int, default: Any = None) -> Any:
        """Return the value or `default`, without the cost of the inherited KeyError."""
        if self._is_in_place(key):
            return self._replaced.get(key, self._base[key])
        return self._added.get(key, default)

    def __setitem__(self, key: int, value: V) -> None:
        (self._replaced if self._is_in_place(key) else self._added)[key] = value

    def __delitem__(self, key: int) -> None:
        if self._is_in_place(key):
            self._deleted.add(key)
            self._replaced.pop(key, None)
        else:
            del self._added[key]

    def __reduce__(self) -> tuple[Any, ...]:
        # A clone of the table has no snapshot whose end would merge this.
        return dict, (list(self.items()),)

    def _is_in_place(self, key: int) -> bool:
        return key in self._base and key not in self._deleted

    @property
    def change_count(self) -> int:
        """Return how many changes there are to merge."""
        return len(self._replaced) + len(self._deleted) + len(self._added)

    def merged(self) -> MutableMapping[int, V]:
        """Apply the changes to the base and return it. The overlay must not be used afterwards."""
        for key in self._deleted:
            del self._base[key]
        self._base.update(self._replaced)
        self._base.update(self._added)
        return self._base
