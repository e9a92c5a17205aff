"""Fencing on the side of the protected resource: reject tokens lower than the highest seen."""

import threading
from collections import OrderedDict


class StaleToken(Exception):
    """`token` is lower than the `highest` seen for `resource`, so its holder must not write.

    It is raised by `FencingGuard`, and is not a RaftlockError.
    """

    def __init__(self, resource: str, token: int, highest: int) -> None:
        super().__init__(resource, token, highest)
        self.resource, self.token, self.highest = resource, token, highest

    def __str__(self) -> str:
        return f"token {self.token} for {self.resource!r} is stale: the highest token seen is {self.highest}"


class FencingGuard:
    """A thread-safe, in-memory record of the highest fencing token of each resource.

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
                is evicted, and unknown resources are checked against the highest evicted token.
        """
        self._lock = threading.Lock()
        self._highest: OrderedDict[str, int] = OrderedDict()
        self._resources_max = resources_max
        self._floor = 0

    def check(self, resource: str, token: int) -> None:
        """Record `token`, or raise StaleToken if a higher one was seen. An equal token is accepted."""
        with self._lock:
            highest = self._highest.get(resource, self._floor)
            if token < highest:
                raise StaleToken(resource, token, highest)
            self._highest[resource] = token
            self._highest.move_to_end(resource)
            if len(self._highest) > self._resources_max:
                # Tokens increase across all resources, so the floor never rejects a grant that is
                # newer than the evicted ones.
                _, forgotten = self._highest.popitem(last=False)
                self._floor = max(self._floor, forgotten)

    def highest(self, resource: str) -> int | None:
        """Return the highest token seen for a resource, or None."""
        with self._lock:
            return self._highest.get(resource)
