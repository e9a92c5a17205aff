"""Fencing on the side of the protected resource: reject the tokens of holders that were replaced."""

import threading
from collections import OrderedDict
from typing import NamedTuple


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


class FencingGuard:
    """A thread-safe, in-memory record of the highest fencing tokens of each resource.

    It fences exclusive and shared locks, but not the holders of a semaphore against each other.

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
                is evicted, and unknown resources are checked against the highest evicted tokens.
        """
        self._lock = threading.Lock()
        self._tokens: OrderedDict[str, _Tokens] = OrderedDict()
        self._resources_max = resources_max
        self._floor = _Tokens(0, 0)

    def check(self, resource: str, token: int) -> None:
        """Record a write, or raise StaleToken if a higher token was seen. An equal one is accepted."""
        with self._lock:
            seen = self._tokens.get(resource, self._floor).seen
            if token < seen:
                raise StaleToken(resource, token, seen)
            self._record(resource, _Tokens(token, token))

    def check_read(self, resource: str, token: int) -> None:
        """Record a read, or raise StaleToken if the last write had a higher token.

        Shared holders may read in any order. Each read fences out the writers before it.
        """
        with self._lock:
            seen, written = self._tokens.get(resource, self._floor)
            if token < written:
                raise StaleToken(resource, token, written, read=True)
            self._record(resource, _Tokens(max(seen, token), written))

    def _record(self, resource: str, tokens: _Tokens) -> None:
        self._tokens[resource] = tokens
        self._tokens.move_to_end(resource)
        if len(self._tokens) > self._resources_max:
            # Tokens increase across all resources, so the floor never rejects a grant that is
            # newer than the evicted ones.
            _, forgotten = self._tokens.popitem(last=False)
            self._floor = _Tokens(*map(max, self._floor, forgotten, strict=True))

    def highest(self, resource: str) -> int | None:
        """Return the highest token seen for a resource, or None."""
        with self._lock:
            tokens = self._tokens.get(resource)
            return None if tokens is None else tokens.seen
