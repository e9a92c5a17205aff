"""The default limit on the table's size, which the leader derives from the members' memory."""

from collections.abc import Collection

from raftlock.locks import SIZE_SINCE, LockTable

RESERVED_SIZE = 256 << 20
"""Memory that a node needs beside its table: the interpreter, the recent log, and buffers."""


def default_limit(memory_size: int) -> int:
    """Return the limit for members with this much memory, in bytes.

    It is half of what the reserve leaves, because a node holds two tables while it installs a
    snapshot.
    """
    return max((memory_size - RESERVED_SIZE) // 2, memory_size // 8)


class TableLimit:
    """Decides when a leader proposes `table_size_max_auto`."""

    def __init__(self) -> None:
        self._proposed = 0

    def begin(self) -> None:
        """Start a leadership: what an earlier one proposed may be lost."""
        self._proposed = 0

    def to_propose(self, table: LockTable, memory_sizes: Collection[int]) -> int:
        """Return a new limit, once, or 0. `memory_sizes` has each member's memory, 0 if unknown."""
        smallest = min(filter(None, memory_sizes), default=0)
        if not smallest or table.version < SIZE_SINCE:
            return 0
        limit, current = (
            default_limit(smallest),
            self._proposed or table.settings.table_size_max_auto,
        )
        # A member that is down may be the smallest, and must be able to load the table later.
        if limit == current or (0 < current < limit and not all(memory_sizes)):
            return 0
        self._proposed = limit
        return limit
