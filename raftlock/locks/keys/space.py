"""The current keys, and which of them each lease has."""

import sys
from collections.abc import Iterator

from sortedcontainers import SortedDict

from raftlock.locks.keys.ring import Ring
from raftlock.locks.keys.shares import Shares
from raftlock_wire.keys import NO_END, KeyValue

KEY_SIZE = 400
"""What a key counts beside its name and value. Changing it needs a new version."""


def key_size(kv: KeyValue) -> int:
    """Return a key's share of the key space, and of the table's size."""
    return KEY_SIZE + len(kv.key) + len(kv.value)


class KeySpace:
    """Keys in order, without their old versions. The leases themselves are among the grants."""

    def __init__(self, revision: int = 1, floor: int = -1) -> None:
        self.revision = revision
        """The last one that changed a key. They are drawn from the fencing tokens, so have gaps."""
        self.ring = Ring(floor)
        self.sizes, self.key_counts, self.lease_counts = Shares(), Shares(), Shares()
        self.by_key: SortedDict = SortedDict()
        self.writers: dict[bytes, str] = {}
        """By key: the principal that wrote it last, and whose share it counts towards."""
        self.lease_tokens: dict[int, int] = {}
        """By lease id: the token under which the table has that lease."""
        self._attached: dict[int, set[bytes]] = {}
        """By lease id: its keys, if it has any."""

    @property
    def size(self) -> int:
        """Return the size of all keys and values."""
        return self.sizes.total

    def get(self, key: bytes) -> KeyValue | None:
        """Return a key's current version."""
        kv: KeyValue | None = self.by_key.get(key)
        return kv

    def count(self, key: bytes, range_end: bytes) -> int:
        """Return how many keys a range has, without going through them."""
        if not range_end:
            return int(key in self.by_key)
        end: int = len(self.by_key) if range_end == NO_END else self.by_key.bisect_left(range_end)
        start: int = self.by_key.bisect_left(key)
        return max(0, end - start)

    def count_under(self, name: bytes) -> int:
        """Return how many keys a lock of this name may consist of: the name itself, or a queue below it."""
        return self.count(name, b"") + self.count(name + b"/", name + b"0")

    def between(self, key: bytes, range_end: bytes, *, reverse: bool = False) -> Iterator[KeyValue]:
        """Iterate over a range, in the order of its keys."""
        if not range_end:
            return iter((kv,) if (kv := self.get(key)) else ())
        end = None if range_end == NO_END else range_end
        keys = self.by_key.irange(key, end, inclusive=(True, False), reverse=reverse)
        return map(self.by_key.__getitem__, keys)

    def unordered(self) -> list[KeyValue]:
        """Return all keys in any order, which is many times faster than in theirs."""
        return list(dict.values(self.by_key))

    def keys_of(self, lease: int) -> list[bytes]:
        """Return the keys of a lease, in order."""
        return sorted(self._attached.get(lease, ()))

    def key_count_of(self, lease: int) -> int:
        """Return how many keys a lease has."""
        return len(self._attached.get(lease, ()))

    def replace(self, key: bytes, kv: KeyValue | None, writer: str = "") -> KeyValue | None:
        """Set a key, or with None delete it. Return what it was."""
        previous = self.get(key)
        if previous is not None:
            self._count(self.writers.pop(key), previous, -1)
            if previous.lease:
                self._attached[previous.lease].remove(key)
                if not self._attached[previous.lease]:
                    del self._attached[previous.lease]
        if kv is None:
            del self.by_key[key]
        else:
            self.by_key[key] = kv
            self.writers[key] = sys.intern(writer)
            self._count(writer, kv, 1)
            if kv.lease:
                self._attached.setdefault(kv.lease, set()).add(key)
        return previous

    def _count(self, writer: str, kv: KeyValue, sign: int) -> None:
        self.sizes.add(writer, sign * key_size(kv))
        self.key_counts.add(writer, sign)
