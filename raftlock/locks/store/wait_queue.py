"""The waiters of one resource, in log order.

They are kept in small blocks, which a copy shares until they change. A single dict would stall the
event loop when it grows or is copied for a snapshot, and one entry may touch many long queues.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain, dropwhile, islice
from operator import attrgetter, indexOf

from raftlock.locks.model import Queued

BLOCK_MAX = 128
"""Waiters in a block. Sparse neighbours are merged, because an emptied dict keeps its memory."""
_since_us = attrgetter("since_us")


class _Block(dict[tuple[int, int], Queued]):
    """Waiters by (session, slot), the oldest first."""

    __slots__ = ("is_shared", "since_us")

    def __init__(self, since_us: int) -> None:
        self.since_us = since_us
        """The wall time of the first waiter that it held."""
        self.is_shared = False


class WaitQueue:
    """Waiters, oldest first. One is found by its wall time, which never decreases in the log."""

    __slots__ = ("_blocks", "_count")

    def __init__(self, waiters: Iterable[Queued] = ()) -> None:
        self._blocks: list[_Block] = []
        self._count = 0
        for waiter in waiters:
            self.append(waiter)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Queued]:
        return self._from_block(0)

    def append(self, waiter: Queued) -> None:
        """Add the newest waiter."""
        if not self._blocks or len(self._blocks[-1]) >= BLOCK_MAX:
            self._blocks.append(_Block(waiter.wall_us))
        self._to_change(-1)[waiter.session, waiter.slot] = waiter
        self._count += 1

    @property
    def first(self) -> Queued:
        """Return the oldest waiter. Raise IndexError if there is none."""
        return next(iter(self._blocks[0].values()))

    def remove(self, waiter: Queued) -> None:
        """Take out a waiter from anywhere. Raise KeyError if its slot does not wait here."""
        self._take(self._block_of(waiter), (waiter.session, waiter.slot))

    def pop(self) -> None:
        """Take out the oldest waiter, which is how a replaced table is freed in slices."""
        self.remove(self.first)

    def position(self, waiter: Queued) -> tuple[int, int]:
        """Return something that sorts as the waiters do. Raise KeyError like `remove`."""
        at = self._block_of(waiter)
        return at, indexOf(self._blocks[at], (waiter.session, waiter.slot))

    def behind(self, waiter: Queued) -> Iterator[Queued]:
        """Iterate over those behind a waiter. Raise KeyError like `remove`."""
        at, within = self.position(waiter)
        return islice(self._from_block(at), within + 1, None)

    def since(self, wall_us: int) -> Iterator[Queued]:
        """Iterate over those that were queued at this time or later."""
        at = max(0, bisect_left(self._blocks, wall_us, key=_since_us) - 1)
        return dropwhile(lambda queued: queued.wall_us < wall_us, self._from_block(at))

    def _from_block(self, at: int) -> Iterator[Queued]:
        return chain.from_iterable(map(_Block.values, islice(self._blocks, at, None)))

    def _block_of(self, waiter: Queued) -> int:
        key = waiter.session, waiter.slot
        if self._blocks and key in self._blocks[0]:
            return 0
        # Blocks may share a time: a leader whose clock is behind the log repeats the last one.
        for at in reversed(range(bisect_right(self._blocks, waiter.wall_us, key=_since_us))):
            if key in self._blocks[at]:
                return at
        raise KeyError(key)

    def copy(self) -> WaitQueue:
        """Return an independent copy, in time proportional to the number of blocks."""
        for block in self._blocks:
            block.is_shared = True
        copied = WaitQueue()
        copied._blocks, copied._count = self._blocks.copy(), self._count
        return copied

    def _to_change(self, at: int) -> _Block:
        block = self._blocks[at]
        if block.is_shared:
            self._blocks[at] = _Block(block.since_us)
            self._blocks[at].update(block)
        return self._blocks[at]

    def _take(self, at: int, key: tuple[int, int]) -> None:
        del self._to_change(at)[key]
        self._count -= 1
        if self._blocks[at]:
            self._merge_if_sparse(at)
        else:
            del self._blocks[at]
        self._merge_if_sparse(at - 1)

    def _merge_if_sparse(self, at: int) -> None:
        blocks = self._blocks
        if 0 <= at < len(blocks) - 1 and len(blocks[at]) + len(blocks[at + 1]) <= BLOCK_MAX // 2:
            self._to_change(at).update(blocks.pop(at + 1))
