"""Fencing on the side of the protected resource: reject the tokens of holders that were replaced."""

import functools
import threading
from bisect import bisect_right
from collections import OrderedDict
from typing import NamedTuple

from raftlock_wire.limits import SHARDS_MAX
from raftlock_wire.shards import shard_of

_HASHES = 1 << 32
"""The number of placement hashes. In a set of this many shards, a name's shard is its hash."""


class StaleToken(Exception):
    """`token` is lower than the `highest` that counts for `resource`, so its holder must stop.

    For a write that is the highest token seen, and for a `read` that of the last write. It is raised
    by `FencingGuard`, and is not a RaftlockError.
    """

    def __init__(self, resource: str, token: int, highest: int, read: bool = False) -> None:
        super().__init__(resource, token, highest, read)
        self.resource, self.token, self.highest, self.read = resource, token, highest, read

    def __str__(self) -> str:
        newer = "the last write had token" if self.read else "the highest token seen is"
        return f"token {self.token} for {self.resource!r} is stale: {newer} {self.highest}"


class _Tokens(NamedTuple):
    seen: int
    """The highest token of any read or write."""
    written: int


@functools.cache
def _slice_starts() -> list[int]:
    """Return each hash at which a shard begins, in a set of any size."""
    counts = range(1, SHARDS_MAX + 1)
    return sorted({-(-shard * _HASHES // count) for count in counts for shard in range(count)})


def _slice_of(resource: str) -> int:
    """Return a name's slice: one of 1,260 ranges of hashes, each within one shard whatever the count."""
    name = str(resource).encode(errors="replace").decode()
    return bisect_right(_slice_starts(), shard_of(name, _HASHES))


_NONE = _Tokens(0, 0)


class FencingGuard:
    """A thread-safe, in-memory record of the highest fencing tokens of each resource.

    It fences exclusive and shared locks, but not the holders of a semaphore against each other.

    On a sharded service, tokens of different shards cannot be compared. Pass the lock's name as the
    resource, or a name with the same placement key. The guard need not know the number of shards.

    It forgets everything when the process restarts. If the resource is in a database, store the
    token in the same row and compare it in the statement that writes.

    Example:
        from raftlock.client import FencingGuard

        guard = FencingGuard()
        guard.check("account:alice", 18)  # From now on, 17 raises StaleToken.
    """

    def __init__(self, *, resources_max: int = 1_000_000) -> None:
        """Create an empty guard.

        Args:
            resources_max: How many resources to remember. Beyond that, the least recently used one
                is evicted, and an unknown resource is checked against the highest tokens evicted
                from its part of its shard.
        """
        self._lock = threading.Lock()
        self._tokens: OrderedDict[str, _Tokens] = OrderedDict()
        self._resources_max = resources_max
        self._floors: dict[int, _Tokens] = {}
        """The highest evicted tokens of each slice."""

    def check(self, resource: str, token: int) -> None:
        """Record a write, or raise StaleToken if a higher token was seen. An equal one is accepted."""
        with self._lock:
            seen = self._known(resource).seen
            if token < seen:
                raise StaleToken(resource, token, seen)
            self._record(resource, _Tokens(token, token))

    def check_read(self, resource: str, token: int) -> None:
        """Record a read, or raise StaleToken if the last write had a higher token.

        Shared holders may read in any order. Each read fences out the writers before it.
        """
        with self._lock:
            seen, written = self._known(resource)
            if token < written:
                raise StaleToken(resource, token, written, read=True)
            self._record(resource, _Tokens(max(seen, token), written))

    def _known(self, resource: str) -> _Tokens:
        if (tokens := self._tokens.get(resource)) is not None:
            return tokens
        return self._floors.get(_slice_of(resource), _NONE) if self._floors else _NONE

    def _record(self, resource: str, tokens: _Tokens) -> None:
        self._tokens[resource] = tokens
        self._tokens.move_to_end(resource)
        if len(self._tokens) > self._resources_max:
            # Tokens increase across the names of a shard, and a new set's exceed all of the old
            # one's. So a floor never rejects a grant that is newer than the evicted ones.
            evicted, forgotten = self._tokens.popitem(last=False)
            floor = self._floors.get(index := _slice_of(evicted), _NONE)
            self._floors[index] = _Tokens(*map(max, floor, forgotten, strict=True))

    def highest(self, resource: str) -> int | None:
        """Return the highest token seen for a resource, or None."""
        with self._lock:
            tokens = self._tokens.get(resource)
            return None if tokens is None else tokens.seen
